"""Loss of a cluster together with its first repository, and the cost of copying the archive."""

import argparse
import re
import time
from collections import Counter
from pathlib import Path

from . import loss
from .cluster import Cluster, Site
from .table import MIB, ROW_BYTES, Table

COMMITS = 30
# The log stores the entries of the first run within this time.
SETTLE_S = 35
IDLE_S = 20


def requests(cluster: Cluster) -> Counter[str]:
    """The requests so far, by operation. Pings do not reach the storage."""
    found: Counter[str] = Counter()
    for labels, count in cluster.broker_metric("requests_total").items():
        found[re.findall(r'operation="(\w+)"', labels)[0]] += count
    del found["ping"]
    return found


def describe(counts: Counter[str]) -> str:
    kinds = ", ".join(f"{count} {operation}" for operation, count in sorted(counts.items()))
    return f"{counts.total()} ({kinds})" if counts else "0"


def archive_bytes(repository: Path) -> int:
    return sum(path.stat().st_size for path in repository.glob("*/archive/**/*") if path.is_file())


def measure_cost(site: Site, rows: int) -> None:
    with site.repository() as repository, site.cluster(repository, loss.BACKENDS, broker=True) as cluster:
        cluster.sql("CREATE DATABASE shop")
        table = Table(cluster, "facts", buckets=4)
        cluster.start_archive(1, copies=True)
        time.sleep(SETTLE_S)

        def written() -> int:
            return sum(cluster.broker_metric("received_bytes_total").values())

        written_before, stored_before = written(), archive_bytes(repository)
        for _ in range(COMMITS):
            table.load(rows, ROW_BYTES)
            cluster.wait_for_archive()
        stored = archive_bytes(repository) - stored_before
        copied, before = written() - written_before - stored, requests(cluster)
        time.sleep(IDLE_S)
        idle = requests(cluster) - before
    print(f"archive of {COMMITS} commits: {stored / MIB:.1f} MiB")
    print(f"bytes written to copy it: {copied / stored:.3f} times that")
    print(f"requests to both repositories in {IDLE_S} idle intervals: {describe(idle)}")


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== offsite: loss of the cluster and its first repository under a steady writer, archived every {args.interval} s")
    loss.measure(site, args, with_repository=True)
    measure_cost(site, args.rows // 10)

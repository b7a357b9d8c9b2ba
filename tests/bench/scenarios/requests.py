"""The archive's storage requests, as a broker counts them."""

import argparse
import re
import time
from collections import Counter

from .cluster import Cluster, Site, require
from .table import Table

BACKENDS = 2
INTERVAL_S = 1
# Enough for a load to reach practically every tablet.
ROWS_PER_TABLET = 12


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


def measure(site: Site, args: argparse.Namespace, tablets: int) -> None:
    with site.repository() as repository:
        with site.cluster(repository, BACKENDS, broker=True) as cluster:
            cluster.sql("CREATE DATABASE shop")
            table = Table(cluster, "wide", buckets=tablets)
            cluster.start_archive(INTERVAL_S)
            intervals = []
            # The first interval may overlap the clean-up after the snapshot, and does not count.
            for rows in [1, *[tablets * ROWS_PER_TABLET] * args.rounds]:
                before = requests(cluster)
                table.load(rows)
                cluster.wait_for_archive()
                intervals.append(requests(cluster) - before)
            require(all(intervals), "the broker counted no request for an archived commit")
            before = requests(cluster)
            time.sleep(args.seconds)
            idle = requests(cluster) - before
        with site.cluster(repository, BACKENDS) as cluster:
            cluster.restore()
            table.check(cluster, table.expected())
    print(f"{tablets:,} tablets, most requests in an interval: {describe(max(intervals[1:], key=Counter.total))}")
    print(f"{tablets:,} tablets, requests in {args.seconds // INTERVAL_S} idle intervals: {describe(idle)}")


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== requests: storage requests of the archive, with {BACKENDS} backends")
    for tablets in args.tablets:
        measure(site, args, tablets)

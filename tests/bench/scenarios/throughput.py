"""Load rates with and without history and archive."""

import argparse
import itertools
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from .cluster import Cluster, Site, require
from .table import BULK_WRITERS, MIB, ROW_BYTES, SMALL_ROW_BYTES, Table

SHORTEST_INTERVAL_S = 1
BUCKETS = 4


class Setup(NamedTuple):
    name: str
    site: Site
    properties: str = ""
    # 0 for no archive.
    interval_s: int = 0


class Workload(NamedTuple):
    name: str
    writers: int
    rows: int
    row_bytes: int
    unit: str
    units_per_load: int


def flush_archive(cluster: Cluster) -> None:
    """Archives the rest without idling until the next interval, as planning a restore does."""
    cluster.sql("EXPLAIN RESTORE DATABASE shop AS planned FROM safe")
    require(cluster.sql("SHOW BACKUP SCHEDULES")[0]["ArchiveLag"] == "0", "the archive lacks loads after a flush")


def rate(setup: Setup, workload: Workload, seconds: int, check_archive: bool) -> float:
    with setup.site.repository() as repository:
        with setup.site.cluster(repository) as cluster, ThreadPoolExecutor(workload.writers) as pool:
            cluster.sql(f"CREATE DATABASE shop {setup.properties}")
            table = Table(cluster, "loaded", buckets=BUCKETS)
            if setup.interval_s:
                cluster.start_archive(setup.interval_s)
            os.sync()
            begun = time.monotonic()

            def write(_: int) -> None:
                while time.monotonic() < begun + seconds:
                    table.load(workload.rows, workload.row_bytes)

            list(pool.map(write, range(workload.writers)))
            if setup.interval_s:
                flush_archive(cluster)
            took = time.monotonic() - begun
            table.check(cluster, table.expected())
        if check_archive:
            with setup.site.cluster(repository) as cluster:
                cluster.restore()
                table.check(cluster, table.expected())
    return len(table.loads) * workload.units_per_load / took


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== throughput: stream loads, median and range of {args.rounds} rounds of {args.interval} s")
    intervals = sorted({SHORTEST_INTERVAL_S, args.interval})
    subjects = [Setup(f"with history and archive every {seconds} s", site, interval_s=seconds) for seconds in intervals]
    baselines = [Setup("with neither", site, 'PROPERTIES ("history_retention" = "0")')]
    baselines += [Setup("of the baseline build", Site(args.baseline, site.work))] if args.baseline else []
    setups, mib = [*subjects, *baselines], args.load_mib
    for workload in (
        Workload(f"loads of {mib} MiB", BULK_WRITERS, mib * MIB // ROW_BYTES, ROW_BYTES, "MiB/s", mib),
        Workload("loads of one row", args.writers, 1, SMALL_ROW_BYTES, "commits/s", 1),
    ):
        rates: dict[Setup, list[float]] = {setup: [] for setup in setups}
        for number in range(args.rounds):
            for setup in reversed(setups) if number % 2 else setups:
                check_archive = number == 0 and setup == subjects[0]
                rates[setup].append(rate(setup, workload, args.interval, check_archive))
        medians = {setup: statistics.median(found) for setup, found in rates.items()}
        for setup, found in rates.items():
            spread = f"{min(found):.0f} to {max(found):.0f}"
            print(f"{workload.name}, rate {setup.name}: {medians[setup]:.0f} {workload.unit} ({spread})")
        for subject, baseline in itertools.product(subjects, baselines):
            ratio = medians[subject] / medians[baseline]
            print(f"{workload.name}, archived every {subject.interval_s} s, ratio to the rate {baseline.name}: {ratio:.2f}")

"""Load rates with and without history and archive."""

import argparse
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from .cluster import Site
from .table import MIB, ROW_BYTES, SMALL_ROW_BYTES, Table

# The shortest interval, so that most of the archiving happens within a round.
INTERVAL_S = 1
BULK_WRITERS = 2
BUCKETS = 4


class Setup(NamedTuple):
    name: str
    site: Site
    properties: str = ""
    archive: bool = False


class Workload(NamedTuple):
    name: str
    writers: int
    rows: int
    row_bytes: int
    unit: str
    units_per_load: int


def rate(setup: Setup, workload: Workload, seconds: int, check_archive: bool) -> float:
    with setup.site.repository() as repository:
        with setup.site.cluster(repository) as cluster, ThreadPoolExecutor(workload.writers) as pool:
            cluster.sql(f"CREATE DATABASE shop {setup.properties}")
            table = Table(cluster, "loaded", buckets=BUCKETS)
            if setup.archive:
                cluster.start_archive(INTERVAL_S)
            os.sync()
            begun = time.monotonic()

            def write(_: int) -> None:
                while time.monotonic() < begun + seconds:
                    table.load(workload.rows, workload.row_bytes)

            list(pool.map(write, range(workload.writers)))
            took = time.monotonic() - begun
            table.check(cluster, table.expected())
            if setup.archive:
                cluster.wait_for_archive()
        if setup.archive and check_archive:
            with setup.site.cluster(repository) as cluster:
                cluster.restore()
                table.check(cluster, table.expected())
    return len(table.loads) * workload.units_per_load / took


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== throughput: stream loads, median and range of {args.rounds} rounds of {args.seconds} s")
    subject = Setup("with history and archive", site, archive=True)
    baselines = [Setup("with neither", site, 'PROPERTIES ("history_retention" = "0")')]
    baselines += [Setup("of the baseline build", Site(args.baseline, site.work))] if args.baseline else []
    setups, mib = [subject, *baselines], args.load_mib
    for workload in (
        Workload(f"loads of {mib} MiB", BULK_WRITERS, mib * MIB // ROW_BYTES, ROW_BYTES, "MiB/s", mib),
        Workload("loads of one row", args.writers, 1, SMALL_ROW_BYTES, "commits/s", 1),
    ):
        rates: dict[Setup, list[float]] = {setup: [] for setup in setups}
        for number in range(args.rounds):
            for setup in reversed(setups) if number % 2 else setups:
                rates[setup].append(rate(setup, workload, args.seconds, check_archive=number == 0))
        medians = {setup: statistics.median(found) for setup, found in rates.items()}
        for setup, found in rates.items():
            spread = f"{min(found):.0f} to {max(found):.0f}"
            print(f"{workload.name}, rate {setup.name}: {medians[setup]:.0f} {workload.unit} ({spread})")
        for baseline in baselines:
            print(f"{workload.name}, ratio to the rate {baseline.name}: {medians[subject] / medians[baseline]:.2f}")

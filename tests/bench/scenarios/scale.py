"""How each process's CPU time grows with all tablets of a cluster. Background work during a phase counts."""

import argparse
import contextlib
import os
import time
from collections.abc import Iterator

from . import cpu, pair, report
from .cluster import Cluster, Site
from .table import Table

ROWS_PER_TABLET = 10
SMALL_LOAD_ROWS = 100
# Lets a phase's trailing work end before the next one.
PAUSE_S = 3
LOADING, IDLE, SMALL_LOAD, BACKUP = "creating and loading", "an idle second", "one small load", "a full BACKUP"
SECOND_BACKUP = "a second full BACKUP"
FIRST_RUN = "the schedule's first run"
REPOSITORY = "manual"
MAX_BACKUP_OVER_LINEAR, MAX_SMALL_LOAD_GROWTH, MAX_FIRST_RUN_OVER_BACKUP = 1.3, 1.5, 15


def measure(cluster: Cluster, count: int, args: argparse.Namespace) -> dict[str, float]:
    """The CPU seconds of all processes, by phase."""
    size, totals = f"{count * args.partitions * args.buckets:,} tablets", {}

    @contextlib.contextmanager
    def phase(name: str, repetitions: int = 1) -> Iterator[None]:
        os.sync()
        time.sleep(PAUSE_S)
        cpu.announce(cluster, f"{size}, {name}")
        watch = cpu.Stopwatch(cluster)
        yield
        used = {node: seconds / repetitions for node, seconds in watch.cpu_s().items()}
        totals[name], digits = sum(used.values()), 2 if repetitions == 1 else 4
        each = ", ".join(f"{node} {seconds:.{digits}f}" for node, seconds in used.items())
        took = "" if name == IDLE else f" in {watch.elapsed_s() / repetitions:.{digits}f} s"
        report.figure(f"{size}, {name}", f"{totals[name]:.{digits}f} CPU s ({each}){took}")

    cluster.sql("CREATE DATABASE shop")
    with phase(LOADING):
        tables = [Table(cluster, f"t{number}", args.partitions, args.buckets) for number in range(count)]
        for table in tables:
            table.load_partitions(range(args.partitions), ROWS_PER_TABLET * args.buckets)
    cluster.attach(REPOSITORY)
    # Before the schedule, whose first run would bring the files into the kernel's caches.
    with phase(BACKUP):
        cluster.full_backup("whole", REPOSITORY)
    with phase(FIRST_RUN):
        pair.protect(cluster)
        pair.settle(cluster)
    with phase(IDLE, args.idle):
        time.sleep(args.idle)
    with phase(SMALL_LOAD, args.loads):
        for number in range(args.loads):
            tables[0].load(SMALL_LOAD_ROWS, partition=number % args.partitions)
        cluster.wait_for_archive()
    with phase(SECOND_BACKUP):
        cluster.full_backup("again", REPOSITORY)
    cpu.announce(cluster, f"{size}, restoring and checking the first and the last table")
    for table in {tables[0], tables[-1]}:
        table.check_backup("again", REPOSITORY)
    return totals


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== scale: tables of {args.partitions} partitions and {args.buckets} buckets on {args.backends} backends", flush=True)
    site.timeout_s, few, many, totals = args.timeout, min(args.tables), max(args.tables), {}
    for count in sorted(set(args.tables)):
        with site.repository() as safe, site.cluster(safe, args.backends, not args.direct, attach=False, health_check=True) as cluster:
            totals[count] = measure(cluster, count, args)
            if count == many and totals[many][BACKUP]:
                ratio = totals[many][FIRST_RUN] / totals[many][BACKUP]
                report.at_most(f"CPU of {FIRST_RUN} / of {BACKUP}, most tablets", ratio, MAX_FIRST_RUN_OVER_BACKUP, digits=1)
            if count == many and few < many:
                compare(totals[few], totals[many], many / few)
            if count == many and args.keep:
                cpu.keep(cluster)


def compare(few: dict[str, float], many: dict[str, float], factor: float) -> None:
    limits = {BACKUP: MAX_BACKUP_OVER_LINEAR * factor, SMALL_LOAD: MAX_SMALL_LOAD_GROWTH}
    for phase, seconds in few.items():
        name = f"CPU of {phase}, most tablets / fewest"
        if not seconds:
            report.figure(name, "too little to measure")
        elif phase in limits:
            report.at_most(name, many[phase] / seconds, limits[phase], digits=2)
        else:
            report.figure(name, f"{many[phase] / seconds:.2f}")

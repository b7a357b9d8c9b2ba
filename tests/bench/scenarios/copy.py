"""COPY between two buckets with different keys, beside `restic copy`."""

import argparse
import os
import statistics
from collections.abc import Callable

from .buckets import SOURCE, TARGET, Buckets, size, start
from .cluster import Cluster, Site, require, timed
from .table import MIB, ROW_BYTES, fill

BACKENDS = 2
PARTITIONS = 50
SPARE_DISK_GIB = 10
FIRST_COPY = "first copy"
RESTIC_SOURCE = f"{SOURCE}/restic"


def back_up(cluster: Cluster, label: str) -> None:
    cluster.sql(f'BACKUP SNAPSHOT shop.{label} TO safe PROPERTIES ("type" = "incremental")')
    cluster.wait_for_job("SHOW BACKUP FROM shop")


def copy(cluster: Cluster, target: str) -> None:
    cluster.sql(f'COPY REPOSITORY safe TO {target} PROPERTIES ("wait" = "true")')


def measure(buckets: Buckets, place: str, action: Callable[[], None]) -> tuple[float, int]:
    """The seconds of an action, and the bytes of the objects that it adds or rewrites in a place."""
    before = buckets.objects(place)
    os.sync()
    seconds = timed(action)
    written = size(buckets.objects(place) - before)
    require(written, f"nothing was written to {place}")
    return seconds, written


def first_copy(buckets: Buckets, cluster: Cluster, target: str) -> tuple[float, int]:
    buckets.attach(cluster, TARGET, target)
    cluster.restart()
    cluster.begin(FIRST_COPY)
    result = measure(buckets, f"{TARGET}/{target}", lambda: copy(cluster, target))
    cluster.begin("other work")
    return result


def restic_copy(buckets: Buckets, place: str) -> tuple[float, int]:
    buckets.restic(place, "init", "--copy-chunker-params", source=RESTIC_SOURCE)
    return measure(buckets, place, lambda: buckets.restic(place, "copy", source=RESTIC_SOURCE))


def report(name: str, rounds: list[tuple[float, int]]) -> float:
    """Prints the medians, and returns the rate."""
    seconds, written = (float(statistics.median(column)) for column in zip(*rounds))
    print(f"{name}: {seconds:.1f} s for {written / MIB:,.0f} MiB, {written / MIB / seconds:.0f} MiB/s")
    return written / seconds


def run(site: Site, args: argparse.Namespace) -> None:
    disk_gib = SPARE_DISK_GIB + 3 * (1 + args.rounds) * args.mib // 1024
    with start(site.work, args.peers, disk_gib) as buckets, site.repository() as unused:
        with site.cluster(unused, BACKENDS, attach=False) as cluster:
            cluster.sql("CREATE DATABASE shop")
            table = fill(cluster, args.mib, PARTITIONS)
            buckets.restic(RESTIC_SOURCE, "init")
            buckets.restic(RESTIC_SOURCE, "backup", *(cluster.root / f"be-{n}" for n in range(BACKENDS)))
            buckets.attach(cluster, SOURCE, "safe")
            back_up(cluster, "whole")
            ours, theirs = [], []
            for number in range(args.rounds):
                ours.append(first_copy(buckets, cluster, f"offsite_{number}"))
                theirs.append(restic_copy(buckets, f"{TARGET}/restic_{number}"))
            table.load(table.expected().rows // 100, ROW_BYTES)
            _, backed_up = measure(buckets, f"{SOURCE}/safe", lambda: back_up(cluster, "grown"))
            seconds, copied = measure(buckets, f"{TARGET}/offsite_0", lambda: copy(cluster, "offsite_0"))
        with site.cluster(unused, BACKENDS, attach=False) as cluster:
            buckets.attach(cluster, TARGET, "offsite_0")
            restored = timed(lambda: cluster.restore("SNAPSHOT shop.grown FROM offsite_0"))
            table.check(cluster, table.expected())
    site.peaks_mib = {program: mib for program, mib in site.peaks_mib.items() if FIRST_COPY in program}
    print(f"== copy: between two buckets, {f'median of {args.rounds} rounds' if args.rounds > 1 else 'one round'}")
    ratio, whole = report("first COPY", ours) / report("restic copy", theirs), ours[0][1]
    print(f"ratio of COPY's rate to restic's: {ratio:.2f}")
    print(f"incremental backup of 1% more rows: {backed_up / MIB:,.1f} MiB")
    print(f"the next COPY: {seconds:.1f} s for {copied / MIB:,.1f} MiB, {copied / whole:.2%} of the first")
    print(f"restore from the copy: {restored:.1f} s, {table.expected().rows:,} rows checked")

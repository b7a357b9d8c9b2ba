"""A large backup and its restore into an empty cluster, without faults, and then under timeouts and kill -9."""

import argparse
import functools
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from . import report
from .cluster import Cluster, Site, SqlError, require
from .cpu import Stopwatch
from .table import BULK_WRITERS, MIB, ROW_BYTES, Table

GIB = 1 << 30
# A load of these rows stores about 64 MiB.
LOAD_ROWS = 89_000
LOAD_MIB = 64
# The share of the loads that becomes one file.
LARGE_SHARE = 0.43
SMALL_MIB = 2048
# Each of the jobs that time out could move a fifth of the data. One process is killed in the middle of each.
VICTIMS = ("broker", "be-0", "fe")
TIMEOUTS_FOR_ALL = 5
LAST_TIMEOUT_S = 86_400
MAX_RATIO = 1.15


class Job(NamedTuple):
    statement: str
    show: str
    # The broker's counter of its bytes.
    metric: str


BACKUP = Job("BACKUP SNAPSHOT shop.whole TO safe", "SHOW BACKUP FROM shop", "received_bytes_total")
RESTORE = Job("RESTORE SNAPSHOT shop.whole FROM safe", "SHOW BRIEF RESTORE FROM shop", "sent_bytes_total")


def fill(cluster: Cluster, mib: int) -> Table:
    loads = mib // LOAD_MIB + 1
    large = round(loads * LARGE_SHARE)
    cluster.begin("loads and compaction")
    cluster.sql("CREATE DATABASE shop")
    table = Table(cluster, "facts", loads - large + 1)
    with ThreadPoolExecutor(BULK_WRITERS) as pool:
        list(pool.map(lambda load: table.load(LOAD_ROWS, ROW_BYTES, max(0, load - large + 1)), range(loads)))
    cluster.sql("ADMIN COMPACT TABLE shop.facts")
    cluster.restart()
    return table


def without_faults(cluster: Cluster, job: Job) -> float:
    """Returns the CPU seconds of all processes."""
    cluster.begin(job.statement.split()[0])
    watch = Stopwatch(cluster)
    cluster.sql(f'{job.statement} PROPERTIES ("wait" = "true")')
    cpu_s = sum(watch.cpu_s().values())
    cluster.begin("other work")
    return cpu_s


def has_ended(cluster: Cluster, job: Job) -> bool:
    try:
        return cluster.sql(job.show)[-1]["State"] in ("FINISHED", "CANCELLED")
    except SqlError:
        cluster.sessions.clear()
        return False


def under_faults(cluster: Cluster, job: Job, size: int, rate: int) -> int:
    """Returns the bytes that have passed the broker."""

    def counted() -> int:
        return sum(cluster.broker_metric(job.metric).values())

    def has_reached(wanted: int) -> bool:
        if has_ended(cluster, job):
            status = cluster.sql(job.show)[-1]["Status"]
            require(False, f"job {VICTIMS.index(victim) + 1} ended too early, with {status}. After a timeout, lower --rate")
        return counted() >= wanted

    cluster.begin(f"{job.statement.split()[0]} under faults")
    moved, timeout_s = -counted(), size // rate // TIMEOUTS_FOR_ALL
    cluster.sql(f'ALTER REPOSITORY safe SET PROPERTIES ("max_bytes_per_second" = "{rate}")')
    for victim in VICTIMS:
        cluster.sql(f'ADMIN SET FRONTEND CONFIG ("job_timeout_s" = "{timeout_s}")')
        halfway = counted() + rate * timeout_s // 2
        cluster.sql(job.statement)
        cluster.wait_for("half of the job's bytes", functools.partial(has_reached, halfway))
        moved += counted() if victim == "broker" else 0
        cluster.kill(victim)
        cluster.launch(victim)
        cluster.wait_for("the timeout", lambda: has_ended(cluster, job))
        require((status := cluster.sql(job.show)[-1]["Status"]).startswith("[TIMEOUT"), f"the job ended with {status}")
    cluster.sql(f'ADMIN SET FRONTEND CONFIG ("job_timeout_s" = "{LAST_TIMEOUT_S}")')
    cluster.sql(job.statement)
    cluster.wait_for_job(job.show)
    return moved + counted()


def sizes_of_packs(repository: Path) -> list[int]:
    return [path.stat().st_size for path in repository.glob("*/packs/*/*/*")]


def measure(site: Site, mib: int, rate: int) -> tuple[float, float]:
    """Returns the CPU seconds per GiB of the backup and the restore. With a `rate`, also runs both under faults."""
    with site.repository() as repository:
        with site.cluster(repository, broker=True) as cluster:
            table = fill(cluster, mib)
            backup_s = without_faults(cluster, BACKUP)
            size, largest = sum(sizes_of_packs(repository)), max(sizes_of_packs(repository))
            report.figure("stored size", f"{size / GIB:.2f} GiB, with one file of {largest / GIB:.2f} GiB")
            if rate:
                cluster.sql("DROP REPOSITORY safe")
                shutil.rmtree(repository)
                cluster.attach()
                report.at_most("bytes of the backup under faults", under_faults(cluster, BACKUP, size, rate) / size, MAX_RATIO, " x", 3)
        for has_faults in (False, True)[: 2 if rate else 1]:
            with site.cluster(repository, broker=True) as cluster:
                cluster.sql("CREATE DATABASE shop")
                if has_faults:
                    moved = under_faults(cluster, RESTORE, size, rate)
                    report.at_most("bytes of the restore under faults", moved / size, MAX_RATIO, " x", 3)
                else:
                    restore_s = without_faults(cluster, RESTORE)
                table.check(cluster, table.expected())
    return backup_s * GIB / size, restore_s * GIB / size


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== resume: three timeouts and a kill -9 of each kind of process, at {args.rate} MiB/s", flush=True)
    site.timeout_s = LAST_TIMEOUT_S
    small, large = measure(site, min(SMALL_MIB, args.large), 0), measure(site, args.large, args.rate * MIB)
    for name, small_s, large_s in zip(("backup", "restore"), small, large):
        report.figure(f"CPU of the {name} per GiB", f"{small_s:.2f} s when small, {large_s:.2f} s when large")
        report.at_most(f"CPU of the large {name} per GiB, against the small one", large_s / small_s, MAX_RATIO, " x", 2)

"""Total loss of a cluster under a steady writer."""

import argparse
import random
import shutil
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from .cluster import Cluster, Site, SqlError, require

TABLES = ("even", "odd")
ROWS_PER_COMMIT = 4
COMMIT_EVERY_S = 0.2
BACKENDS = 2
STATEMENTS = 2


def write(cluster: Cluster, dying: threading.Event) -> list[float]:
    """Sends numbered commits to the tables in turn until the cluster dies. Returns when each was acknowledged."""
    acknowledged: list[float] = []
    while not dying.is_set():
        number, begun = len(acknowledged), time.monotonic()
        values = ", ".join(f"({number}, {line})" for line in range(ROWS_PER_COMMIT))
        try:
            cluster.sql(f"INSERT INTO shop.{TABLES[number % len(TABLES)]} VALUES {values}")
        except SqlError:
            if dying.is_set():
                break
            raise
        acknowledged.append(time.monotonic())
        dying.wait(begun + COMMIT_EVERY_S - time.monotonic())
    return acknowledged


def restored_commits(cluster: Cluster) -> int:
    """The number of commits in the tables, which must be whole and the first ones."""
    found = sorted((row["n"], row["line"], table) for table in TABLES for row in cluster.sql(f"SELECT * FROM shop.{table}"))
    commits = len(found) // ROWS_PER_COMMIT
    prefix = [(n, line, TABLES[n % len(TABLES)]) for n in range(commits) for line in range(ROWS_PER_COMMIT)]
    require(found == prefix, f"the {len(found)} restored rows are no prefix; differences: {sorted(set(found) ^ set(prefix))}")
    return commits


def recover_from_copy(cluster: Cluster) -> None:
    before = cluster.changes
    cluster.attach("offsite")
    cluster.sql("RESTORE ALL DATABASES FROM offsite")
    cluster.wait_for_job("SHOW BRIEF RESTORE FROM shop")
    require(cluster.changes - before == STATEMENTS, f"the recovery took {cluster.changes - before} statements")


def lose(site: Site, interval_s: int, with_repository: bool) -> tuple[int, float]:
    """Returns the number of restored commits, and the seconds from the last of them to the loss."""
    with site.repository() as repository:
        with site.cluster(repository, BACKENDS) as cluster, ThreadPoolExecutor(1) as pool:
            cluster.sql("CREATE DATABASE shop")
            for table in TABLES:
                cluster.sql(
                    f"CREATE TABLE shop.{table} (n INT NOT NULL, line INT NOT NULL) DUPLICATE KEY (n, line) "
                    f'DISTRIBUTED BY HASH (n, line) BUCKETS {BACKENDS} PROPERTIES ("replication_num" = "1")'
                )
            cluster.start_archive(interval_s, copies=with_repository)
            dying, begun = threading.Event(), time.monotonic()
            writer = pool.submit(write, cluster, dying)
            # Any phase of the interval, and late enough that an archive which stood still would show.
            time.sleep(random.uniform(1.6, 2.6) * interval_s)
            dying.set()
            lost_at = time.monotonic()
            cluster.kill_all()
            # The commit in flight may have been archived without an acknowledgement.
            times = [begun, *writer.result(), lost_at]
        with site.cluster(repository, attach=not with_repository) as cluster:
            if with_repository:
                shutil.rmtree(repository)
                recover_from_copy(cluster)
            else:
                cluster.restore()
            commits = restored_commits(cluster)
    require(0 < commits < len(times), f"{commits} commits were restored, of {len(times) - 2} acknowledged ones")
    return commits, max(0, lost_at - times[commits])


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== loss: total loss under a steady writer, archived every {args.interval} s")
    measure(site, args, with_repository=False)


def measure(site: Site, args: argparse.Namespace, with_repository: bool) -> None:
    with ThreadPoolExecutor(args.clusters) as pool:
        commits, short = zip(*pool.map(lambda _: lose(site, args.interval, with_repository), range(args.losses)))
    print(f"restores that are an exact prefix of the commits: {len(commits)} of {args.losses}")
    print(f"restored commits: {min(commits)} to {max(commits)}")
    print(f"from the last restored commit to the loss: median {statistics.median(short):.1f} s, at most {max(short):.1f} s")

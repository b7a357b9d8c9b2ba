"""Three ways back to one data set: its snapshot, a later time in the archive, and the attached snapshot."""

import argparse
import os
import statistics
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .cluster import Cluster, Site, require, timed
from .table import MIB, fill


class Backup:
    """A snapshot and the archived commits after it. Each way back checks its rows and returns its seconds."""

    def __init__(self, source: Cluster, args: argparse.Namespace) -> None:
        source.sql("CREATE DATABASE shop")
        source.begin("bulk load")
        self.table = table = fill(source, args.mib, args.partitions)
        self.bytes, self.partition = table.stored_bytes(), args.partitions // 2
        self.in_snapshot, self.in_partition = table.expected(), table.expected(self.partition)
        source.begin("snapshot and archived commits")
        self.label = source.start_archive(args.interval)
        with ThreadPoolExecutor(args.writers) as pool:
            list(pool.map(lambda number: table.load(partition=number % args.partitions), range(args.commits)))
        self.before_mistake = table.expected()
        source.sql("DELETE FROM shop.facts WHERE k >= 0")
        self.time = source.sql("SHOW HISTORY FROM shop.facts")[0]["Before"]
        source.wait_for_archive()
        require(len(source.sql("SHOW SNAPSHOT ON safe")) == 1, "a second snapshot covers some commits; use fewer --commits")

    def restore_snapshot(self, cluster: Cluster) -> float:
        took = timed(lambda: cluster.restore(f"SNAPSHOT shop.{self.label} FROM safe"))
        self.table.check(cluster, self.in_snapshot)
        return took

    def restore_time(self, cluster: Cluster) -> float:
        took = timed(lambda: cluster.restore(f'DATABASE shop FROM safe AS OF "{self.time}"'))
        self.table.check(cluster, self.before_mistake)
        return took

    def attach(self, cluster: Cluster) -> float:
        took = timed(lambda: cluster.sql(f"CREATE DATABASE shop FROM SNAPSHOT {self.label} ON safe"))
        return took + timed(lambda: self.table.check(cluster, self.in_partition, self.partition))


def seconds(site: Site, repository: Path, way: Callable[[Cluster], float]) -> float:
    with site.cluster(repository) as cluster:
        os.sync()
        return way(cluster)


def bytes_read(site: Site, repository: Path, way: Callable[[Cluster], float]) -> int:
    with site.cluster(repository, broker=True) as cluster:
        before = sum(cluster.broker_metric("sent_bytes_total").values())
        way(cluster)
        return sum(cluster.broker_metric("sent_bytes_total").values()) - before


def run(site: Site, args: argparse.Namespace) -> None:
    with site.repository() as repository:
        with site.cluster(repository) as source:
            backup = Backup(source, args)
        ways = (backup.restore_snapshot, backup.restore_time, backup.attach)
        rounds = [[seconds(site, repository, way) for way in ways] for _ in range(args.rounds)]
        whole, part = (bytes_read(site, repository, way) for way in (backup.restore_snapshot, backup.attach))
    snapshot, later, attached = map(statistics.median, zip(*rounds))
    print(f"== restore: {backup.bytes / MIB:,.0f} MiB in {args.partitions} partitions, median of {args.rounds} rounds")
    print(f"restore the snapshot: {snapshot:.2f} s, {whole / MIB:,.1f} MiB read")
    print(f"restore to {args.commits:,} commits after it: {later:.2f} s, {later / snapshot:.2f} x as long")
    print(f"attach it and query one partition: {attached:.2f} s, {attached / snapshot:.1%} of the restore")
    print(f"read for the attachment and the query: {part / MIB:,.1f} MiB, {part / whole:.1%} of the restore")

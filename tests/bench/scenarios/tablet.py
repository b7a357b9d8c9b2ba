"""Loss of one tablet among a hundred, with a current archive."""

import argparse
import shutil
import time

from .cluster import Cluster, Site
from .table import MIB, ROW_BYTES, Table

TABLETS = 100
LOADS = 10


def bytes_read(cluster: Cluster) -> int:
    return sum(cluster.broker_metric("sent_bytes_total").values())


def run(site: Site, args: argparse.Namespace) -> None:
    with site.repository() as repository, site.cluster(repository, broker=True) as cluster:
        cluster.sql("CREATE DATABASE shop")
        table = Table(cluster, "facts", buckets=TABLETS)
        for load in range(LOADS):
            if load == LOADS // 2:
                cluster.start_archive(1)
            table.load(args.rows, ROW_BYTES)
        cluster.wait_for_archive()
        stored, lost = table.stored_bytes(), cluster.sql("SHOW TABLETS FROM shop.facts")[0]["TabletId"]
        cluster.sql("SET GLOBAL rebuild_lost_tablets = false")
        cluster.kill_all()
        shutil.rmtree(cluster.root / f"be-0/data/{lost}")
        cluster.restart()
        cluster.wait_for("the loss", lambda: "LOST TABLETS" in cluster.sql('SHOW PROC "/protection"')[0]["Detail"])
        before, begun = bytes_read(cluster), time.monotonic()
        cluster.sql("SET GLOBAL rebuild_lost_tablets = true")
        cluster.wait_for("the rebuild", lambda: cluster.sql("SHOW RESTORE FROM shop"))
        cluster.wait_for_job("SHOW RESTORE FROM shop")
        read, seconds = bytes_read(cluster) - before, time.monotonic() - begun
        table.check(cluster, table.expected())
    print(f"== tablet: one of {TABLETS} tablets is lost; half of the table's {stored / MIB:.0f} MiB are only in the archive")
    print(f"read from the repository: {read / MIB:.2f} MiB, {read / stored:.2%} of the table")
    print(f"time to rebuild it: {seconds:.1f} s")
    print(f"rows checked: {table.expected().rows:,}")

"""Total loss of a cluster with many databases and a user."""

import argparse
import secrets
import time

from .cluster import Cluster, Site, require
from .table import ROW_BYTES, Table

BACKENDS = 2
BUCKETS = 4
USER = "analyst"


def create(cluster: Cluster, database: str, rows: int) -> Table:
    cluster.sql(f"CREATE DATABASE {database}")
    cluster.sql(f"GRANT SELECT_PRIV ON {database}.* TO {USER}")
    table = Table(cluster, "facts", buckets=BUCKETS, database=database)
    table.load(rows, ROW_BYTES)
    return table


def back_up(cluster: Cluster, databases: int) -> None:
    cluster.sql("CREATE BACKUP SCHEDULE everything FOR ALL DATABASES TO safe EVERY 1 WEEK")
    cluster.sql("RUN BACKUP SCHEDULE everything")
    cluster.wait_for("the backups", lambda: cluster.sql("SHOW BACKUP SCHEDULES")[0]["Activity"] == "IDLE")
    snapshots = cluster.sql("SHOW SNAPSHOT ON safe")
    require(len(snapshots) == databases + 1, f"a database or the global snapshot is missing: {snapshots}")


def run(site: Site, args: argparse.Namespace) -> None:
    password = secrets.token_hex(12)
    with site.repository() as repository:
        with Site(site.programs, site.work).cluster(repository, BACKENDS) as lost:
            lost.sql(f'CREATE USER {USER} IDENTIFIED BY "{password}"')
            tables = [create(lost, f"shop_{number}", args.rows) for number in range(args.databases)]
            back_up(lost, args.databases)
        with site.cluster(repository, BACKENDS, attach=False) as cluster:
            begun, before = time.monotonic(), cluster.changes
            cluster.attach()
            cluster.sql("RESTORE ALL DATABASES FROM safe")
            for table in tables:
                cluster.wait_for_job(f"SHOW BRIEF RESTORE FROM {table.database}")
            restored = time.monotonic() - begun
            cluster.log_in(USER, password)
            for table in tables:
                table.check(cluster, table.expected())
            checked = time.monotonic() - begun
    print(f"== disaster: total loss of {args.databases} databases, each with {args.rows:,} rows of {ROW_BYTES:,} bytes")
    print(f"statements: {cluster.changes - before}")
    print(f"until every restore has finished: {restored:.1f} s")
    print(f"until a restored user has logged in and checked all rows: {checked:.1f} s")

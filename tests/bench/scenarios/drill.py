"""The CPU time of a restore drill of TPC-H lineitem, beside that of restoring it."""

import argparse
import itertools
import statistics
import subprocess
import sys
from pathlib import Path

from . import report
from .cluster import Cluster, Site, require
from .cpu import Stopwatch

GIB = 1 << 30
COLUMNS = (
    "l_orderkey BIGINT NOT NULL, l_partkey BIGINT, l_suppkey BIGINT, l_linenumber INT, l_quantity DECIMAL(15,2), "
    "l_extendedprice DECIMAL(15,2), l_discount DECIMAL(15,2), l_tax DECIMAL(15,2), l_returnflag VARCHAR(1), "
    "l_linestatus VARCHAR(1), l_shipdate DATE, l_commitdate DATE, l_receiptdate DATE, l_shipinstruct VARCHAR(25), "
    "l_shipmode VARCHAR(10), l_comment VARCHAR(44)"
)
LOAD_ROWS = 750_000
MAX_FRONTEND_PERCENT = 5


def fill(cluster: Cluster, scale: float) -> int:
    """Returns the number of rows."""
    cluster.sql("CREATE DATABASE shop")
    cluster.sql(
        f"CREATE TABLE shop.lineitem ({COLUMNS}) DUPLICATE KEY (l_orderkey) DISTRIBUTED BY HASH (l_orderkey) BUCKETS 4 "
        'PROPERTIES ("replication_num" = "1")'
    )
    generator = Path(sys.executable).parent / "tpchgen-cli"
    subprocess.run([generator, "-s", str(scale), "--tables", "lineitem", "--output-dir", cluster.root], check=True, capture_output=True)
    rows = 0
    with (cluster.root / "lineitem.tbl").open("rb") as lines:
        while some := list(itertools.islice(lines, LOAD_ROWS)):
            cluster.stream_load("shop", "lineitem", b"".join(some).replace(b"|\n", b"\n").replace(b"|", b"\t"))
            rows += len(some)
    cluster.sql("ADMIN COMPACT TABLE shop.lineitem")
    return rows


def cpu_s(cluster: Cluster, phase: str, statement: str) -> dict[str, float]:
    """Restarts the cluster first, so that no file's checksum counts as verified."""
    cluster.restart()
    cluster.begin(phase)
    watch = Stopwatch(cluster)
    cluster.sql(statement)
    return watch.cpu_s()


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== drill: TPC-H lineitem at scale {args.scale:g}, median of {args.rounds}", flush=True)
    drills, restores = [], []
    with site.repository() as repository, site.cluster(repository) as cluster:
        rows = fill(cluster, args.scale)
        cluster.full_backup("whole", "safe")
        gib = sum(path.stat().st_size for path in repository.glob("*/packs/*/*/*")) / GIB
        for number in range(args.rounds):
            drills.append(cpu_s(cluster, "drill", 'VERIFY SNAPSHOT whole ON safe PROPERTIES ("mode" = "restore", "wait" = "true")'))
            job = cluster.sql("SHOW VERIFY")[-1]
            require((job["Status"], job["RowsCompared"]) == ("[OK]", str(rows)), f"the drill has not compared {rows} rows: {job}")
            restore = f'RESTORE SNAPSHOT copy{number}.whole FROM safe PROPERTIES ("force_download" = "true", "wait" = "true")'
            restores.append(cpu_s(cluster, "restore", restore))
    report.figure("stored size", f"{gib:.3f} GiB in {rows:,} rows")
    for name, rounds in (("drill", drills), ("restore", restores)):
        report.figure(f"CPU of the {name} per GiB", f"{statistics.median(sum(one.values()) for one in rounds) / gib:.1f} s")
    percent = statistics.median(100 * one["fe"] / sum(one.values()) for one in drills)
    report.at_most("the frontend's share of the drill's CPU", percent, MAX_FRONTEND_PERCENT, "%")

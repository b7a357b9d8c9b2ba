"""BACKUP and RESTORE of the same TPC-H rows in Coffer and in ClickHouse, with s5cmd on Coffer's files as the limit."""

import argparse
import functools
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from chdb.session import Session

from . import cpu, report, seaweed
from .buckets import REGION, SOURCE, Buckets
from .cluster import Cluster, Site, require
from .drill import COLUMNS, GIB

LOAD_BYTES = 400 << 20
BUCKETS = 16
S5CMD_WORKERS = (8, 32)
TOTALS = "SELECT count(*) AS n, sum(l_orderkey) AS k, sum(l_linenumber * l_suppkey) AS s, sum(length(l_comment)) AS c FROM {}.lineitem"
# ClickHouse's time, and its CPU time, over Coffer's.
TARGETS = {"backup": (1.7, 2.0), "restore": (1.8, 1.4)}


class Cost(NamedTuple):
    seconds: float
    own_cpu_s: float
    server_cpu_s: float


def generate(scale: float) -> Iterator[bytes]:
    """The rows as tab-separated text, one load at a time."""
    command = [str(Path(sys.executable).parent / "tpchgen-cli"), f"--scale-factor={scale}", "--tables=lineitem", "--stdout", "--quiet"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as generator:
        while generator.stdout and (rows := generator.stdout.read(LOAD_BYTES) + generator.stdout.readline()):
            yield rows.replace(b"|\n", b"\n").translate(bytes.maketrans(b"|", b"\t"))
    require(generator.returncode == 0, f"tpchgen-cli has failed with exit code {generator.returncode}")


class Sides:
    """Each side backs up under a name, restores that durably, checks and removes both."""

    def __init__(self, cluster: Cluster, clickhouse: Session, buckets: Buckets, server: int) -> None:
        self.cluster, self.clickhouse, self.buckets, self.server = cluster, clickhouse, buckets, server
        self.files = cluster.root / "current"

    def query(self, statement: str) -> str:
        return str(self.clickhouse.query(statement, "CSV")).strip()

    def load(self, scale: float) -> None:
        self.cluster.sql("CREATE DATABASE shop")
        layout = f"DUPLICATE KEY (l_orderkey) DISTRIBUTED BY HASH (l_orderkey) BUCKETS {BUCKETS}"
        self.cluster.sql(f'CREATE TABLE shop.lineitem ({COLUMNS}) {layout} PROPERTIES ("replication_num" = "1")')
        self.cluster.sql('ALTER DATABASE shop SET PROPERTIES ("history_retention" = "0")')
        self.query("CREATE DATABASE shop")
        self.query(f"CREATE TABLE shop.lineitem ({COLUMNS}) ENGINE = MergeTree ORDER BY l_orderkey")
        text = self.cluster.root / "rows.tsv"
        with ThreadPoolExecutor(1) as pool:
            for rows in generate(scale):
                loading = pool.submit(self.cluster.stream_load, "shop", "lineitem", rows)
                text.write_bytes(rows)
                self.query(f"INSERT INTO shop.lineitem FROM INFILE '{text}' FORMAT TSV")
                loading.result()
        self.cluster.sql("ADMIN COMPACT TABLE shop.lineitem")
        self.cluster.wait_for("ClickHouse's merges", lambda: self.query("SELECT count() FROM system.merges") == "0")
        self.query("SYSTEM STOP MERGES")

    def attach(self) -> None:
        login = {"endpoint": self.buckets.endpoint, "region": REGION, "access_key": self.buckets.key, "secret_key": self.buckets.secret}
        properties = "".join(f'"s3.{name}" = "{value}", ' for name, value in login.items())
        location = f'"s3://{SOURCE}/coffer" PROPERTIES ({properties}"use_path_style" = "true")'
        self.cluster.sql(f"CREATE REPOSITORY safe WITH BROKER counter ON LOCATION {location}")

    def measure(self, action: Callable[[], object], own_cpu_s: Callable[[], float]) -> Cost:
        """Includes a sync, because only Coffer's RESTORE makes its files durable by itself."""
        os.sync()
        before = Cost(time.monotonic(), own_cpu_s(), cpu.of_process(self.server))
        action()
        os.sync()
        return Cost(time.monotonic() - before.seconds, own_cpu_s() - before.own_cpu_s, cpu.of_process(self.server) - before.server_cpu_s)

    def stored_bytes(self, folder: str) -> int:
        return sum(one.size for one in self.buckets.objects(f"{SOURCE}/{folder}"))

    def check(self, restored: str) -> None:
        """Each side's restored rows must have the totals of the other side's original."""
        ours, theirs = ("restored", "shop") if restored == "Coffer" else ("shop", "restored")
        found = ",".join(str(value) for value in self.cluster.sql(TOTALS.format(ours))[0].values())
        expected = self.query(TOTALS.format(theirs))
        require(found == expected, f"after a restore by {restored}, Coffer has {found} and ClickHouse {expected}")

    def coffer(self, name: str) -> tuple[Cost, Cost, int]:
        def own() -> float:
            return sum(cpu.of_process(process.pid) for process in self.cluster.processes.values())

        self.cluster.begin("transfers")
        backup = self.measure(lambda: self.cluster.full_backup(name, "safe"), own)
        statement = f'RESTORE SNAPSHOT restored.{name} FROM safe PROPERTIES ("force_download" = "true", "wait" = "true")'
        restore, stored = self.measure(lambda: self.cluster.sql(statement), own), self.stored_bytes("coffer")
        self.cluster.begin("other work")
        self.check("Coffer")
        self.cluster.sql("DROP DATABASE restored FORCE")
        self.cluster.sql(f"DROP SNAPSHOT {name} ON safe")
        return backup, restore, stored

    def click_house(self, name: str) -> tuple[Cost, Cost, int]:
        place = f"S3('{self.buckets.endpoint}/{SOURCE}/clickhouse/{name}', '{self.buckets.key}', '{self.buckets.secret}')"
        backup = self.measure(lambda: self.query(f"BACKUP DATABASE shop TO {place}"), time.process_time)
        restore = self.measure(lambda: self.query(f"RESTORE DATABASE shop AS restored FROM {place}"), time.process_time)
        self.query("SYSTEM STOP MERGES")
        self.check("ClickHouse")
        self.query("DROP DATABASE restored SYNC")
        stored = self.stored_bytes("clickhouse")
        self.buckets.s5cmd("rm", f"s3://{SOURCE}/clickhouse/*")
        return backup, restore, stored

    def s5cmd(self, name: str, workers: int) -> tuple[Cost, Cost, int]:
        def own() -> float:
            return os.times().children_user + os.times().children_system

        def copy(source: str, target: str) -> Cost:
            return self.measure(lambda: self.buckets.s5cmd(f"--numworkers={workers}", "cp", source, target), own)

        place, back = f"s3://{SOURCE}/s5cmd/{name}/", self.cluster.root / "downloaded"
        costs = copy(f"{self.files}/", place), copy(f"{place}*", f"{back}/")
        stored = self.stored_bytes("s5cmd")
        require(stored == sum(file.stat().st_size for file in back.rglob("*") if file.is_file()), "s5cmd has not downloaded everything")
        shutil.rmtree(back)
        self.buckets.s5cmd("rm", f"{place}*")
        return *costs, stored


def link_current_files(cluster: Cluster, target: Path) -> None:
    """Links the files that a backup reads: not those that compaction has replaced."""
    for tablet in (cluster.root / "be-0/data").iterdir():
        meta = (tablet / "meta").read_bytes()
        (target / tablet.name).mkdir(parents=True)
        for file in tablet.iterdir():
            if file.name != "meta" and f'"{file.name}"'.encode() in meta:
                (target / tablet.name / file.name).hardlink_to(file)


def summarize(results: dict[str, list[tuple[Cost, Cost, int]]]) -> None:
    medians: dict[tuple[str, str], Cost] = {}
    for side, rounds in results.items():
        report.figure(f"{side}, stored", f"{rounds[-1][2] / GIB:.2f} GiB")
        for way, costs in (("backup", [one[0] for one in rounds]), ("restore", [one[1] for one in rounds])):
            cost = medians[side, way] = Cost(*map(statistics.median, zip(*costs)))
            report.figure(f"{side}, {way}", f"{cost.seconds:.1f} s, with {cost.own_cpu_s:.1f} CPU s of its own and {cost.server_cpu_s:.1f} of the server")
    for way, targets in TARGETS.items():
        for what, theirs, ours, target in zip(("time", "own CPU time"), medians["ClickHouse", way], medians["Coffer", way], targets):
            report.judged(f"{way}, {what} of ClickHouse / Coffer", f"{theirs / ours:.2f}", f"at least {target:g}", theirs / ours >= target)
        fastest = min(cost.seconds for (side, its_way), cost in medians.items() if side.startswith("s5cmd") and its_way == way)
        report.figure(f"{way}, time of the faster s5cmd / Coffer", f"{fastest / medians['Coffer', way].seconds:.2f}")


def run(site: Site, args: argparse.Namespace) -> None:
    site.timeout_s = 3600
    with (
        seaweed.start(site, args.peers) as server,
        site.repository() as unused,
        site.cluster(unused, broker=True, attach=False) as cluster,
        Session(str(site.work / "clickhouse")) as clickhouse,
    ):
        sides = Sides(cluster, clickhouse, server.buckets, server.pid)
        version = sides.query("SELECT version()").strip('"')
        print(f"== lineitem: TPC-H at scale {args.scale:g} beside ClickHouse {version}, on SeaweedFS, median of {args.rounds}", flush=True)
        sides.load(args.scale)
        link_current_files(cluster, sides.files)
        cluster.restart()
        turns: list[tuple[str, Callable[[str], tuple[Cost, Cost, int]]]] = [("Coffer", sides.coffer), ("ClickHouse", sides.click_house)]
        turns += [(f"s5cmd with {workers} workers", functools.partial(sides.s5cmd, workers=workers)) for workers in S5CMD_WORKERS]
        results: dict[str, list[tuple[Cost, Cost, int]]] = {side: [] for side, _ in turns}
        for number in range(args.rounds):
            sides.attach()
            # Each round has another order, so that nobody always follows the same side's writes.
            for side, turn in turns[number % len(turns) :] + turns[: number % len(turns)]:
                results[side].append(costs := turn(f"round{number}"))
                report.figure(f"round {number + 1}, {side}", f"backup {costs[0].seconds:.1f} s, restore {costs[1].seconds:.1f} s")
            cluster.sql("DROP REPOSITORY safe")
            server.renew_bucket()
    site.peaks_mib = {program: mib for program, mib in site.peaks_mib.items() if "transfers" in program}
    summarize(results)

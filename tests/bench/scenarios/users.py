"""What a full BACKUP costs the small loads and queries beside it, and what they cost the backup."""

import argparse
import contextlib
import itertools
import os
import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from . import cpu, pair, report
from .cluster import Cluster, Site, timed
from .table import Table, fill
from .traffic import Traffic, percentile

KINDS = ("loads", "queries")
REPOSITORY = "manual"
PARTITION_MIB = 16
LOADED_TABLES, LOAD_ROWS = 4, 100
QUERIED_PARTITIONS, QUERY_ROWS = 8, 1000
FIRST_RATE, CALIBRATION_STEPS, CALIBRATION_TOLERANCE, MAX_STEP_FACTOR = 10, 8, 0.07, 3
# Bounds the disk space. Snapshots are dropped between measurements only.
MAX_SNAPSHOTS = 6
MAX_P99_RATIO, MAX_P99_RATIO_ON_OTHER_STORAGE, MAX_BACKUP_RATIO = 2, 1.5, 4
CORES = len(os.sched_getaffinity(0))


@dataclass
class Window:
    """The sum of some periods with traffic."""

    latencies: dict[str, list[float]] = field(default_factory=lambda: {kind: [] for kind in KINDS})
    seconds: float = 0
    cluster_cpu_s: float = 0
    client_cpu_s: float = 0

    def samples(self) -> int:
        return min(map(len, self.latencies.values()))

    def percent(self, cpu_s: float) -> float:
        return 100 * cpu_s / (self.seconds * CORES)

    def ms(self, kind: str, percent: int) -> float:
        return 1000 * percentile(self.latencies[kind], percent)


@dataclass
class Round:
    without: Window
    during: Window
    idle_backup_s: float
    busy_backup_s: float


class Measurement:
    def __init__(self, cluster: Cluster, args: argparse.Namespace) -> None:
        self.cluster, self.args, self.rate = cluster, args, float(args.rate or FIRST_RATE)
        self.labels = (f"full_{number}" for number in itertools.count())
        self.snapshots: list[str] = []
        cluster.sql("CREATE DATABASE shop")
        self.facts = fill(cluster, args.mib, max(1, args.mib // PARTITION_MIB))
        self.loaded = [Table(cluster, f"events{number}") for number in range(LOADED_TABLES)]
        # This table does not grow, so that a query costs the same in every round and has a known answer.
        self.queried = Table(cluster, "prices", QUERIED_PARTITIONS)
        self.queried.load_partitions(range(QUERIED_PARTITIONS), QUERY_ROWS)
        for number in range(LOADED_TABLES):
            self.load(number)
        self.traffic = {"loads": Traffic(self.load, seed=1), "queries": Traffic(self.query, seed=2)}
        cluster.attach(REPOSITORY)
        pair.protect(cluster)
        pair.settle(cluster)
        self.traffic["queries"].connect(cluster.log_in)

    def load(self, number: int) -> None:
        self.loaded[number % LOADED_TABLES].load(LOAD_ROWS)

    def query(self, number: int) -> None:
        partition = number % QUERIED_PARTITIONS
        self.queried.check(self.cluster, self.queried.expected(partition), partition)

    def backup(self) -> float:
        self.snapshots.append(label := next(self.labels))
        return timed(lambda: self.cluster.full_backup(label, REPOSITORY))

    def drop_snapshots(self) -> None:
        while self.snapshots:
            self.cluster.sql(f"DROP SNAPSHOT {self.snapshots.pop()} ON {REPOSITORY}")
        os.sync()

    def observe(self, step: Callable[[], None], seconds: float, samples: int) -> Window:
        """Repeats the step under traffic, for at least so many seconds and requests of each kind."""
        window = Window()

        def is_complete(running_s: float) -> bool:
            counts = (len(window.latencies[kind]) + len(self.traffic[kind].sent) for kind in KINDS)
            return window.seconds + running_s >= seconds and min(counts) >= samples

        while not is_complete(0):
            self.drop_snapshots()
            watch, client_before = cpu.Stopwatch(self.cluster), time.process_time()
            with self.traffic["loads"].running(self.rate), self.traffic["queries"].running(self.rate):
                while not is_complete(watch.elapsed_s()) and len(self.snapshots) < MAX_SNAPSHOTS:
                    step()
            window.seconds += watch.elapsed_s()
            for kind in KINDS:
                window.latencies[kind] += self.traffic[kind].take_latencies()
            window.cluster_cpu_s += sum(watch.cpu_s().values())
            window.client_cpu_s += time.process_time() - client_before
        return window

    def calibrate(self) -> None:
        """With --rate, this is only a warm-up."""
        for _ in range(CALIBRATION_STEPS):
            cpu.announce(self.cluster, f"calibration at {self.rate:.1f} loads and queries per second")
            window = self.observe(pause, self.args.seconds / 2, 1)
            if self.args.rate:
                return
            factor = self.args.cpu_percent / max(1, window.percent(window.cluster_cpu_s))
            sent_rate = statistics.mean(map(len, window.latencies.values())) / window.seconds
            self.rate = sent_rate * min(factor, MAX_STEP_FACTOR)
            if abs(factor - 1) <= CALIBRATION_TOLERANCE:
                return

    def round(self, number: int) -> Round:
        cluster, args = self.cluster, self.args
        self.drop_snapshots()
        pair.settle(cluster)
        cpu.announce(cluster, f"round {number}, BACKUP alone")
        idle_s = self.backup()
        cpu.announce(cluster, f"round {number}, users alone")
        without = self.observe(pause, args.seconds, args.samples)
        cpu.announce(cluster, f"round {number}, users and BACKUP")
        busy: list[float] = []
        during = self.observe(lambda: busy.append(self.backup()), args.seconds, args.samples)
        result = Round(without, during, idle_s, statistics.mean(busy))
        tails = "; ".join(f"p99 of {kind} {without.ms(kind, 99):.1f} ms, then {during.ms(kind, 99):.1f} ms" for kind in KINDS)
        report.figure(f"round {number}", f"{tails}; BACKUP {idle_s:.2f} s, then {result.busy_backup_s:.2f} s (mean of {len(busy)})")
        return result

    def check(self) -> None:
        for table in self.loaded:
            table.check(self.cluster, table.expected())
        self.facts.check_backup(self.snapshots[-1], REPOSITORY)

    def close(self) -> None:
        for traffic in self.traffic.values():
            traffic.close()


def pause() -> None:
    time.sleep(0.1)


def summarize(rounds: list[Round], rate: float, max_p99_ratio: float) -> None:
    median, without, during = statistics.median, [one.without for one in rounds], [one.during for one in rounds]
    report.figure("loads, and queries, per second", f"{rate:.0f}")
    report.figure("fewest requests behind a p99", f"{min(window.samples() for window in without + during):,}")
    for name, windows in (("without a BACKUP", without), ("during a BACKUP", during)):
        cluster = median(window.percent(window.cluster_cpu_s) for window in windows)
        client = median(window.percent(window.client_cpu_s) for window in windows)
        report.figure(f"CPU {name}", f"{cluster:.0f}% for the cluster, {client:.0f}% for the clients")
        for kind in KINDS:
            p50, p99 = (median(window.ms(kind, percent) for window in windows) for percent in (50, 99))
            report.figure(f"{kind} {name}", f"median {p50:.1f} ms, p99 {p99:.1f} ms")
    report.figure("BACKUP on the idle cluster", f"{median(one.idle_backup_s for one in rounds):.2f} s")
    report.figure("BACKUP on the busy cluster", f"{median(one.busy_backup_s for one in rounds):.2f} s")
    for kind in KINDS:
        ratio = median(one.during.ms(kind, 99) / one.without.ms(kind, 99) for one in rounds)
        report.at_most(f"p99 of {kind}, during / without", ratio, max_p99_ratio, digits=2)
    ratio = median(one.busy_backup_s / one.idle_backup_s for one in rounds)
    report.at_most("time of BACKUP, busy / idle", ratio, MAX_BACKUP_RATIO, digits=2)


def run(site: Site, args: argparse.Namespace) -> None:
    way = "without a broker" if args.direct else "through a broker"
    print(f"== users: full backups of {args.mib:,} MiB {way}, median of {args.rounds} rounds", flush=True)
    site.timeout_s = args.timeout
    with (
        site.repository(args.storage) as safe,
        site.cluster(safe, args.backends, not args.direct, attach=False, health_check=True) as cluster,
    ):
        cpu.announce(cluster, "loading, and the schedule's first backup")
        cluster.begin("setup")
        with contextlib.closing(Measurement(cluster, args)) as measurement:
            measurement.calibrate()
            cluster.begin("backups, loads and queries")
            rounds = [measurement.round(number + 1) for number in range(args.rounds)]
            summarize(rounds, measurement.rate, MAX_P99_RATIO_ON_OTHER_STORAGE if args.storage else MAX_P99_RATIO)
            cpu.announce(cluster, "restoring and checking the rows")
            measurement.check()
        if args.keep:
            cpu.keep(cluster)

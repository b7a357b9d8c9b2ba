"""Site C: what the recommended schedule costs in one large database."""

import argparse
import dataclasses
import json
import time
from collections import Counter
from typing import NamedTuple

from . import bill, large_cutover, large_pass, meter, pack_traffic, report
from .bill import Work
from .cluster import Cluster, Site, require, timed
from .history.days import DATABASE, TABLE, Days
from .history.encoding import Json
from .history.shape import Shape, by_days, daily_retention
from .large_figures import ONE_ROW, Figures, extrapolate
from .meter import Meter
from .rolling import RollingTable, check_rows
from .s3.locking import LockingApi
from .schedule import RUNS_PER_PASS, Run, Schedule
from .stored import ROOT, ROOTS
from .table import MIB
from .workload import verdicts

TABLETS, PACKS, PARTITIONS, LOCK_DAYS = 200_000, 745_000, 20, 30
MAX_RUN_S, MAX_DOLLARS, MAX_DOWNLOAD_START_S, MAX_LEADER_MIB = 300, 300, 10, 1024
DAY_S = 24 * bill.HOUR_S
LEADER = "coffer-fe"


class Cost(NamedTuple):
    seconds: float
    requests: int
    pages: int
    # Without listing pages, and without one request for each pack that verification has checked.
    others: int
    manifest_mib: float
    dollars: float
    leader_mib: float


def history_of(args: argparse.Namespace) -> Shape:
    """Without locks, `expiry` needs a day too many."""
    retention = daily_retention(args.days, int("expiry" in args.phases and not args.lock))
    shape = by_days(1, 1, 1, retention, is_legacy=False)
    if not args.lock:
        return shape
    locked = set(range(1, 24 * args.days))
    return dataclasses.replace(shape, snapshots=dict.fromkeys(ROOTS, locked), oldest_segment=max(locked))


def days_of(scale: int, shape: Shape) -> Days:
    seed_hour = 24 * (PARTITIONS + shape.oldest // 24 + 1) - 1
    return Days(TABLETS // PARTITIONS // scale, PACKS / PARTITIONS / 24 / scale, seed_hour, PARTITIONS, hours_per_day=24)


def leader_mib(cluster: Cluster, phase: str) -> float:
    return max(mib for label, mib in cluster.peaks_mib if label == f"{LEADER} ({phase})")


class Measurement:
    def __init__(self, storage: Meter, cluster: Cluster, figures: Figures, args: argparse.Namespace) -> None:
        self.storage, self.cluster, self.figures, self.args = storage, cluster, figures, args
        self.schedule, self.costs = Schedule(storage, cluster), dict[str, Cost]()
        # How long the last preparation and the last copy took. Both lie between setting verification's share and its start.
        self.preparation_s = self.copy_s = 0.0
        self.locks, self.lock_hours = LockingApi(storage.bucket), 24 * LOCK_DAYS
        if args.lock:
            storage.server.api = self.locks
        pack_traffic.weigh(storage.server, args.page_delay / max(1, args.delay))
        for name in ROOTS:
            storage.attach(cluster, name, LOCK_DAYS * args.lock)
        begun, shape = time.monotonic(), history_of(args)
        self.table = RollingTable(storage, cluster, days_of(figures.scale, shape))
        database = self.table.generate_past(shape)
        if args.lock:
            database.lock(storage.bucket, args.days * DAY_S)
        live = [database.files(hour) for hours in database.loaded.values() for hour in hours]
        self.hourly_bytes = sum(len(pack) for hour in live for pack in hour.packs) // len(live)
        self.generated_bytes = sum(hour.size for hour in live)
        files, packs = sum(len(hour.places) for hour in live), sum(len(hour.packs) for hour in live)
        report.figure("newest snapshot", f"{files:,} files in {packs:,} packs, {len(database.parts)} manifest parts")
        report.figure("history", f"{len(storage.bucket.objects):,} objects, set up in {time.monotonic() - begun:.0f} s")

    def take(self, phases: set[str]) -> None:
        self.warm_up()
        for name in ("first-run", "run", "one-row", "expiry"):
            if name in phases:
                rounds = self.args.rounds if name in ("run", "one-row") else 1
                self.show(name, min((self.scheduled_run(name) for _ in range(rounds)), key=lambda cost: cost.requests))
        self.summarize()
        if "health" in phases:
            self.health()
        if "verification" in phases:
            # Each hour's bytes go to a snapshot and the archive.
            weekly_bytes = 2 * len(ROOTS) * RUNS_PER_PASS * self.hourly_bytes
            large_pass.measure(self.storage, self.schedule, self.unmeasured_hour, self.args.turns, weekly_bytes, self.figures)
        check_rows(self.cluster, self.table.rows())
        self.cluster.wait_for_archive()
        if "cutover" in phases:
            large_cutover.measure(self.storage, self.table, self.figures)
        self.cluster.kill_all()
        for repository in self.args.sources if "restore-one" in phases else ():
            with self.storage.cluster() as cluster:
                self.restore_one(cluster, repository)

    def unmeasured_hour(self) -> Run:
        self.table.load()
        self.cluster.wait_for_archive()
        return self.schedule.run()

    def newest(self, root: str) -> Json:
        label = self.schedule.status()["LastSnapshot"]
        [info] = self.storage.bucket.below(f"{root}__ss_{label}/__info_")
        return dict(json.loads(info.body))

    def warm_up(self) -> None:
        """Leaves what the generator does not, such as the verification's baseline."""
        self.cluster.restart()
        begun_s = time.time()
        self.unmeasured_hour()
        reused = self.newest(ROOT).get("reused_bytes")
        require(reused == self.generated_bytes, f"the first real backup reused {reused} of {self.generated_bytes} generated bytes")
        if self.args.lock:
            for root in ROOTS.values():
                packs = [one for job in self.newest(root)["shared_prefixes"] for one in self.storage.bucket.below(f"{root}packs/{job}/")]
                packs = [one for one in packs if pack_traffic.is_data_pack(one.key)]
                short = [one.key for one in packs if not one.lock or one.lock.until_s < begun_s + LOCK_DAYS * DAY_S]
                require(not short, f"{len(short)} packs are not locked for {LOCK_DAYS} days, such as {short[:3]}")

    def snapshots(self) -> dict[str, set[str]]:
        return {name: self.storage.bucket.folders(f"{root}__ss_") for name, root in ROOTS.items()}

    def prepare(self, name: str) -> None:
        """Loads, and lets an hour pass for the locks and the verification."""
        if name == "expiry":
            self.table.begin_day()
        self.table.load(1 if name == "one-row" else None)
        self.cluster.wait_for_archive()
        if self.args.lock:
            # Coffer reads all locks again once it sees some move back. For the packs in use, a longer period stands in for time.
            self.lock_hours += 1
            for repository in ROOTS:
                self.cluster.sql(f'ALTER REPOSITORY {repository} SET PROPERTIES ("object_lock.retention" = "{self.lock_hours}h")')
        begun = time.monotonic()
        self.schedule.prepare_run(self.preparation_s + self.copy_s)
        self.storage.settle(self.cluster)
        self.preparation_s = time.monotonic() - begun
        self.locks.shorten_locks(bill.HOUR_S, ending_within_s=(LOCK_DAYS - 1) * DAY_S)
        if name == "expiry":
            self.locks.shorten_locks(DAY_S - bill.HOUR_S, ending_within_s=DAY_S - bill.HOUR_S)
        if name == "first-run":
            self.storage.server.delay_s = self.storage.delay_s
            self.cluster.restart()

    def scheduled_run(self, name: str) -> Cost:
        self.prepare(name)
        before, packs = self.snapshots(), set(filter(pack_traffic.is_data_pack, list(self.storage.bucket.objects)))
        changes = daily_retention(self.args.days) if name == "expiry" and not self.args.lock else None
        with self.storage.phase(self.cluster, name) as counts, pack_traffic.watch(self.storage.server) as traffic:
            result = self.schedule.run(changes)
            self.storage.settle(self.cluster)
        self.copy_s = max(0, result.activities.get("COPYING", 0) - result.activities["RUNNING"])
        report.figure(f"{name}, activities", ", ".join(f"{what} until {end:.0f} s" for what, end in result.activities.items()))
        report.figure(f"{name}, hourly shares verified", f"{result.shares()}, {result.verified_packs:,} packs, until {result.verified_s} s")
        for repository, labels in self.snapshots().items():
            added, expired = len(labels - before[repository]), len(before[repository] - labels)
            freed = sum(key.startswith(ROOTS[repository]) and key not in self.storage.bucket.objects for key in packs)
            report.figure(f"{name}, in {repository}", f"{len(labels):,} snapshots, after {expired:,} and {freed:,} data packs expired")
            # The other one is global.
            require(added == 2, f"the run added {added} snapshots to {repository}")
        pages = listing_pages(counts)
        others, dollars = counts.total() - pages - result.verified_packs, Work(counts).measured().dollars()
        seconds = max(result.seconds, result.verified_s)
        return Cost(seconds, counts.total(), pages, others, traffic.manifest_bytes / MIB, dollars, leader_mib(self.cluster, name))

    def show(self, name: str, cost: Cost) -> None:
        self.costs[name], add = cost, self.figures.add
        add(f"{name}, time without transfers", cost.seconds, " s", 1, MAX_RUN_S if name == "run" else None)
        add(f"{name}, requests", cost.requests)
        add(f"{name}, listing pages", cost.pages)
        add(ONE_ROW.replace("one-row", name), cost.others)
        add(f"{name}, read from manifest parts and layers", cost.manifest_mib, " MiB", 1)
        add(f"{name}, memory of the leader", cost.leader_mib, " MiB", 0, MAX_LEADER_MIB)

    def summarize(self) -> None:
        if hourly := self.costs.get("run"):
            dollars = hourly.dollars * bill.HOURS
            if daily := self.costs.get("expiry"):
                dollars += max(0, daily.dollars - hourly.dollars) * bill.DAYS
            self.figures.add(f"month, dollars for the runs{'' if daily else ' without the daily expiry'}", dollars, "", 2, MAX_DOLLARS)

    def health(self) -> None:
        with self.storage.phase(self.cluster, "health") as counts:
            begun, found = time.monotonic(), verdicts(self.cluster)
            seconds = time.monotonic() - begun
            self.storage.settle(self.cluster)
        report.figure("health, verdict", ", ".join(found))
        self.figures.add("health, time", seconds, " s", 1)
        self.figures.add("health, requests", counts.total())
        self.figures.add("health, listing pages", listing_pages(counts))

    def restore_one(self, cluster: Cluster, repository: str) -> None:
        """The newest partition that has generated files."""
        name, day = f"restore-one from {repository}", self.table.days.day(self.table.days.seed_hour)
        self.storage.attach(cluster, repository)
        with self.storage.phase(cluster, name), pack_traffic.watch(self.storage.server) as traffic:
            source = f"DATABASE {DATABASE} FROM {repository} ON ({TABLE} PARTITION (p{day}))"
            seconds = timed(lambda: cluster.sql(f'RESTORE {source} PROPERTIES ("replication_num" = "1")'))
            seconds += timed(lambda: cluster.wait_for("the download", lambda: traffic.read))
            manifest_mib = traffic.manifest_bytes / MIB
            cluster.wait_for_job(f"SHOW BRIEF RESTORE FROM {DATABASE}")
        check_rows(cluster, self.table.rows([day]))
        self.figures.add(f"{name}, download starts", seconds, " s", 1, MAX_DOWNLOAD_START_S)
        self.figures.add(f"{name}, read from manifest parts and layers until then", manifest_mib, " MiB", 1)
        self.figures.add(f"{name}, memory of the leader", leader_mib(cluster, name), " MiB", 0, MAX_LEADER_MIB)


def listing_pages(counts: Counter[str]) -> int:
    return sum(count for what, count in counts.items() if what.startswith(("LIST ", "LIST-ALL ")))


def run(site: Site, args: argparse.Namespace) -> None:
    require(max(args.scale) <= TABLETS // PARTITIONS, f"--scale must be at most {TABLETS // PARTITIONS}")
    require(not args.lock or args.days <= LOCK_DAYS, f"with --lock, --days must be at most {LOCK_DAYS}")
    measured = []
    for scale in sorted(set(args.scale), reverse=True):
        tablets = TABLETS // PARTITIONS // scale * PARTITIONS
        size = f"1/{scale} of site C, {tablets:,} tablets, {args.days} days{', Object Lock' * args.lock}"
        print(f"== aged: {size}, {args.delay} ms per request and {args.page_delay} ms per listing page", flush=True)
        measured.append(figures := Figures(scale))
        with meter.start(site, args) as storage, storage.cluster() as cluster:
            Measurement(storage, cluster, figures, args).take(set(args.phases))
    site.peaks_mib.clear()
    if len(measured) > 1:
        extrapolate(*measured[-2:])

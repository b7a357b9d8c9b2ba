"""The recommended schedule on its thirtieth day: time, requests, dollars and memory of each activity."""

import argparse
import contextlib
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from launcher import HOST

from . import bill, failover, large, meter, report
from .bill import Requests, Work
from .browser import Browser
from .cluster import Cluster, Site, require, timed
from .history.generate import CHECKS, generate, seed
from .history.shape import (
    DAY_END_AGE,
    KEEP_LAST,
    RECORDS_PER_HOUR,
    Shape,
    by_days,
    daily_retention,
)
from .meter import Meter
from .schedule import Schedule, start_restore, wait_for_restore
from .stored import ROOTS
from .workload import Workload, verdicts


class Profile(NamedTuple):
    databases: int
    written: int
    unthinned: int
    max_dollars: int
    max_mib: int


PROFILES = {"A": Profile(10, 10, 10, 100, 256), "B": Profile(1000, 50, 1, 700, 512)}
MAX_RUN_S, MAX_LAG_S = 900, 15
MAX_RESTORE_ALL_S, MAX_DOWNLOAD_START_S = 600, 60
MAX_ARCHIVING_AGAIN_S, MAX_VERDICT_S = 30, 120
# The allowance for reading the heads that release 0.3.0 has not indexed.
LEGACY_READING_S = 300
MIN_DAYS = 3
HEALTH_READINGS = 3


def listed(counts: Counter[str]) -> str:
    return ", ".join(f"{count:,} {what}" for what, count in counts.most_common())


class Measurement:
    def __init__(self, storage: Meter, cluster: Cluster, shape: Shape, args: argparse.Namespace) -> None:
        self.storage, self.cluster, self.shape, self.args = storage, cluster, shape, args
        self.schedule, self.runs = Schedule(storage, cluster), 0
        self.allowance_s = LEGACY_READING_S if shape.is_legacy else 0
        self.work: dict[str, Work] = {}
        # Each program's highest peak, and its phase.
        self.peaks: dict[str, tuple[float, str]] = {}
        begun = time.monotonic()
        self.fleet = seed(storage, cluster, shape)
        seeded = time.monotonic()
        self.databases = generate(storage, self.fleet, shape)
        objects = f"{len(storage.bucket.objects):,} objects generated in {time.monotonic() - seeded:.0f} s"
        report.figure("history", f"{objects}, after {seeded - begun:.0f} s for the databases and one real run")

    def take(self, phases: set[str]) -> None:
        on_source = {
            "first-run": lambda: self.scheduled_run("first-run"),
            "expiry": self.expiry,
            "preparation": lambda: self.schedule.prepare_run(self.args.seconds * ("steady" in phases)),
            "steady": self.steady,
            "run": lambda: self.scheduled_run("run"),
            "health": self.health,
            "status": self.status,
            "drills": self.drills,
            "failover": self.failover,
        }
        if chosen := [action for name, action in on_source.items() if name in phases]:
            self.storage.server.delay_s = self.storage.delay_s
            self.cluster.restart()
            for action in chosen:
                action()
            self.cluster.wait_for_archive()
            self.cluster.kill_all()
        for name, restore in (("restore-one", self.restore_one), ("restore-all", self.restore_all)):
            for repository in self.args.sources if name in phases else ():
                with self.storage.cluster(health_check=True) as cluster:
                    restore(cluster, f"{name} from {repository}", repository)

    @contextlib.contextmanager
    def phase(self, cluster: Cluster, name: str) -> Iterator[Work]:
        work = self.work[name] = Work()
        with self.storage.phase(cluster, name, self.shape.databases) as work.counts:
            self.storage.server.api.omitted = work.omitted
            yield work
            self.storage.server.api.omitted = Counter()
        total = work.counts.total()
        report.figure(f"{name}, requests", f"{total:,}, {total / self.shape.databases:,.1f} per database")
        if work.omitted.total():
            report.figure(f"{name}, scaled for omitted records", f"{work.thinned()} more")
        peaks = {label.split()[0]: mib for label, mib in sorted(cluster.peaks_mib) if label.endswith(f"({name})")}
        report.figure(f"{name}, memory", ", ".join(f"{program} {mib:.0f} MiB" for program, mib in peaks.items()))
        for program, mib in peaks.items():
            self.peaks[program] = max((mib, name), self.peaks.get(program, (0, "")))

    def workload(self) -> Workload:
        return Workload(self.storage.server, self.cluster, self.fleet.tables[: self.shape.written])

    @contextlib.contextmanager
    def loaded_phase(self, name: str) -> Iterator[None]:
        load = self.workload()
        with self.phase(self.cluster, name) as work:
            with load.running():
                begun = time.monotonic()
                yield
                work.loaded_s = time.monotonic() - begun
            self.cluster.wait_for_archive()
            # The index is updated after the schedule has become idle.
            self.storage.settle(self.cluster)
        work.commits = len(lags := load.lags())
        report.figure(f"{name}, commits", f"{len(lags):,} in {work.loaded_s:.0f} s, median lag {statistics.median(lags):.1f} s")
        report.at_most(f"{name}, worst lag", max(lags), MAX_LAG_S, " s")
        if load.verdicts:
            report.figure(f"{name}, monitoring", listed(load.verdicts))

    def judge_time(self, name: str, what: str, seconds: float, limit: int | None) -> None:
        scaled = seconds + self.work[name].thinned_s(self.storage.delay_s)
        value = f"{scaled:,.1f} s" + (f" ({seconds:,.1f} s before scaling)" if scaled > seconds else "")
        if limit:
            report.judged(f"{name}, {what}", value, f"at most {limit} s", scaled <= limit)
        else:
            report.figure(f"{name}, {what}", value)

    def folders(self, kind: str) -> dict[str, set[str]]:
        return {name: self.storage.bucket.folders(root + kind) - {"cuts"} for name, root in ROOTS.items()}

    def require_expired(self, repository: str, age: int, skipped: int = 0) -> None:
        left = self.folders("__ss_")[repository] & {database.label(age) for database in self.databases[skipped:]}
        require(not left, f"{len(left)} snapshots have not expired in {repository}, such as {sorted(left)[:3]}")

    def scheduled_run(self, name: str, changes: dict[str, str] | None = None) -> None:
        before = self.folders("__ss_")
        with self.loaded_phase(name):
            result = self.schedule.run(changes)
            self.work[name].omitted["read"] += len(ROOTS) * self.shape.written * RECORDS_PER_HOUR * bill.CHAIN_SEGMENTS // 24
        self.judge_time(name, "time", result.seconds, None if name == "first-run" else MAX_RUN_S)
        report.figure(f"{name}, activities", ", ".join(f"{what} until {end:.0f} s" for what, end in result.activities.items()))
        report.figure(f"{name}, hourly shares verified", result.shares())
        for repository, labels in self.folders("__ss_").items():
            added, expired = len(labels - before[repository]), len(before[repository] - labels)
            report.figure(f"{name}, snapshots in {repository}", f"{len(labels):,}, after {added:,} new and {expired:,} expired")
            require(added == self.shape.databases + 1, f"the run added {added} snapshots to {repository}")
        self.runs += 1
        # With all their records, hourly snapshots expire in batches.
        self.require_expired("safe", KEEP_LAST - self.runs, skipped=self.shape.unthinned)
        self.storage.server.api.unscaled = self.chains()

    def chains(self) -> set[str]:
        """The segments that lead to the next expiring snapshots. Each pass reads the thinned ones, because they are short."""
        ages = {"safe": range(KEEP_LAST - self.runs, DAY_END_AGE + 25), "offsite": range(1, DAY_END_AGE + 1)}
        written = self.databases[: self.shape.written]
        return {f"{ROOTS[name]}archive/{database.prefix(age)}" for name in ROOTS for database in written for age in ages[name]}

    def expiry(self) -> None:
        """The history and its retention have one day too many, which this run takes away."""
        before, oldest = self.folders("archive/"), self.shape.oldest_segment
        self.scheduled_run("expiry", daily_retention(self.args.days))
        due = {database.prefix(age) for database in self.databases for age in range(oldest, oldest - 24, -1)}
        for repository, segments in self.folders("archive/").items():
            expired = before[repository] - segments
            report.figure(f"expiry, segments in {repository}", f"{len(segments):,}, after {len(expired):,} expired")
            require(expired == due, f"{repository} kept {len(due - expired)} old segments and lost {len(expired - due)} others")
            self.require_expired(repository, max(self.shape.snapshots[repository]))

    def steady(self) -> None:
        with self.loaded_phase("steady"):
            time.sleep(self.args.seconds)

    def health(self) -> None:
        """Keeps the reading with the fewest requests, because a periodic audit may fall into another."""
        names = [f"health {number + 1}" for number in range(HEALTH_READINGS)]
        for name in names:
            with self.phase(self.cluster, name):
                begun, found = time.monotonic(), verdicts(self.cluster)
                report.figure(f"{name}, verdicts", f"{listed(found)} in {time.monotonic() - begun:.1f} s")
                self.storage.settle(self.cluster)
        dollars = min(self.work[name].measured().dollars() for name in names) * 60 * bill.HOURS
        report.figure("health by statement each minute, dollars a month beside the bill", f"{dollars:,.0f}")

    def status(self) -> None:
        browser, name = Browser(self.cluster), self.cluster.sql("SHOW PROC '/history'")[0]["DbName"]
        command = [str(self.cluster.programs / "cofferctl"), "status", f"--mysql={HOST}:{self.cluster.mysql}"]
        for visit, limit_s in (("first visit", 30), ("second visit", 2), ("third visit", 2)):
            with self.phase(self.cluster, f"status, {visit}"):
                begun = time.monotonic()
                text = subprocess.run(command, capture_output=True, text=True, check=False).stdout
                seconds, is_complete = time.monotonic() - begun, "DATABASE" in text and "unknown" not in text.lower()
                value = f"{seconds:.1f} s, {len(text.splitlines())} lines" + ("" if is_complete else ", incomplete")
                report.judged(f"cofferctl status, {visit}", value, f"at most {limit_s} s", is_complete and seconds <= limit_s)
                page, seconds = browser.load(f"/timeline?database={name}")
                require("Any moment" in page, "the timeline shows no continuous backup")
                report.at_most(f"timeline, {visit}", seconds, limit_s, " s")

    def drills(self) -> None:
        """No drill is due in the other phases. Here all are, until enough have passed."""
        passed: set[int] = set()

        def poll() -> str:
            activity = self.schedule.status()["Activity"]
            passed.update(self.schedule.checks("RESTORE"))
            return str(activity)

        # Each ALTER starts a retention pass in the copy, which must not count.
        self.schedule.alter({"drill_every": "1 SECOND"})
        self.cluster.wait_for("retention", lambda: poll() != "EXPIRING")
        with self.phase(self.cluster, "drills") as work:
            begun, earlier = time.monotonic(), len(passed)
            self.cluster.wait_for("the drills", lambda: poll() and len(passed) >= earlier + self.args.drills)
            work.drills = len(passed) - earlier
            each_s = (time.monotonic() - begun) / work.drills
        self.schedule.alter({"drill_every": CHECKS["drill_every"]})
        self.cluster.wait_for("the last drill", lambda: poll() == "IDLE")
        report.figure("drills, each", f"{work.counts.total() / work.drills:.0f} requests, {each_s:.1f} s (mean of {work.drills})")
        report.at_most("drills, hours for those of a day", each_s * len(ROOTS) * self.shape.databases / bill.HOUR_S, 24, digits=2)
        if self.work.keys() >= set(bill.PHASES):
            self.monthly_bill()

    def monthly_bill(self) -> None:
        items = bill.month(self.work, self.shape.databases, self.shape.written * RECORDS_PER_HOUR)
        for name, requests in items.items():
            report.figure(f"month, {name}", f"${requests.dollars():,.2f} for {requests}")
        total = sum(items.values(), Requests())
        report.figure("month, requests", str(total))
        report.at_most("month, dollars", total.dollars(), PROFILES[self.args.site].max_dollars, digits=0)

    def failover(self) -> None:
        """Archiving has resumed once every written database has archived a commit of the new leader."""
        cluster, load = self.cluster, self.workload()
        failover.add_followers(cluster)

        def is_safe() -> bool:
            load.verdicts.update(found := verdicts(cluster))
            if found != {"SAFE": self.shape.databases}:
                require(time.monotonic() - begun < 2 * MAX_VERDICT_S + self.allowance_s, f"the verdicts stay {listed(found)}")
                time.sleep(1)
                return False
            return True

        with self.phase(cluster, "failover"), load.watching(), ThreadPoolExecutor() as pool:
            begun = time.monotonic()
            failover.kill_leader(cluster)
            cluster.wait_for("a new leader", cluster.is_alive)
            loads = pool.map(load.load, load.tables)
            cluster.wait_for("a true verdict", is_safe)
            verdict_s = time.monotonic() - begun
            list(loads)
        report.at_most("failover, archiving again", max(load.archived.values()) - begun, MAX_ARCHIVING_AGAIN_S, " s")
        self.judge_time("failover", "true verdict", verdict_s, MAX_VERDICT_S)
        report.figure("failover, verdicts until then", listed(load.verdicts))

    def restore_one(self, cluster: Cluster, name: str, repository: str) -> None:
        """Restores the last commit before a daily snapshot, which takes a whole day's records."""
        table, database = self.fleet.tables[0], self.databases[0]
        point = DAY_END_AGE + 1 + 24 * (self.args.days > MIN_DAYS), database.records
        with self.phase(cluster, name) as work:
            begun = time.monotonic()
            self.storage.attach(cluster, repository)
            start_restore(cluster, repository, database, *point)
            cluster.wait_for("the download", lambda: work.counts["GET pack"] + work.counts["GET archive pack"])
            started_s = time.monotonic() - begun
            rest_s = timed(lambda: wait_for_restore(cluster, table))
        self.judge_time(name, "download starts", started_s, MAX_DOWNLOAD_START_S + self.allowance_s)
        self.judge_time(name, "time", started_s + rest_s, None)
        table.check(cluster, database.point(*point)[1])

    def restore_all(self, cluster: Cluster, name: str, repository: str) -> None:
        with self.phase(cluster, name):
            seconds = timed(lambda: self.storage.attach(cluster, repository))
            seconds += timed(lambda: self.fleet.restore_all(cluster, repository))
        self.judge_time(name, "time", seconds, MAX_RESTORE_ALL_S + self.allowance_s)
        self.fleet.check(cluster)


def run(site: Site, args: argparse.Namespace) -> None:
    require(args.days >= MIN_DAYS, f"--days must be at least {MIN_DAYS}")
    if args.site == "C":
        large.run(site, args)
        return
    require(min(args.unthinned or [0]) >= 0, "--unthinned must not be negative")
    profile, phases = PROFILES[args.site], set(args.phases)
    if phases & {"expiry", "run"}:
        phases.add("first-run")
    if "run" in phases:
        phases.add("preparation")
    databases = args.databases or profile.databases
    written, peaks = min(databases, args.written or profile.written), {}
    for unthinned in sorted({min(written, count) for count in args.unthinned or [profile.unthinned]}):
        shape = by_days(databases, written, unthinned, daily_retention(args.days, int("expiry" in phases)), args.legacy)
        size = f"{databases:,} databases, {written} written, {unthinned} with all records"
        print(f"== aged: {size}, {args.days} days{' of release 0.3.0' * args.legacy}, {args.delay} ms per request", flush=True)
        with meter.start(site, args) as storage, storage.cluster(health_check=True) as cluster:
            measurement = Measurement(storage, cluster, shape, args)
            measurement.take(phases)
        peaks[unthinned] = measurement.peaks
    site.peaks_mib.clear()
    few, many = min(peaks), max(peaks)
    for program, (mib, phase) in peaks[many].items():
        slope = max(0, mib - peaks[few].get(program, (mib, ""))[0]) / max(1, many - few)
        note = "" if many == written else f", {'scaled' if few < many else 'not scaled'} for omitted records"
        report.peak_memory(f"{program} ({phase}{note})", mib + slope * (written - many), profile.max_mib)

"""Drives the schedule of a generated history, and checks what its runs do."""

import calendar
import time
from typing import Any, NamedTuple

from .cluster import Cluster, require
from .history.generate import SCHEDULE, properties
from .history.series import Database
from .meter import Meter
from .stored import ROOTS
from .table import Table

RUNS_PER_PASS = 7 * 24
POLL_INTERVAL_S = 0.25
Row = dict[str, Any]


class Run(NamedTuple):
    seconds: float
    # When each activity was last seen, in seconds from the start.
    activities: dict[str, float]
    # The share that was verified in each repository, in hours of a weekly pass.
    verified_hours: dict[str, float]
    # The packs that verification has checked in both, and when it ended, in whole seconds from the start.
    verified_packs: int
    verified_s: int

    def shares(self) -> str:
        return ", ".join(f"{hours:.2f} in {name}" for name, hours in self.verified_hours.items())


def time_s(job: Row, column: str) -> int:
    return calendar.timegm(time.strptime(job[column], "%Y-%m-%d %H:%M:%S"))


class Schedule:
    def __init__(self, storage: Meter, cluster: Cluster) -> None:
        self.cluster, self.quiet_s = cluster, storage.quiet_s
        # How long the backups of the last run took.
        self.backups_s = 0.0

    def alter(self, values: dict[str, str]) -> None:
        self.cluster.sql(f"ALTER BACKUP SCHEDULE {SCHEDULE} SET ({properties(values)})")

    def status(self) -> Row:
        time.sleep(POLL_INTERVAL_S)
        [row] = self.cluster.sql("SHOW BACKUP SCHEDULES")
        require(row["LastError"] == "NULL", f"the schedule failed: {row['LastError']}")
        require(row["Unowned"] == "0", f"the schedule does not own {row['Unowned']} snapshots")
        return row

    def checks(self, mode: str) -> dict[int, Row]:
        """The recent verifications or drills that have ended, by id. All must have passed."""
        jobs = [job for job in self.cluster.sql("SHOW VERIFY") if job["Mode"] == mode and job["State"] in ("FINISHED", "CANCELLED")]
        for job in jobs:
            require(job["Status"] == "[OK]" and not job["Warnings"], f"a verification did not pass: {job}")
        return {int(job["JobId"]): job for job in jobs}

    def hourly_share(self, ahead_s: float) -> dict[str, str]:
        """The property with which a run that starts in so many seconds verifies at least an hour's share.

        A verification's share is the time since the last one divided by `verify_every`. So that period is shortened to make
        the expected time count as an hour.
        """
        earlier = self.checks("FULL")
        elapsed_s = time.time() - time_s(earlier[max(earlier)], "CreateTime") + ahead_s + self.backups_s
        return {"verify_every": f"{int(elapsed_s * RUNS_PER_PASS)} SECOND"}

    def prepare_run(self, ahead_s: float = 0) -> None:
        """Sets the share of a later run, and waits for the retention pass that any ALTER starts in the copy."""
        self.alter(self.hourly_share(ahead_s + self.quiet_s))
        self.cluster.wait_for("retention", lambda: self.status()["Activity"] == "IDLE")

    def run(self, changes: dict[str, str] | None = None) -> Run:
        """Returns once both repositories are verified, and the schedule has been idle for --quiet seconds."""
        earlier, values = self.checks("FULL"), changes and changes | self.hourly_share(0)
        begun, activities, jobs = time.monotonic(), {"RUNNING": 0.0}, dict[int, Row]()
        begun_s = int(time.time())
        self.cluster.sql(f"RUN BACKUP SCHEDULE {SCHEDULE}")
        if values:
            self.alter(values)

        def has_ended() -> bool:
            activity, seconds = self.status()["Activity"], time.monotonic() - begun
            if activity != "IDLE":
                activities[activity] = seconds
            if seconds - max(activities.values()) < self.quiet_s:
                return False
            jobs.update((key, job) for key, job in self.checks("FULL").items() if key not in earlier)
            return {job["Repository"] for job in jobs.values()} == ROOTS.keys()

        self.cluster.wait_for("the run", has_ended)
        self.backups_s, hours = activities["RUNNING"], dict.fromkeys(ROOTS, 0.0)
        for job in jobs.values():
            hours[job["Repository"]] += float(job["Sample"].rstrip("%")) / 100 * RUNS_PER_PASS
        packs, ended_s = sum(int(job["Packs"]) for job in jobs.values()), max(time_s(job, "FinishedTime") for job in jobs.values())
        return Run(max(activities.values()), activities, hours, packs, ended_s - begun_s)


def start_restore(cluster: Cluster, repository: str, database: Database, age: int, number: int) -> None:
    """Restores the time just after a generated record."""
    name, (at, _) = database.info["database"], database.point(age, number)
    cluster.sql("SET time_zone = '+00:00'")
    cluster.sql(f'RESTORE DATABASE {name} FROM {repository} AS OF "{at}" PROPERTIES ("replication_num" = "1")')


def wait_for_restore(cluster: Cluster, table: Table) -> None:
    cluster.wait_for_job(f"SHOW BRIEF RESTORE FROM {table.database}")

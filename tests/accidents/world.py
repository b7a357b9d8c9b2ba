"""Operations that change the cluster and the model together. Steps are made of these."""

import collections
import contextlib
import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

from client import Failure, SqlError, now_ms, require, wait_for
from model import TABLES, Model, Moment, difference

COLUMNS = "k, price, amount, note"
BACKUPS = "SHOW BACKUP FROM shop"
# The Status of a removed snapshot whose packs are kept until every other snapshot can be read.
PARTLY_DELETED = "ERROR: No info file found"


@dataclass
class RottenFile:
    """A file of the repository that the test damaged."""

    path: Path
    # The end of the path, long enough to identify the file in a message.
    name: str
    intact: bytes
    # VERIFY REPOSITORY has run since, so the listings must know.
    verified: bool = False

    def is_damaged(self) -> bool:
        """False once it is repaired or deleted."""
        try:
            return self.path.read_bytes() != self.intact
        except FileNotFoundError:
            return False


class World:
    """The database `shop`, the repositories `safe` and `offsite`, and the schedule `nightly`, with their model."""

    def __init__(self, cluster, keep_last):
        self.cluster = cluster
        self.sql = cluster.sql
        self.model = Model(keep_last)
        self.folder = cluster.repos / "safe" / "__coffer_repository_safe"
        # The runner seeds it for each step.
        self.random = random.Random()
        self.trace = []
        self.counts = collections.Counter()
        # The repository is full or partly unreadable, so jobs and deletions may fail.
        self.impaired = False
        # The schedule also archives each commit.
        self.continuous = False
        # The build has COPY and restore drills.
        self.can_copy = False
        # A process may die at any time, so a load may become visible only after it was acknowledged.
        self.crashing = False
        self.rotten_files: list[RottenFile] = []
        # The model has all scheduled snapshots from before this time.
        self._recorded_ms = now_ms()
        self._keys = itertools.count(1)
        self._names = itertools.count(1)

    def create(self):
        self.sql.query("CREATE DATABASE shop")
        columns = "k INT NOT NULL, price DECIMAL(6,2), amount INT, note VARCHAR(40)"
        for table, key, buckets in (("events", "DUPLICATE", 1), ("stock", "UNIQUE", 2)):
            self.sql.query(f"CREATE TABLE shop.{table} ({columns}) {key} KEY (k) DISTRIBUTED BY HASH (k) BUCKETS {buckets}")
        # Each insert marks a moment, at which every table must exist.
        for table in TABLES:
            self.insert(table)
        self.attach("safe")
        self.attach("offsite")
        properties = f'PROPERTIES ("keep_last" = "{self.model.keep_last}")'
        self.sql.query(f"CREATE BACKUP SCHEDULE nightly FOR DATABASE shop TO safe EVERY 1 DAY {properties}")

    def start_archive(self) -> None:
        if not self.continuous:
            self.log("make the schedule continuous")
            self.sql.query('ALTER BACKUP SCHEDULE nightly SET ("continuous" = "1 SECOND")')
            self.continuous = True
            self.resume_schedule()
            self.wait_for_archive()

    def wait_for_archive(self) -> None:
        """Wait until the archive, if any, is current, and record the snapshots that the schedule took for it."""
        if self.continuous:
            wait_for("the archive", lambda: (row := self.schedule())["ArchiveLag"] == "0" and row["Activity"] == "IDLE")
            self._record_scheduled_backups()
            self.model.archived_ms[self.model.state.timeline] = self.mark().at_ms

    def mark(self, sent_ms: int | None = None) -> Moment:
        """Remember the current time with the current rows."""
        moment = self.model.add_moment(now_ms(), sent_ms)
        # The next commit must not share this millisecond.
        while now_ms() == moment.at_ms:
            pass
        return moment

    def replaced_tables(self, tables: dict) -> None:
        """A restore or a metadata import gave the tables these rows, and a new history."""
        for table, rows in tables.items():
            self.model.set_rows(table, rows)
        self.model.state.history_start_ms = self.mark().at_ms

    def attach(self, repository):
        access = "BROKER local_broker" if self.cluster.brokers else "LOCAL"
        self.sql.query(f'CREATE REPOSITORY {repository} WITH {access} ON LOCATION "file://{self.cluster.repos / repository}"')

    def log(self, text):
        self.trace.append(f"    {text}")

    def new_name(self, prefix):
        return f"{prefix}{next(self._names)}"

    def rows(self, database, table):
        return [tuple(row.values()) for row in self.sql.read(f"SELECT {COLUMNS} FROM {database}.{table}")]

    def insert(self, table):
        """Load a few new rows. In `stock`, also overwrite one."""
        rows = self.model.state.tables[table]
        keys = [next(self._keys) for _ in range(self.random.randint(1, 4))]
        if table == "stock" and rows:
            keys.append(self.random.choice(sorted(rows)))
        number = self.random.randrange
        new = {key: (key, Decimal(number(1, 99999)) / 100, number(1000), f"{number(1 << 64):x}") for key in keys}
        values = ", ".join(f"({key}, {price}, {amount}, '{note}')" for key, price, amount, note in new.values())
        self.log(f"insert keys {keys} into {table}")
        self.write(table, f"INSERT INTO shop.{table} ({COLUMNS}) VALUES {values}", rows | new)

    def delete(self, table, below):
        self.log(f"delete keys below {below} from {table}")
        left = {key: row for key, row in self.model.state.tables[table].items() if key >= below}
        self.write(table, f"DELETE FROM shop.{table} WHERE k < {below}", left)

    def write(self, table, statement, result):
        """Send a load until it has taken effect. One that fails must take effect entirely or not at all."""
        for _ in range(5):
            sent_ms = now_ms()
            error = self.sql.attempt(statement)
            if error:
                self.log(f"failed: {error}")
                # Loads become visible in order, so an acknowledged no-op settles the failed one.
                wait_for(f"{table} to take loads", lambda: [self.sql.query(f"DELETE FROM shop.{table} WHERE k < 0")])
                found = self.rows("shop", table)
            if not error or not difference(result, found):
                self.model.set_rows(table, result)
                if self.crashing:
                    wait_for("the acknowledged rows", lambda: not difference(result, self.rows("shop", table)))
                self.mark(sent_ms)
                return
            changed = difference(self.model.state.tables[table], found)
            require(not changed, f"acknowledged rows: a failed load changed {table}: {changed}")
        raise Failure(f"a load failed five times: {error}")

    def widen(self, table):
        """Give `price` another decimal place, which changes the stored numbers and not their values."""
        price = next(row for row in self.sql.read(f"DESC shop.{table}") if row["Field"] == "price")
        scale = int(price["Type"].rstrip(")").split(",")[1]) + 1
        self.log(f"widen {table}.price to scale {scale}")
        self.sql.query(f"ALTER TABLE shop.{table} MODIFY COLUMN price DECIMAL({scale + 4},{scale})")
        self.sql.query(f"ALTER TABLE shop.{table} MODIFY COLUMN amount BIGINT")

    def begin_backup(self, kind=None):
        """Submit a backup. Returns a function that waits for its end and returns its snapshot, if it has one."""
        label, kind = self.new_name("manual"), kind or self.random.choice(["full", "incremental", "incremental"])
        tables, sent_ms = dict(self.model.state.tables), now_ms()
        self.log(f"{kind} backup {label}")
        refusal = self._submit(f'BACKUP SNAPSHOT shop.{label} TO safe PROPERTIES ("type" = "{kind}")')
        taken_ms = range(sent_ms, now_ms() + 1)

        def finish():
            job = {"State": "refused", "Status": refusal} if refusal else self.sql.job_end(BACKUPS)
            if job["State"] == "FINISHED":
                return self.model.add_snapshot(label, tables, taken_ms, kind == "incremental")
            self.tolerate(f"backup {label}", job["Status"])
            return None

        return finish

    def backup(self):
        return self.begin_backup()()

    def _submit(self, statement):
        """Submit a job of `shop`, whose previous job may still be cleaning up. Returns the refusal, if any."""
        refusal = None

        def decided():
            nonlocal refusal
            refusal = self.sql.attempt(statement)
            return not refusal or "Can only run one backup or restore job" not in refusal

        wait_for("the previous job to clean up", decided)
        return refusal

    def wait_for_backup_state(self, state):
        wait_for(f"the backup to reach {state}", lambda: self.sql.query(BACKUPS)[-1]["State"] == state)

    def tolerate(self, what, error):
        """An operation failed, which needs a reason."""
        require(self.impaired, f"{what} failed on a healthy repository: {error}")
        self.log(f"{what} failed: {error}")
        self.counts["refusals"] += 1

    def require_damage(self, what: str, error: str) -> list[RottenFile]:
        """Damage excuses an error only if it names a file that is still damaged. Returns those files."""
        named = [file for file in self.rotten_files if file.name in error and file.is_damaged()]
        require(named, f"{what}, and no damaged file is named: {error}")
        self.counts["errors that name damage"] += 1
        return named

    def schedule(self):
        return self.sql.read("SHOW BACKUP SCHEDULES")[0]

    def run_schedule(self):
        self.begin_scheduled_backup()()

    def pause_schedule(self) -> None:
        self.sql.query("PAUSE BACKUP SCHEDULE nightly")
        self.model.state.paused = True

    def resume_schedule(self) -> None:
        if self.model.state.paused:
            self.listing()
            self.sql.query("RESUME BACKUP SCHEDULE nightly")
            self.model.state.paused = False
            self.wait_for_archive()

    @contextlib.contextmanager
    def examining_damage(self) -> Iterator[None]:
        """Keep a continuous schedule from replacing a damaged snapshot while it is checked."""
        pauses = self.continuous and self.rotten_files and not self.model.state.paused
        if pauses:
            self.pause_schedule()
        yield
        if pauses:
            self.resume_schedule()

    def found_damage(self) -> None:
        """A continuous schedule may now take a snapshot at any time. Take it here, where the model knows the rows."""
        if self.continuous:
            self.run_schedule()
            self.wait_for_archive()

    def begin_scheduled_backup(self):
        """Queue a run. Returns a function that waits for its end."""
        self.resume_schedule()
        self.listing()
        previous = self.schedule()["LastSnapshot"]
        self.sql.query("RUN BACKUP SCHEDULE nightly")
        return lambda: self._finish_scheduled_backup(previous)

    def _finish_scheduled_backup(self, previous):
        row = wait_for("the schedule to be idle", lambda: (now := self.schedule())["Activity"] == "IDLE" and now)
        if row["LastSnapshot"] == previous:
            self.tolerate("the scheduled backup", row["LastError"])
        elif row["LastError"] != "NULL":
            self.log(f"last error of the schedule: {row['LastError']}")
        self._record_scheduled_backups()

    def _record_scheduled_backups(self) -> None:
        """Record the new snapshots, and forget those that retention was allowed to remove and did."""
        finished = [job["SnapshotName"] for job in self.sql.read(BACKUPS) if job["State"] == "FINISHED"]
        labels = [label for label in finished if label.startswith("nightly_") and label not in self.model.finished]
        if not labels:
            return
        since_ms, self._recorded_ms = self._recorded_ms, now_ms()
        for label in labels:
            snapshot = self.model.add_snapshot(label, dict(self.model.state.tables), range(since_ms, now_ms()), incremental=True)
            snapshot.is_base = self.continuous
        self.model.state.scheduled += labels
        self.mark()
        expirable = {old for old in self.model.expirable() if not self.model.snapshots[old].displaced}
        statuses = self.listing()
        gone = {old for old in expirable if old not in statuses or statuses[old] == PARTLY_DELETED}
        self.log(f"scheduled backup {', '.join(labels)}; expired {sorted(gone)}")
        self.counts["expired"] += len(gone)
        for old in gone:
            del self.model.snapshots[old]

    def listing(self):
        """The Status of each label in SHOW SNAPSHOT. The model notes which snapshots are known to be damaged."""
        statuses = {row["Snapshot"]: row["Status"] for row in self.sql.read("SHOW SNAPSHOT ON safe")}
        for label, snapshot in self.model.snapshots.items():
            snapshot.damaged = statuses.get(label, "OK") != "OK"
        return statuses

    def drop_snapshot(self, snapshot):
        self.log(f"drop {snapshot.label}")
        if self.continuous and self.impaired:
            # The drop may call for a new snapshot, which must wait until the step resumes the schedule.
            self.pause_schedule()
        error = self.sql.attempt(f"DROP SNAPSHOT {snapshot.label} ON safe")
        if snapshot.held:
            require(error, f"snapshots: the held snapshot {snapshot.label} was dropped")
            return
        if error and self.impaired:
            self.tolerate(f"DROP SNAPSHOT {snapshot.label}", error)
        elif error:
            self.require_damage(f"DROP SNAPSHOT {snapshot.label} failed", error)
        # A drop that failed may have begun.
        if not error or self.listing().get(snapshot.label) != "OK":
            del self.model.snapshots[snapshot.label]
        if self.continuous and not self.impaired:
            self.wait_for_archive()
            require(self.model.bases(), "false OK: ArchiveLag is 0, although no snapshot leads into the archive")

    def prune(self):
        self.log("prune")
        try:
            errors = [str(row) for row in self.sql.query("PRUNE REPOSITORY safe") if row["Action"] == "BLOCKED"]
        except SqlError as error:
            errors = [str(error)]
        if errors and not self.impaired:
            self.require_damage("PRUNE is blocked", "; ".join(errors))

    def restore(self, label, database, repository="safe", properties='"force_download" = "true"'):
        """Restore a snapshot. Returns why that failed, or None."""
        self.log(f"restore {label} from {repository} into {database}")
        self.counts["restores"] += 1
        if refusal := self._submit(f"RESTORE SNAPSHOT {database}.{label} FROM {repository} PROPERTIES ({properties})"):
            return refusal
        job = self.sql.job_end(f"SHOW RESTORE FROM {database}")
        return None if job["State"] == "FINISHED" else job["Status"]

    def verify(self, statement="VERIFY REPOSITORY safe"):
        """Run VERIFY or REPAIR, and return its row."""
        self.sql.query(statement)
        job = self.sql.job_end("SHOW VERIFY")
        self.log(f"{statement}: {job['Status']}")
        require(job["State"] == "FINISHED", f"{statement} was cancelled: {job['Status']}")
        return job

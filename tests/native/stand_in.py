"""A stand-in for the frontend of Doris or StarRocks, on loopback. It knows only the statements around BACKUP.

Columns, states and refusals follow ShowBackupStmt.java and BackupHandler.java of both products, and AuthorizerStmtVisitor.java
of StarRocks. Each SHOW BACKUP moves a job to its next state, and generate.py writes its files.
"""

import contextlib
import re
import socketserver
import struct
import threading
from dataclasses import dataclass
from datetime import UTC, datetime

COLUMNS = (
    "JobId SnapshotName DbName State BackupObjs CreateTime SnapshotFinishedTime UploadFinishedTime FinishedTime "
    "UnfinishedTasks Progress TaskErrMsg Status Timeout"
)
STATES = ["PENDING", "SNAPSHOTING", "UPLOADING", "UPLOAD_INFO", "FINISHED"]


class Refused(Exception):
    def __init__(self, text, number=1105):
        super().__init__(text)
        self.number = number


@dataclass
class Job:
    label: str
    state: str = "PENDING"
    snapshot: object = None
    only: object = None

    def row(self, database):
        cells = {"JobId": "-1" if self.state == "PENDING" else "7", "SnapshotName": self.label, "DbName": database}
        cells |= {"State": self.state, "Status": "[TIMEOUT, msg: too slow]" if self.state == "CANCELLED" else "[OK]"}
        if self.state == "UPLOADING":
            cells |= {"Progress": "[11: 1/4], [12: 2/4]", "TaskErrMsg": "[11: will be retried]"}
        return [cells.get(name, "") for name in COLUMNS.split()]


class Frontend(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, repository, clusters):
        super().__init__(("127.0.0.1", 0), Connection)
        self.repository, self.clusters = repository, {cluster.database: cluster for cluster in clusters}
        self.jobs = {name: [] for name in self.clusters}
        # Called with a job after each of its steps. It may change the job, or raise ConnectionError.
        self.after_step = lambda job: None
        # Called with each statement first. It may raise Refused.
        self.before = lambda sql: None
        # By database: the tables that BACKUP passes over, and those for which it refuses the database.
        self.materialized_views, self.external_tables = {}, {}
        # The databases on whose tables the user has no privilege, with the number of StarRocks' denial.
        self.denied = {}
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def answer(self, sql):
        """The column names and rows, or None for OK."""
        doris = self.repository.layout.doris
        self.before(sql)
        if sql == "SHOW REPOSITORIES":
            return ["RepoName", "IsReadOnly", "Location"], [
                [self.repository.name, "false", f"file://{self.repository.location}"]
            ]
        if sql == "SHOW DATABASES":
            own = ["__internal_schema", "mysql"] if doris else ["_statistics_", "sys"]
            return ["Database"], [[name] for name in ["information_schema", *own, *self.clusters]]
        found = re.fullmatch(
            r'(SHOW TABLES FROM|SHOW BACKUP FROM|BACKUP SNAPSHOT) `(\w+)`'
            r'(?:\.`(\w{1,64})` TO `repo`(?: ON \((.*)\))? PROPERTIES \("timeout" = "\d{3,}"\))?',
            sql,
        )
        if not found or found[2] not in self.clusters:
            raise Refused(f"Unknown database '{found[2]}'" if found else "Syntax error")
        verb, database, label, on = found.groups()
        jobs, cluster = self.jobs[database], self.clusters[database]
        if verb == "SHOW TABLES FROM":
            others = [*self.materialized_views.get(database, []), *self.external_tables.get(database, [])]
            names = [] if database in self.denied else [*cluster.tables, *cluster.views, *others]
            return ["Tables"], [[name] for name in names]
        is_busy = jobs and jobs[-1].state in STATES[:-1]
        if is_busy:
            self.step(jobs[-1], cluster)
        if verb == "SHOW BACKUP FROM":
            return COLUMNS.split(), [job.row(database) for job in jobs[-10 if doris else -1 :]]
        if is_busy:
            raise Refused("Can only run one backup or restore job of a database at same time")
        only = on and dict.fromkeys(re.findall(r"`(\w+)`", on))
        self.check(cluster, label, only)
        jobs.append(Job(label, only=only))
        return self.after_step(jobs[-1])

    def check(self, cluster, label, only):
        database = cluster.database
        if not cluster.tables and not cluster.layout.doris:
            raise Refused(f"Getting analyzing error. Detail message: Database: {database} is empty.", 1064)
        if database in self.denied:
            raise Refused("Access denied; you need (at least one of) the EXPORT privilege(s)", self.denied[database])
        for name in self.external_tables.get(database, []):
            if not only or name in only:
                raise Refused(f"Table '{name}' is not a OLAP table")
        if any(job.label == label for job in self.jobs[database]):
            raise Refused(f"Snapshot with name '{label}' already exist in repository")

    def step(self, job, cluster):
        job.state = STATES[STATES.index(job.state) + 1]
        if job.state == "UPLOADING" and not job.snapshot:
            job.snapshot = self.repository.backup(cluster, job.label, datetime.now(UTC), only=job.only, finished=False)
        if job.state == "FINISHED":
            job.snapshot.finish()
        self.after_step(job)


def texts(cells):
    return b"".join(b"\xfc" + struct.pack("<H", len(cell.encode())) + cell.encode() for cell in cells)


class Connection(socketserver.StreamRequestHandler):
    """The MySQL text protocol, without passwords."""

    def send(self, first, *packets):
        self.wfile.write(
            b"".join(
                struct.pack("<I", len(one) | number % 256 << 24) + one for number, one in enumerate(packets, first)
            )
        )

    def receive(self):
        return self.rfile.read(int.from_bytes(self.rfile.read(4)[:3], "little"))

    def handle(self):
        ok, end = b"\0\0\0\2\0\0\0", b"\xfe\0\0\2\0"
        capabilities = struct.pack("<HBHHB10x", 0x8201, 33, 2, 0x8, 21)
        with contextlib.suppress(ConnectionError):
            self.send(0, b"\x0a5.7.99\0\1\0\0\0saltsalt\0" + capabilities + b"saltsaltsalt\0mysql_native_password\0")
            self.receive()
            self.send(2, ok)
            while (packet := self.receive())[:1] not in (b"", b"\1"):
                try:
                    result = packet[0] == 3 and self.server.answer(packet[1:].decode())
                except Refused as refusal:
                    self.send(1, struct.pack("<BH", 0xFF, refusal.number) + b"#HY000" + str(refusal).encode())
                    continue
                if not result:
                    self.send(1, ok)
                    continue
                kind = struct.pack("<BHIB5x", 12, 33, 255, 253)
                columns = [b"\3def" + texts(["", "", "", name, name]) + kind for name in result[0]]
                self.send(1, bytes([len(columns)]), *columns, end, *map(texts, result[1]), end)

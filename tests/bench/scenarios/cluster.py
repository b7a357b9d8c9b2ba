"""Short-lived clusters with the database `shop` and the repository `safe`."""

import base64
import contextlib
import http.client
import itertools
import json
import re
import shutil
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pymysql  # type: ignore[import-untyped, unused-ignore]
from launcher import HOST, Launcher, Setting

# Below the ports of the tests and of outgoing connections.
PORTS = range(15_000, 20_000)
TIMEOUT_S = 300
POLL_INTERVAL_S = 0.02
# A long wait polls less often, and overshoots by at most this share of its time.
POLL_SHARE = 0.005
LOG_LINES = 10
RESET_PEAK = "5"
SqlError = pymysql.MySQLError


def require(condition: object, message: str) -> None:
    if not condition:
        raise RuntimeError(message)


def timed(action: Callable[[], object]) -> float:
    begun = time.monotonic()
    action()
    return time.monotonic() - begun


class Cluster(Launcher):
    """One frontend with backends and at most one broker. Each thread has its own SQL session."""

    def __init__(self, programs: Path, root: Path, repository: Path, port: Callable[[], int], timeout_s: int) -> None:
        super().__init__(programs, root, root, repository.parent, port)
        self.repository, self.mysql, self.timeout_s = repository, port(), timeout_s
        self.sessions: dict[int, Any] = {}
        self.peaks_mib: list[tuple[str, float]] = []
        self.phase = self.first_frontend = ""
        # The number of statements so far that do more than read.
        self.changes = 0

    def start(self, backends: int, broker: bool, health_check: bool) -> None:
        # A long interval keeps the periodic health check out of the counted requests.
        self.first_frontend = self.spawn_frontend("fe", self.mysql, **({} if health_check else {"repository_check_s": 86_400}))
        nodes = [f'BACKEND "{self.spawn(f"be-{n}")}"' for n in range(backends)]
        nodes += [f'BROKER counter "{self.spawn("broker", metrics_public=True)}"'] if broker else []
        self.wait_for("the frontend", self.is_alive)
        for node in nodes:
            self.sql(f"ALTER SYSTEM ADD {node}")
        self.wait_for("all nodes", self.is_alive)

    def spawn_frontend(self, node: str, mysql: int, **options: object) -> str:
        return self.spawn(node, mysql_listen=f"{HOST}:{mysql}", **options)

    def attach(self, name: str = "safe") -> None:
        access = "BROKER counter" if "broker" in self.processes else "LOCAL"
        self.sql(f'CREATE REPOSITORY {name} WITH {access} ON LOCATION "file://{self.repository.with_name(name)}"')

    def spawn(self, node: str, **options: object) -> str:
        """Starts a process, and returns its gRPC address."""
        address = self.configure(node, **options)
        self.launch(node)
        return address

    def restart(self) -> None:
        """Replaces every process, so that none holds memory from earlier work."""
        self.kill_all()
        for node in self.addresses:
            self.launch(node)
        self.wait_for("all nodes", self.is_alive)

    def is_alive(self) -> bool:
        try:
            return all(row["Alive"] == "true" for row in self.sql("SHOW BACKENDS") + self.sql("SHOW BROKER"))
        except SqlError:
            self.sessions.clear()
            return False

    def wait_for(self, what: str, is_done: Callable[[], object]) -> None:
        begun = time.monotonic()
        while not is_done():
            require(not (exited := self.exited()), "; ".join(exited))
            waited = time.monotonic() - begun
            require(waited < self.timeout_s, f"timed out after {self.timeout_s} s waiting for {what}")
            time.sleep(max(POLL_INTERVAL_S, waited * POLL_SHARE))

    def log_in(self, user: str = "root", password: str = "") -> None:
        """Replaces this thread's session."""
        self.sessions[threading.get_ident()] = pymysql.connect(
            host=HOST, port=self.mysql, user=user, password=password, autocommit=True, ssl_disabled=True, read_timeout=self.timeout_s
        )

    def sql(self, statement: str) -> list[dict[str, Any]]:
        thread = threading.get_ident()
        if thread not in self.sessions:
            self.log_in()
        self.changes += not statement.startswith(("SHOW", "SELECT"))
        with self.sessions[thread].cursor(pymysql.cursors.DictCursor) as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall())

    def request(self, node: str, method: str, path: str, body: bytes | None = None) -> str:
        with contextlib.closing(http.client.HTTPConnection(HOST, self.http[node], timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body, {"Authorization": f"Basic {base64.b64encode(b'root:').decode()}"})
            response = connection.getresponse()
            text = response.read().decode()
        require(response.status == http.HTTPStatus.OK, f"{method} {path}: {response.status} {text}")
        return text

    def stream_load(self, database: str, table: str, body: bytes) -> None:
        answer = json.loads(self.request("be-0", "PUT", f"/api/{database}/{table}/_stream_load", body))
        require(answer["Status"] == "Success", f"a load into {table} failed: {answer}")

    def broker_metric(self, name: str) -> dict[str, int]:
        """A counter's values by their labels."""
        found = re.findall(rf"^coffer_broker_{name}(\S*) (\S+)$", self.request("broker", "GET", "/metrics"), re.MULTILINE)
        require(found, f"the broker has no metric {name}")
        return {labels: int(float(value)) for labels, value in found}

    def start_archive(self, interval_s: int, copies: bool = False) -> str:
        """Returns the label of the first snapshot, once it is complete. If it `copies`, then all databases to `offsite`."""
        subject, properties = "DATABASE shop", f'"continuous" = "{interval_s} SECOND"'
        if copies:
            self.attach("offsite")
            subject, properties = "ALL DATABASES", f'{properties}, "copy_to" = "offsite"'
        self.sql(f"CREATE BACKUP SCHEDULE always FOR {subject} TO safe EVERY 1 WEEK PROPERTIES ({properties})")
        self.wait_for_archive()
        self.wait_for("the first record", lambda: self.sql("SHOW ARCHIVE ON safe"))
        return str(self.sql("SHOW BACKUP SCHEDULES")[0]["LastSnapshot"])

    def wait_for_archive(self) -> None:
        def is_current() -> bool:
            row = self.sql("SHOW BACKUP SCHEDULES")[0]
            require(row["LastError"] == "NULL", f"the schedule failed: {row['LastError']}")
            return (row["ArchiveLag"], row["Activity"]) == ("0", "IDLE") and row["CopyLag"] in ("0", "NULL")

        self.wait_for("the archive", is_current)

    def wait_for_job(self, show: str) -> None:
        def has_finished() -> bool:
            job = self.sql(show)[-1]
            require(job["State"] != "CANCELLED", f"the last job of {show} failed: {job}")
            return bool(job["State"] == "FINISHED")

        self.wait_for(f"the last job of {show}", has_finished)

    def full_backup(self, label: str, repository: str) -> None:
        """Waits in the statement, because polling would cost CPU time."""
        self.sql(f'BACKUP SNAPSHOT shop.{label} TO {repository} PROPERTIES ("type" = "full", "wait" = "true")')

    def restore(self, source: str = "DATABASE shop FROM safe") -> None:
        self.sql(f'RESTORE {source} PROPERTIES ("force_download" = "true", "replication_num" = "1", "wait" = "true")')

    def note_memory(self, pid: int) -> None:
        """Records and resets the peak resident memory of a process and of its children, which are query workers."""
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if found := re.search(r"Name:\s+(\S+).*VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.DOTALL):
                self.peaks_mib.append((found[1] + self.phase, int(found[2]) / 1024))
                Path(f"/proc/{pid}/clear_refs").write_text(RESET_PEAK)
            for children in Path(f"/proc/{pid}/task").glob("*/children"):
                for child in children.read_text().split():
                    self.note_memory(int(child))

    def begin(self, phase: str) -> None:
        """Reports the peak memory from now on under this name. Memory that a process still holds counts again."""
        for process in self.processes.values():
            self.note_memory(process.pid)
        self.phase = f" ({phase})"

    def kill_all(self) -> None:
        for process in self.processes.values():
            self.note_memory(process.pid)
        self.kill(*self.processes)


class Site:
    """Gives out the directories and ports of one scenario, and collects the peak memory of its programs."""

    def __init__(self, programs: Path, work: Path, ports: range = PORTS) -> None:
        self.programs, self.work, self.timeout_s = programs, work, TIMEOUT_S
        self.peaks_mib: dict[str, float] = {}
        self.settings: list[Setting] = []
        self.port_range, self.ports, self.lock = ports, itertools.cycle(ports), threading.Lock()

    def port(self) -> int:
        with self.lock:
            for port in itertools.islice(self.ports, len(self.port_range)):
                with socket.socket() as probe, contextlib.suppress(OSError):
                    probe.bind((HOST, port))
                    return port
        raise OSError(f"no free port in {self.port_range}")

    @contextlib.contextmanager
    def repository(self, parent: Path | None = None) -> Iterator[Path]:
        with tempfile.TemporaryDirectory(prefix="storage-", dir=parent or self.work) as storage:
            yield Path(storage) / "safe"

    @contextlib.contextmanager
    def cluster(
        self, repository: Path, backends: int = 1, broker: bool = False, attach: bool = True, health_check: bool = False
    ) -> Iterator[Cluster]:
        """A new cluster. Afterwards it is killed and its disks are deleted."""
        root = Path(tempfile.mkdtemp(prefix="cluster-", dir=self.work))
        cluster = Cluster(self.programs, root, repository, self.port, self.timeout_s)
        cluster.settings = self.settings
        try:
            cluster.start(backends, broker, health_check)
            if attach:
                cluster.attach()
            yield cluster
        except Exception:
            for log in sorted(cluster.root.glob("*.log")):
                print(f"the end of {log.name}:", *log.read_text().splitlines()[-LOG_LINES:], sep="\n", file=sys.stderr)
            raise
        finally:
            cluster.kill_all()
            shutil.rmtree(cluster.root)
            with self.lock:
                for program, mib in cluster.peaks_mib:
                    self.peaks_mib[program] = max(mib, self.peaks_mib.get(program, 0))

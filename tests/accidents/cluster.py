"""The processes and directories of one test cluster."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from client import TIMEOUT_S, Client, require, wait_for

sys.path.append(str(Path(__file__).resolve().parents[1]))
from launcher import HOST, Launcher


def program(role):
    return Path(os.environ["COFFER_BIN_DIR"], f"coffer-{role}")


class Cluster(Launcher):
    """One frontend with backends and brokers. `data` holds all their state; `repos` holds the repositories."""

    def __init__(self, root, ports, backends, brokers):
        self.repos, self.holds = root / "repos", root / "holds"
        super().__init__(Path(os.environ["COFFER_BIN_DIR"]), root, root / "data", self.repos, lambda: next(ports))
        self.backends = [f"be-{n + 1}" for n in range(backends)]
        self.brokers = [f"broker-{n + 1}" for n in range(brokers)]
        self.nodes = ["fe", *self.backends, *self.brokers]
        self.sql = Client(next(ports))
        for folder in (self.data, self.repos, self.holds):
            folder.mkdir()
        self.configure(
            "fe",
            mysql_listen=f"{HOST}:{self.sql.port}",
            job_hold_dir=self.holds,
            heartbeat_ms=200,
            repository_lease_s=10,
            notification_hosts=[HOST],
        )
        for node in self.backends + self.brokers:
            self.configure(node)

    def create(self):
        """Start the processes for the first time and register them."""
        for node in self.nodes:
            self.launch(node)
        self.wait_until_alive()
        self._register()

    def _register(self) -> None:
        for node in self.backends:
            self.sql.query(f'ALTER SYSTEM ADD BACKEND "{self.addresses[node]}"')
        for node in self.brokers:
            self.sql.query(f'ALTER SYSTEM ADD BROKER local_broker "{self.addresses[node]}"')
        self.wait_until_alive()

    def add_backend(self):
        node = f"be-{len(self.backends) + 1}"
        self.backends.append(node)
        self.nodes.append(node)
        self.configure(node)
        self.launch(node)
        self.sql.query(f'ALTER SYSTEM ADD BACKEND "{self.addresses[node]}"')
        self.wait_until_alive()
        return node

    def kill_all(self):
        self.kill(*self.processes)

    def check_processes(self):
        require(not (exited := self.exited()), "; ".join(exited))

    def wait_until_alive(self):
        def alive():
            self.check_processes()
            return all(row["Alive"] == "true" for row in self.sql.query("SHOW BACKENDS") + self.sql.query("SHOW BROKER"))

        wait_for("all nodes to be alive", alive)

    @contextlib.contextmanager
    def killed(self, *nodes):
        """kill -9 these nodes, and start them again afterwards."""
        self.kill(*nodes)
        yield
        for node in nodes:
            self.launch(node)
        self.wait_until_alive()

    @contextlib.contextmanager
    def jobs_held(self, state):
        """Backups and restores do not get past this state meanwhile."""
        (self.holds / state).touch()
        yield
        (self.holds / state).unlink()

    def _frontend_tool(self, *arguments):
        command = [program("fe"), *arguments, "--config", self.config("fe")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        require(done.returncode == 0, f"coffer-fe {arguments[0]} failed: {done.stderr}")

    def export_metadata(self, file):
        with self.killed("fe"):
            self._frontend_tool("export", "--to", file)

    def import_metadata(self, file, restart_backends):
        """Lose the frontend's disk and recover from an export."""
        with self.killed("fe", *(self.backends if restart_backends else [])):
            shutil.rmtree(self.data / "fe")
            self._frontend_tool("import", "--from", file)

    def copy_to(self, folder):
        with self.killed(*self.nodes):
            subprocess.run(["cp", "-a", self.data, folder], check=True)

    def swap_with(self, folder):
        """Run the cluster whose state is in `folder`, and leave this one there. They have the same addresses."""
        with self.killed(*self.nodes):
            parked = self.data.rename(self.root / "parked")
            folder.rename(self.data)
            parked.rename(folder)

    @contextlib.contextmanager
    def replaced(self, folder: Path) -> Iterator[None]:
        """Run a new, empty cluster meanwhile. This one waits in the new `folder`."""
        for node in self.nodes:
            (folder / node).mkdir(parents=True)
        self.swap_with(folder)
        self._register()
        yield
        self.swap_with(folder)

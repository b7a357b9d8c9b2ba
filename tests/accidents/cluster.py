"""The processes and directories of one test cluster."""

import contextlib
import json
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from client import TIMEOUT_S, Client, require, wait_for


def program(role):
    return Path(os.environ["COFFER_BIN_DIR"], f"coffer-{role}")


class Cluster:
    """One frontend with backends and brokers. `data` holds all their state; `repos` holds the repositories."""

    def __init__(self, root, ports, backends, brokers):
        self.root = root
        self.data, self.repos, self.holds = root / "data", root / "repos", root / "holds"
        self.backends = [f"be-{n + 1}" for n in range(backends)]
        self.brokers = [f"broker-{n + 1}" for n in range(brokers)]
        self.nodes = ["fe", *self.backends, *self.brokers]
        self.sql = Client(next(ports))
        self.addresses, self._ports = {}, ports
        self.processes = {}
        for folder in (self.data, self.repos, self.holds):
            folder.mkdir()
        secret = root / "cluster.secret"
        secret.touch(mode=0o600)
        secret.write_text(f"test-secret-{secrets.token_hex(16)}")
        self._shared = {"cluster_secret_file": secret, "local_roots": [self.repos]}
        for node in self.nodes:
            self._configure(node)

    def _configure(self, node):
        (self.data / node).mkdir()
        self.addresses[node] = f"127.0.0.1:{next(self._ports)}"
        options = self._shared | {"http_listen": f"127.0.0.1:{next(self._ports)}"} | self._options(node)
        lines = [f"{key} = {json.dumps(value, default=str)}\n" for key, value in options.items()]
        self._config(node).write_text("".join(lines))

    def _config(self, node):
        return self.root / f"{node}.toml"

    def _options(self, node):
        if node in self.brokers:
            return {"listen": self.addresses[node]}
        if node in self.backends:
            return {"grpc_listen": self.addresses[node], "data_dirs": [self.data / node]}
        return {
            "grpc_listen": self.addresses[node],
            "mysql_listen": f"127.0.0.1:{self.sql.port}",
            "meta_dir": self.data / node,
            "metadata_key_file": self.root / "metadata.key",
            "job_hold_dir": self.holds,
            "heartbeat_ms": 200,
            "repository_lease_s": 10,
            "storage_high_watermark_usage_percent": 100,
            "notification_hosts": ["127.0.0.1"],
        }

    def create(self):
        """Start the processes for the first time and register them."""
        for node in self.nodes:
            self.spawn(node)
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
        self._configure(node)
        self.spawn(node)
        self.sql.query(f'ALTER SYSTEM ADD BACKEND "{self.addresses[node]}"')
        self.wait_until_alive()
        return node

    def spawn(self, node):
        with open(self.root / f"{node}.log", "a") as log:
            command = [program(node.split("-")[0]), "--config", self._config(node)]
            self.processes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def kill_all(self):
        for node in list(self.processes):
            self.kill(node)

    def check_processes(self):
        for node, process in list(self.processes.items()):
            require(process.poll() is None, f"{node} exited with status {process.returncode}")

    def wait_until_alive(self):
        def alive():
            self.check_processes()
            return all(row["Alive"] == "true" for row in self.sql.query("SHOW BACKENDS") + self.sql.query("SHOW BROKER"))

        wait_for("all nodes to be alive", alive)

    @contextlib.contextmanager
    def killed(self, *nodes):
        """kill -9 these nodes, and start them again afterwards."""
        for node in nodes:
            self.kill(node)
        yield
        for node in nodes:
            self.spawn(node)
        self.wait_until_alive()

    @contextlib.contextmanager
    def jobs_held(self, state):
        """Backups and restores do not get past this state meanwhile."""
        (self.holds / state).touch()
        yield
        (self.holds / state).unlink()

    def _frontend_tool(self, *arguments):
        command = [program("fe"), *arguments, "--config", self._config("fe")]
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

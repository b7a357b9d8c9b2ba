"""Configures, starts and kills Coffer's processes, for the tests and benchmarks that `cofferctl cluster` does not serve.

They need options of their own in each configuration file, or add and kill single processes.
"""

import json
import secrets
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path

HOST = "127.0.0.1"
# A program, a key of its configuration file, and a value in TOML.
Setting = tuple[str, str, str]


def role(node: str) -> str:
    """A node's name starts with its program's, as in `fe` or `be-2`."""
    return node.split("-")[0]


class Launcher:
    """The processes of one cluster. Their configuration files and logs are in `root`, and their state is in `data`."""

    def __init__(self, programs: Path, root: Path, data: Path, repositories: Path, port: Callable[[], int]) -> None:
        self.programs, self.root, self.data, self.port = programs.resolve(), root, data, port
        self.addresses: dict[str, str] = {}
        self.http: dict[str, int] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.settings: Iterable[Setting] = ()
        secret = root / "cluster.secret"
        secret.touch(mode=0o600)
        secret.write_text(f"test-secret-{secrets.token_hex(16)}")
        self._shared: dict[str, object] = {"cluster_secret_file": secret, "local_roots": [repositories]}

    def config(self, node: str) -> Path:
        return self.root / f"{node}.toml"

    def configure(self, node: str, **options: object) -> str:
        """Gives a new node its ports, its directory and its configuration file. Returns its gRPC address."""
        (home := self.data / node).mkdir()
        address = self.addresses[node] = f"{HOST}:{self.port()}"
        self.http[node] = self.port()
        by_role: dict[str, dict[str, object]] = {
            "fe": {
                "grpc_listen": address,
                "meta_dir": home,
                "metadata_key_file": self.root / "metadata.key",
                "storage_high_watermark_usage_percent": 100,
            },
            "be": {"grpc_listen": address, "data_dirs": [home]},
            "broker": {"listen": address},
        }
        options = self._shared | {"http_listen": f"{HOST}:{self.http[node]}"} | by_role[role(node)] | options
        values = {key: json.dumps(value, default=str) for key, value in options.items()}
        values |= {key: value for program, key, value in self.settings if program == role(node)}
        self.config(node).write_text("".join(f"{key} = {value}\n" for key, value in values.items()))
        return address

    def launch(self, node: str) -> None:
        with (self.root / f"{node}.log").open("a") as log:
            command = [self.programs / f"coffer-{role(node)}", Path("--config"), self.config(node)]
            self.processes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, *nodes: str) -> None:
        """kill -9 of all of these at once."""
        processes = [self.processes.pop(node) for node in nodes]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def exited(self) -> list[str]:
        """Describes each process that has ended without being killed."""
        return [f"{node} exited with status {one.returncode}" for node, one in list(self.processes.items()) if one.poll() is not None]

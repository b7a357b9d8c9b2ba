"""A new SeaweedFS on loopback, with one bucket. It takes less CPU time than Ceph for downloads."""

import contextlib
import json
import secrets
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import storage
from launcher import HOST

from .buckets import SOURCE, Buckets
from .cluster import Site, require

READY_S = 120


class Server(NamedTuple):
    buckets: Buckets
    pid: int

    def renew_bucket(self) -> None:
        """Frees the space of the bucket at once. That of single deleted objects needs a vacuum, which takes minutes."""
        self.buckets.s5cmd("rm", f"s3://{SOURCE}/*")
        self.buckets.s5cmd("rb", f"s3://{SOURCE}")
        self.buckets.s5cmd("mb", f"s3://{SOURCE}")


@contextlib.contextmanager
def start(site: Site, peers: Path) -> Iterator[Server]:
    storage.script("peers", peers)
    require((peers / "bin/weed").exists(), "SeaweedFS is missing: install micromamba, so that tests/servers/peers can fetch it")
    home, key, secret = site.work / "seaweed", secrets.token_hex(8), secrets.token_hex(16)
    home.mkdir()
    identity = {"name": "bench", "credentials": [{"accessKey": key, "secretKey": secret}], "actions": ["Admin", "Read", "Write", "List"]}
    (home / "s3.json").write_text(json.dumps({"identities": [identity]}))
    ports = {f"{part}.port{kind}": site.port() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")}
    options = {"dir": home, "ip": HOST, "ip.bind": HOST, "s3.config": home / "s3.json", "s3.port.iceberg": 0, "volume.max": 200}
    options |= {"master.volumeSizeLimitMB": 1024, "master.telemetry": "false", **ports}
    command = [str(peers / "bin/weed"), "server", "-s3", *(f"-{name}={value}" for name, value in options.items())]
    with (home / "log").open("w") as log, subprocess.Popen(command, cwd=home, stdout=log, stderr=log) as server:
        try:
            deadline = time.monotonic() + READY_S
            while not accepts(ports["s3.port"]):
                require(server.poll() is None and time.monotonic() < deadline, f"SeaweedFS did not start: {(home / 'log').read_text()[-2000:]}")
                time.sleep(0.2)
            login = {"": f"http://{HOST}:{ports['s3.port']}", "_KEY": key, "_SECRET": secret}
            buckets = Buckets({f"COFFER_TEST_S3{name}": value for name, value in login.items()}, peers / "bin", site.work)
            buckets.s5cmd("mb", f"s3://{SOURCE}")
            yield Server(buckets, server.pid)
        finally:
            server.kill()


def accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0

"""Two buckets of a new Ceph, and the repositories of Coffer and restic in them. A place is `bucket/prefix`."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import storage

from .cluster import Cluster

SOURCE, TARGET = "source", "target"
REGION = "us-east-1"


class StoredObject(NamedTuple):
    key: str
    modified: str
    size: int


def size(objects: set[StoredObject]) -> int:
    return sum(one.size for one in objects)


def passphrase(place: str) -> str:
    return f"the passphrase of {place}"


class Buckets:
    def __init__(self, server: dict[str, str], tools: Path, home: Path) -> None:
        self.endpoint, self.key, self.secret = (server[f"COFFER_TEST_S3{name}"] for name in ("", "_KEY", "_SECRET"))
        self.tools, self.home = tools, home

    def call(self, tool: str, *arguments: str | Path, **variables: str) -> str:
        """Runs a tool without the caller's environment and configuration."""
        variables |= {"AWS_ACCESS_KEY_ID": self.key, "AWS_SECRET_ACCESS_KEY": self.secret, "AWS_REGION": REGION}
        variables |= {"HOME": str(self.home), "TMPDIR": str(self.home)}
        return subprocess.check_output([self.tools / tool, *arguments], env=variables, stdin=subprocess.DEVNULL, text=True)

    def s5cmd(self, *arguments: str) -> str:
        return self.call("s5cmd", "--json", f"--endpoint-url={self.endpoint}", *arguments)

    def objects(self, place: str) -> set[StoredObject]:
        listed = map(json.loads, self.s5cmd("ls", f"s3://{place}/*").splitlines())
        return {StoredObject(one["key"], one["last_modified"], one.get("size", 0)) for one in listed}

    def restic(self, place: str, *arguments: str | Path, source: str = "") -> None:
        variables = {"RESTIC_REPOSITORY": f"s3:{self.endpoint}/{place}", "RESTIC_PASSWORD": passphrase(place)}
        if source:
            variables |= {"RESTIC_FROM_REPOSITORY": f"s3:{self.endpoint}/{source}", "RESTIC_FROM_PASSWORD": passphrase(source)}
        self.call("restic", "--quiet", "--compression=off", *arguments, **variables)

    def attach(self, cluster: Cluster, bucket: str, name: str) -> None:
        cluster.sql(
            f'CREATE REPOSITORY {name} WITH S3 ON LOCATION "s3://{bucket}/{name}" PROPERTIES ("s3.endpoint" = "{self.endpoint}", '
            f'"s3.region" = "{REGION}", "s3.access_key" = "{self.key}", "s3.secret_key" = "{self.secret}", '
            f'"use_path_style" = "true", "encryption.passphrase" = "{passphrase(f"{bucket}/{name}")}")'
        )


@contextlib.contextmanager
def start(work: Path, peers: Path, disk_gib: int) -> Iterator[Buckets]:
    storage.script("peers", peers)
    os.environ.setdefault("COFFER_TEST_S3_DISK_GIB", str(disk_gib))
    with storage.start("s3", work / "s3"):
        buckets = Buckets(storage.settings(work / "s3/env"), peers / "bin", work)
        for bucket in (SOURCE, TARGET):
            buckets.s5cmd("mb", f"s3://{bucket}")
        yield buckets

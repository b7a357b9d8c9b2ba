"""Starts an empty storage for one benchmark, through the scripts of tests/servers."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

SERVERS = Path(__file__).resolve().parents[1] / "servers"


def script(name: str, *arguments: str | Path) -> None:
    subprocess.run([SERVERS / name, *arguments], stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)


def settings(path: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in path.read_text().splitlines() if "=" in line)


def options(kind: str, directory: Path, tls: bool) -> list[str]:
    if kind == "hdfs":
        return [f"--location=hdfs://{settings(directory / 'facts')['nn1']}/bench", "--property=username=root"]
    server = settings(directory / "env")
    return [
        f"--location=s3://{server['COFFER_TEST_S3_BUCKET']}",
        f"--property=s3.endpoint={server['COFFER_TEST_S3_TLS' if tls else 'COFFER_TEST_S3']}",
        f"--property=s3.access_key={server['COFFER_TEST_S3_KEY']}",
        f"--property=s3.secret_key={server['COFFER_TEST_S3_SECRET']}",
        "--property=s3.region=us-east-1",
        "--property=use_path_style=true",
    ]


def environment(kind: str, directory: Path) -> dict[str, str]:
    """An environment in which Coffer and the other tools trust the started server's certificate."""
    if kind != "s3":
        return dict(os.environ)
    # The AWS libraries would prefer this variable's certificates.
    inherited = {name: value for name, value in os.environ.items() if name != "AWS_CA_BUNDLE"}
    return inherited | {"SSL_CERT_FILE": settings(directory / "env")["COFFER_TEST_S3_CA"]}


@contextlib.contextmanager
def start(kind: str, directory: Path, tls: bool = False) -> Iterator[list[str]]:
    """Yields the benchmark's options for the storage."""
    if not kind:
        yield []
    elif kind == "local":
        directory.mkdir()
        yield [f"--location=file://{directory}"]
    else:
        script(kind, "install")
        # Coffer asks the DataNode to sync every block. This makes it do so for the other tools too.
        variant = ["simple", "--heap", "1g", "--set", "dfs.datanode.synconclose=true"] if kind == "hdfs" else []
        script(kind, "up", *variant, "--dir", directory, "--for", str(os.getpid()))
        try:
            yield options(kind, directory, tls)
        finally:
            script(kind, "down", "--dir", directory)

"""Starts a Coffer cluster and a MariaDB server, and connects to them."""

import contextlib
import importlib
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

import pymysql

RawRow = tuple[bytes | None, ...]
TIMEOUT_S = 120
# The reference should evaluate statements as they are written.
SWITCHES_OFF = (
    "semijoin",
    "materialization",
    "subquery_cache",
    "exists_to_in",
    "derived_merge",
    "derived_with_keys",
    "split_materialized",
    "table_elimination",
    "outer_join_with_cache",
    "condition_pushdown_for_derived",
    "condition_pushdown_for_subquery",
    "condition_pushdown_from_having",
)
# InnoDB, because MariaDB treats MyISAM tables of at most one row as constants.
MARIADB_OPTIONS = (
    "--no-defaults",
    "--skip-grant-tables",
    "--user=root",
    "--bind-address=127.0.0.1",
    "--socket=socket",
    "--innodb-stats-persistent=0",
    "--innodb-file-per-table=0",
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-log-file-size=8M",
    "--character-set-server=utf8mb4",
    "--collation-server=utf8mb4_nopad_bin",
    "--max-statement-time=10",
    "--optimizer-switch=" + ",".join(f"{switch}=off" for switch in SWITCHES_OFF),
)


@dataclass(frozen=True)
class Ports:
    coffer: int
    mariadb: int


class SqlError(Exception):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(code, message)
        self.code, self.message = code, message


class Connection:
    """Returns values as the server spells them. Connects again if an error has closed the connection."""

    def __init__(self, port: int, *setup: str) -> None:
        self.setup = setup
        self.driver = pymysql.connect(
            host="127.0.0.1", port=port, user="root", conv={}, use_unicode=False, autocommit=None, read_timeout=TIMEOUT_S, defer_connect=True
        )

    def run(self, statement: str) -> list[RawRow]:
        if not self.driver.open:
            self.driver.connect()
            for step in self.setup:
                self.driver.query(step)
        try:
            with self.driver.cursor() as cursor:
                cursor.execute(statement)
                return list(cursor.fetchall())
        except pymysql.MySQLError as error:
            raise SqlError(error.args[0], error.args[-1]) from None

    def close(self) -> None:
        if self.driver.open:
            self.driver.close()


def harness(module: str) -> ModuleType:
    """A module of tests/accidents, whose cluster and port blocks this test shares."""
    folder = str(Path(__file__).resolve().parent.parent / "accidents")
    if folder not in sys.path:
        sys.path.append(folder)
    return importlib.import_module(module)


@contextlib.contextmanager
def mariadb(root: Path, port: int) -> Iterator[None]:
    data, log = root / "mariadb", root / "mariadb.log"
    data.mkdir()
    own = [f"--datadir={data}", f"--tmpdir={data}", f"--port={port}"]
    command = [os.environ["COFFER_TEST_MARIADBD"], *MARIADB_OPTIONS, *own]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            harness("client").wait_for(f"MariaDB to start; see {log}", lambda: "ready for connections" in log.read_text())
            yield
        finally:
            process.kill()


@contextlib.contextmanager
def started(root: Path, port_base: int | None) -> Iterator[Ports]:
    with contextlib.ExitStack() as stack:
        free = iter(range(port_base, 65536)) if port_base else stack.enter_context(harness("host").port_block())
        cluster = harness("cluster").Cluster(root, free, backends=1, brokers=0)
        stack.callback(cluster.kill_all)
        cluster.create()
        cluster.sql.close()
        ports = Ports(cluster.sql.port, next(free))
        stack.enter_context(mariadb(root, ports.mariadb))
        yield ports

"""The clusters, folders and processes of one scenario, and the register of scenarios."""

import contextlib
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path

import client
import host
from client import require, wait_for
from cluster import Cluster
from launcher import HOST, role

from . import blocks, elsewhere
from .reader import Command, Reader

# The suite runs beside all other tests.
client.TIMEOUT_S = 180
WAIT = 'PROPERTIES ("wait" = "true")'
SCENARIOS = []


@dataclass
class Scenario:
    play: object
    places: tuple

    def blocks(self):
        """The examples that it must run: those of its pages and sections that nothing else accounts for."""
        places = (place.partition("#") for place in self.places)
        found = (block for page, _, heading in places for block in blocks.of_page(page) if heading in ("", block.heading))
        return [block for block in found if block.is_example and not block.note("not-run") and not elsewhere.is_run(block)]


def follows(*places):
    """Registers a scenario for these pages, or sections such as `docs/undo.md#Undo a load`. It fails if it leaves a block out."""
    return lambda play: SCENARIOS.append(Scenario(play, places))


class ExampleCluster(Cluster):
    """A cluster that may keep repositories anywhere in the stage's folder, and tolerates a slow machine."""

    def __init__(self, stage, ports, backends, brokers, options):
        self.stage, self.options = stage, options
        super().__init__(Path(tempfile.mkdtemp(prefix="cluster-", dir=stage.root)), ports, backends, brokers)
        self.mysql = f"{HOST}:{self.sql.port}"

    def configure(self, node, **options):
        patient = {"heartbeat_ms": 500, "heartbeat_timeout_ms": 60_000, "repository_lease_s": 1800} if role(node) == "fe" else {}
        return super().configure(node, **options | patient | {"local_roots": [self.stage.root]} | self.options.get(role(node), {}))

    def run(self, *statements):
        return [self.sql.query(statement) for statement in statements][-1]

    def column(self, statement):
        return [next(iter(row.values())) for row in self.sql.query(statement)]

    def ids(self, table="shop.sales"):
        return self.column(f"SELECT id FROM {table} ORDER BY id")

    def create_shop(self):
        """`shop.sales` with the ids 1 to 3, and `shop.customers` with 1 and 4711."""
        one_replica = 'PROPERTIES ("replication_num" = "1")'
        self.run(
            "CREATE DATABASE shop",
            f"""CREATE TABLE shop.sales (day DATE NOT NULL, id BIGINT NOT NULL, city VARCHAR(40), amount DECIMAL(10, 2))
            DUPLICATE KEY(day, id) PARTITION BY RANGE(day) (
            PARTITION january VALUES LESS THAN ("2026-02-01"), PARTITION february VALUES LESS THAN ("2026-03-01"))
            DISTRIBUTED BY HASH(id) BUCKETS 1 {one_replica}""",
            f"CREATE TABLE shop.customers (id BIGINT NOT NULL, name VARCHAR(40)) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 1 {one_replica}",
            "INSERT INTO shop.sales VALUES ('2026-01-15', 1, 'Oslo', 19.9), ('2026-01-20', 2, 'Lima', 5), ('2026-02-03', 3, NULL, 7.25)",
            "INSERT INTO shop.customers VALUES (1, 'first'), (4711, 'second')",
        )

    def add_sale(self, number):
        self.run(f"INSERT INTO shop.sales VALUES ('2026-02-14', {number}, 'Hanoi', 99.99)")

    def stream_load(self, csv, *headers):
        options = " ".join(f"-H {header}" for header in ["column_separator:,", *headers])
        url = f"http://{HOST}:{self.http['fe']}/api/shop/sales/_stream_load"
        has(self.stage.start(f"echo '{csv}' | curl -sS --location-trusted -u root: {options} -T - {url}").finish(), '"Success"')

    def attach(self, *names, read_only=False):
        for name in names:
            kind = "READ ONLY REPOSITORY" if read_only else "REPOSITORY"
            self.run(f'CREATE {kind} {name} WITH LOCAL ON LOCATION "{self.stage.location(name)}"')

    def back_up(self, label):
        self.run(f"BACKUP SNAPSHOT shop.{label} TO safe {WAIT}")

    def schedule(self, properties=""):
        """Creates the schedule `hourly` and runs it."""
        properties = f"PROPERTIES ({properties})" if properties else ""
        self.run(f"CREATE BACKUP SCHEDULE hourly FOR ALL DATABASES TO safe EVERY 1 HOUR {properties}")
        self.run_schedule()

    def run_schedule(self):
        self.until_idle()
        self.run(f"RUN BACKUP SCHEDULE hourly {WAIT}")
        self.until_idle()

    def until_idle(self):
        def idle():
            schedules = all(row["Activity"] == "IDLE" for row in self.run("SHOW BACKUP SCHEDULES"))
            return schedules and not self.run("SELECT 1 FROM information_schema.backup_jobs WHERE state NOT IN ('FINISHED', 'CANCELLED')")

        wait_for("the schedules and jobs to be idle", idle)

    def finished(self, show):
        job = self.sql.job_end(show)
        require(job["State"] == "FINISHED", f"{show}: {job}")

    def before(self, kind, table="shop.sales"):
        """The `Before` time of the table's last change of this kind."""
        return self.run(f'SHOW HISTORY FROM {table} WHERE Kind = "{kind}"')[0]["Before"]

    def until_safe(self):
        output = ""

        def is_safe():
            nonlocal output
            output = self.stage.start(f"cofferctl status --mysql {self.mysql}").finish(code=None)
            return says_yes(output)

        require(client.poll(is_safe, client.TIMEOUT_S), output)


class Stage(contextlib.ExitStack):
    """Stops all that a scenario has started. Its folder stays after a failure."""

    def __enter__(self):
        self.root, self.ran = Path(tempfile.mkdtemp(prefix="coffer-examples-")), set()
        self.push(self._remove_folder)
        return super().__enter__()

    def _remove_folder(self, _kind, error, _traceback):
        if isinstance(error, Exception):
            error.add_note(f"logs and data: {self.root}")
        else:
            shutil.rmtree(self.root)

    def ports(self):
        return self.enter_context(host.port_block())

    def cluster(self, backends=1, brokers=0, **options):
        """Starts a cluster. `options` has further configuration, as in `be={"replaced_keep_s": 0}`."""
        cluster = ExampleCluster(self, self.ports(), backends, brokers, options)
        self.callback(cluster.kill_all)
        self.callback(cluster.sql.close)
        cluster.create()
        return cluster

    def shop(self, *repositories, **options):
        cluster = self.cluster(**options)
        cluster.create_shop()
        cluster.attach(*repositories)
        return cluster

    def folder(self, name):
        (folder := self.root / name).mkdir(exist_ok=True)
        return folder

    def location(self, name):
        return f"file://{self.folder(name)}"

    def start(self, script):
        command = Command(script, self.folder("home"))
        self.callback(command.kill)
        return command

    def read(self, page, cluster=None, values=None):
        return Reader(self, page, cluster, values or {})


def says_yes(status):
    return "Is my data safe? Yes" in status


def same(actual, expected):
    require(actual == expected, f"expected {expected!r}, but got {actual!r}")


def has(text, part):
    require(part in str(text), f"expected {part!r} in {text}")

"""A site's writes and its monitoring.

A commit's lag runs from its acknowledgement until the server has stored the record that lists its partition version.
Each database has one partition and one writer, so its n-th load makes version n + 1.
"""

import contextlib
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from . import stored
from .cluster import Cluster
from .fleet import INTERVAL_S
from .s3.api import Request, Response
from .s3.server import Server
from .table import Table

# Just over the minute for which the metrics reuse a reading of the repositories.
HEALTH_INTERVAL_S = 61
# A database and a version of its partition.
Commit = tuple[str, int]


def verdicts(cluster: Cluster) -> Counter[str]:
    """The number of databases by verdict and cause."""
    rows = cluster.sql('SHOW PROC "/protection"')
    return Counter(row["Verdict"] if row["Verdict"] == "SAFE" else f"{row['Verdict']} ({row['Cause']})" for row in rows)


def alerts(cluster: Cluster) -> Counter[str]:
    """Scrapes the metrics, and counts the databases by the cause of their unhealthy backups."""
    page = cluster.request("fe", "GET", "/metrics")
    return Counter(re.findall(r'^coffer_fe_backup_health{.*?cause="(\w+)".* 1$', page, re.MULTILINE) or ["scrapes without an alert"])


class Workload:
    def __init__(self, server: Server, cluster: Cluster, tables: list[Table]) -> None:
        self.server, self.cluster, self.tables = server, cluster, tables
        self.acknowledged: dict[Commit, float] = {}
        self.archived: dict[Commit, float] = {}
        self.verdicts: Counter[str] = Counter()
        self.stop = threading.Event()

    def load(self, table: Table) -> None:
        table.load()
        self.acknowledged[table.database, len(table.loads) + 1] = time.monotonic()

    def repeat(self, action: Callable[[], None], interval_s: float, offset: float) -> None:
        due = time.monotonic() + offset * interval_s
        while not self.stop.wait(max(0, due - time.monotonic())):
            action()
            due += interval_s

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Notes when commits are archived, and finally waits for all of them."""
        log = self.server.observer

        def observe(arrived: float, request: Request, response: Response) -> None:
            log(arrived, request, response)
            if request.method == "PUT" and request.key.startswith(stored.ROOT) and stored.RECORD.search(request.key):
                content = stored.decode(record := self.server.bucket.objects[request.key])
                for change in content["changes"]:
                    for version in change.get("versions", {}).values():
                        self.archived.setdefault((content["segment"]["database"], version), record.stored_at)

        self.server.observer = observe
        try:
            yield
            self.cluster.wait_for("every commit's record", lambda: all(commit in self.archived for commit in self.acknowledged))
        finally:
            self.server.observer = log

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """One commit per table and interval at an even pace, and a scrape of the metrics each minute."""
        with self.watching(), ThreadPoolExecutor(len(self.tables) + 1) as pool:
            tasks = [pool.submit(self.repeat, lambda: self.verdicts.update(alerts(self.cluster)), HEALTH_INTERVAL_S, 0.5)]
            for number, table in enumerate(self.tables):
                tasks.append(pool.submit(self.repeat, partial(self.load, table), INTERVAL_S, number / len(self.tables)))
            try:
                yield
            finally:
                self.stop.set()
            for task in tasks:
                task.result()

    def lags(self) -> list[float]:
        return [max(0, self.archived[commit] - at) for commit, at in self.acknowledged.items()]

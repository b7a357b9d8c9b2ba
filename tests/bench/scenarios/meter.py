"""Measures the time and the storage requests of a cluster's work on the simulated S3 server."""

import argparse
import contextlib
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from .cluster import Cluster, Site, require, timed
from .s3.log import Log
from .s3.server import Server, serve


class Cost(NamedTuple):
    requests: float
    seconds: float


def median(costs: Sequence[Cost]) -> Cost:
    return Cost(*map(statistics.median, zip(*costs)))


class Meter:
    """The server has no delay outside a phase, so that setup and checks are quick."""

    def __init__(self, site: Site, server: Server, log: Log, args: argparse.Namespace) -> None:
        self.site, self.server, self.bucket, self.log = site, server, server.bucket, log
        self.delay_s, self.quiet_s, self.backends = args.delay / 1000, args.quiet, args.backends

    def cluster(self, health_check: bool = False) -> contextlib.AbstractContextManager[Cluster]:
        """A new cluster without a repository."""
        return self.site.cluster(self.site.work / "unused", self.backends, attach=False, health_check=health_check)

    def attach(self, cluster: Cluster, name: str = "safe", lock_days: int = 0) -> None:
        lock = f', "object_lock.retention" = "{lock_days}d"' if lock_days else ""
        cluster.sql(
            f'CREATE REPOSITORY {name} WITH S3 ON LOCATION "s3://bench/fleet" PROPERTIES ("s3.endpoint" = "{self.server.endpoint}", '
            f'"s3.region" = "us-east-1", "s3.access_key" = "unchecked", "s3.secret_key" = "unchecked", "use_path_style" = "true"{lock})'
        )

    def settle(self, cluster: Cluster) -> None:
        """Waits until no request has arrived for --quiet seconds."""
        begun = time.monotonic()
        cluster.wait_for(
            "the storage to be quiet",
            lambda: time.monotonic() - max(begun, self.server.last_arrival + self.server.delay_s) >= self.quiet_s,
        )

    @contextlib.contextmanager
    def phase(self, cluster: Cluster, name: str, databases: int = 1) -> Iterator[Counter[str]]:
        """Turns the delay on and counts requests. Afterwards prints them by kind to standard error."""
        cluster.begin(name)
        self.server.delay_s, counts = self.delay_s, self.log.begin(name)
        try:
            yield counts
        finally:
            self.server.delay_s = 0
            self.log.begin("setup")
            print_counts(name, counts, databases)
        cluster.begin("setup")
        require(not self.log.failures, f"the simulated server cannot answer {self.log.failures[:3]}")

    def measure(self, cluster: Cluster, name: str, action: Callable[[], object], databases: int = 1) -> Cost:
        """The seconds of the action, and the requests until the storage is quiet. The storage must be quiet before."""
        with self.phase(cluster, name, databases) as counts:
            seconds = timed(action)
            self.settle(cluster)
        return Cost(counts.total(), seconds)


def print_counts(name: str, counts: Counter[str], databases: int) -> None:
    print(f"requests of {name}{', in all and per database' if databases > 1 else ''}", file=sys.stderr)
    for what, count in [*counts.most_common(), ("total", counts.total())]:
        print(f"{count:9,} {f'{count / databases:8.2f} ' if databases > 1 else ''} {what}", file=sys.stderr)


@contextlib.contextmanager
def start(site: Site, args: argparse.Namespace) -> Iterator[Meter]:
    """A meter with an empty bucket. Of each program's peak memory, only the highest phase is kept."""
    site.timeout_s = args.timeout
    with args.trace.open("a") if args.trace else contextlib.nullcontext() as trace:
        log = Log(trace)
        with serve(log.record) as server:
            yield Meter(site, server, log, args)
    highest = {name.split()[0]: (name, mib) for name, mib in sorted(site.peaks_mib.items(), key=lambda peak: peak[1])}
    site.peaks_mib = dict(highest.values())

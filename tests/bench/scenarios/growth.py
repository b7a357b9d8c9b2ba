"""Requests per database by the number of earlier runs, with a copy, both retentions and verification."""

import argparse

from . import meter, report
from .cluster import Site, require
from .history.generate import generate, seed
from .history.shape import Shape, by_runs
from .meter import Meter
from .schedule import Schedule
from .stored import ROOTS

DATABASES = 20
RUN, RESTORE_ALL = "one run", "RESTORE ALL DATABASES"
MAX_REQUESTS = {RUN: 100, RESTORE_ALL: 60}
# The number of earlier runs to which those limits apply.
JUDGED_RUNS = 40
MAX_GROWTH = 1.5


def measure(storage: Meter, shape: Shape, name: str) -> dict[str, int]:
    with storage.cluster() as cluster:
        fleet, schedule = seed(storage, cluster, shape, interval_s=1), Schedule(storage, cluster)
        databases = generate(storage, fleet, shape)
        cluster.restart()
        for phase in ("first run", RUN):
            if phase == RUN:
                schedule.prepare_run()
                storage.settle(cluster)
            with storage.phase(cluster, f"{name}, {phase}", shape.databases) as ran:
                fleet.tables[0].load()
                result = schedule.run()
                storage.settle(cluster)
            report.figure(f"{name}, {phase}", f"{ran.total():,} requests, {result.seconds:.1f} s, hourly shares verified {result.shares()}")
        cluster.wait_for_archive()
    # The oldest snapshot stays as the start of the archive.
    due = {database.label(age) for database in databases for age in (shape.oldest, shape.oldest - 1)}
    for repository, root in ROOTS.items():
        require(len(due - storage.bucket.folders(f"{root}__ss_")) >= shape.databases, f"too few snapshots expired in {repository}")
    with storage.cluster() as cluster:
        storage.attach(cluster)
        with storage.phase(cluster, f"{name}, {RESTORE_ALL}", shape.databases) as restored:
            fleet.restore_all(cluster, "safe")
            storage.settle(cluster)
        fleet.check(cluster)
    return {RUN: ran.total(), RESTORE_ALL: restored.total()}


def run(site: Site, args: argparse.Namespace) -> None:
    require(min(args.runs) >= 3, "--runs must be at least 3")
    databases, requests = args.databases or DATABASES, {}
    print(f"== growth: {databases:,} databases, one new row per run, {args.delay} ms per request", flush=True)
    for runs in sorted(set(args.runs)):
        with meter.start(site, args) as storage:
            requests[runs] = measure(storage, by_runs(databases, runs, 1, args.legacy), f"{runs} earlier runs")
        for phase, count in requests[runs].items():
            name = f"{runs} earlier runs, {phase}, requests per database"
            if runs == JUDGED_RUNS:
                report.at_most(name, count / databases, MAX_REQUESTS[phase])
            else:
                report.figure(name, f"{count / databases:,.1f}")
    few, many = min(requests), max(requests)
    for phase in MAX_REQUESTS if few < many else ():
        report.at_most(f"{phase}, requests at {many} / at {few}", requests[many][phase] / requests[few][phase], MAX_GROWTH, digits=2)

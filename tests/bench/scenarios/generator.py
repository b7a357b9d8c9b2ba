"""Checks the generator of histories against a short real one. With --legacy, --bin must be release 0.3.0."""

import argparse
import json
from collections import Counter
from collections.abc import Iterator

from . import meter, report, stored
from .cluster import Site, require
from .history.generate import CHECKS, SCHEDULE, generate, seed
from .history.repositories import INDEX, LOG
from .history.shape import Shape, by_runs
from .meter import Meter
from .s3.bucket import Bucket
from .s3.log import kind
from .schedule import Schedule, start_restore, wait_for_restore
from .stored import ROOTS

# Enough snapshots for the cluster to write an index.
DATABASES, RUNS, RECORDS = 8, 4, 2
# The number of these objects depends on timing.
BATCHED = ("log", "index batch")
# The first run builds the first. Whether the real run that both histories start from leaves end markers depends on timing.
UNCOMPARED = ("verification state", "archive/cuts/*_*")
EXPECTED_DIFFERENCES = (
    # The overwrite that ends a generated history.
    "record.changes.dropped",
    "record.changes.partitions",
    # Generated snapshots are all verified, and the generated log has only backups and copies.
    "health record.snapshots.covered_ms",
    "log.entries.databases",
    # The seed's global snapshot is older than the schedule's retention and verification.
    "meta.global.schedules.spec.properties",
)


def fields(path: str, value: object) -> Iterator[str]:
    yield path
    if isinstance(value, dict):
        for key, member in value.items():
            yield from fields(f"{path}.{'*' if key.isdigit() else key}", member)
    elif isinstance(value, list):
        for member in value:
            yield from fields(path, member)


def census(bucket: Bucket) -> set[str]:
    """The number of objects of each kind in each repository, and the paths of their JSON fields."""
    found: set[str] = set()
    for name, root in ROOTS.items():
        counts: Counter[str] = Counter()
        for one in bucket.below(root):
            if (what := kind(one.key.removeprefix(root))) in UNCOMPARED:
                continue
            counts[what] += 1
            if what == "record" or one.body.startswith(b"{"):
                found.update(fields(what, stored.decode(one) if what == "record" else json.loads(one.body)))
        found.update(f"{name} has {'some' if what in BATCHED else count} of {what}" for what, count in counts.items())
    return {fact for fact in found if not fact.startswith(EXPECTED_DIFFERENCES)}


def real_history(storage: Meter, shape: Shape) -> set[str]:
    with storage.cluster() as cluster:
        fleet = seed(storage, cluster, shape, interval_s=1)
        Schedule(storage, cluster).alter(shape.retention | {"verify_every": CHECKS["verify_every"]})
        for _ in range(RUNS - 1):
            for _ in range(RECORDS):
                fleet.tables[0].load()
                storage.settle(cluster)
                cluster.wait_for_archive()
            cluster.sql(f"RUN BACKUP SCHEDULE {SCHEDULE}")
            cluster.wait_for_archive()
        folders = [root + folder for root in ROOTS.values() for folder in (INDEX, LOG)]
        cluster.wait_for("the indexes and logs", lambda: all(map(storage.bucket.below, folders)))
        storage.settle(cluster)
        return census(storage.bucket)


def generated_history(storage: Meter, shape: Shape) -> set[str]:
    with storage.cluster() as cluster:
        fleet = seed(storage, cluster, shape)
        table, database = fleet.tables[0], generate(storage, fleet, shape)[0]
        found = census(storage.bucket)
        cluster.restart()
        for name in ROOTS:
            cluster.sql(f"VERIFY REPOSITORY {name}")
            cluster.wait_for_job(f"SHOW VERIFY ON {name}")
            ranges = cluster.sql(f"SHOW ARCHIVE ON {name}")
            require([row["State"] for row in ranges] == ["RESTORABLE"] * DATABASES, f"not one timeline per database: {ranges}")
        report.figure("verifications passed", str(len(Schedule(storage, cluster).checks("FULL"))))
        table.load()
        storage.settle(cluster)
        cluster.wait_for_archive()
    points = [(RUNS - 1, 1), (2, RECORDS), (1, 1)]
    for name, root in ROOTS.items():
        # Without the seed's snapshot, the newest state is replayed through generated and real records.
        for one in storage.bucket.below(f"{root}__ss_{database.info['label']}/"):
            storage.bucket.delete(one.key)
        with storage.cluster() as cluster:
            storage.attach(cluster, name)
            fleet.restore_all(cluster, name)
            fleet.check(cluster)
            for point in points:
                cluster.sql(f"DROP DATABASE {table.database} FORCE")
                start_restore(cluster, name, database, *point)
                wait_for_restore(cluster, table)
                table.check(cluster, database.point(*point)[1])
        report.figure(f"times restored with the right rows from {name}", str(len(points) + 1))
    return found


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== generator: {DATABASES} databases, {RUNS} runs", flush=True)
    shape = by_runs(DATABASES, RUNS, RECORDS, args.legacy)
    with meter.start(site, args) as storage:
        generated = generated_history(storage, shape)
    with meter.start(site, args) as storage:
        real = real_history(storage, shape)
    require(real == generated, f"only real: {sorted(real - generated)}; only generated: {sorted(generated - real)}")
    report.figure("counts and fields that equal the real history's", str(len(real)))

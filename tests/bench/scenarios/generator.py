"""Checks the generator of histories against a short real one. With --legacy, --bin must be release 0.3.0."""

import argparse

from . import large_generator, meter, report
from .cluster import Site, require
from .history.census import census
from .history.generate import CHECKS, SCHEDULE, generate, seed
from .history.repositories import INDEX, LOG
from .history.shape import Shape, by_runs
from .meter import Meter
from .schedule import Schedule, start_restore, wait_for_restore
from .stored import ROOTS

# Enough snapshots for the cluster to write an index.
DATABASES, RUNS, RECORDS = 8, 4, 2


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
    if args.site == "C":
        large_generator.run(site, args)
        return
    print(f"== generator: {DATABASES} databases, {RUNS} runs", flush=True)
    shape = by_runs(DATABASES, RUNS, RECORDS, args.legacy)
    with meter.start(site, args) as storage:
        generated = generated_history(storage, shape)
    with meter.start(site, args) as storage:
        real = real_history(storage, shape)
    require(real == generated, f"only real: {sorted(real - generated)}; only generated: {sorted(generated - real)}")
    report.figure("counts and fields that equal the real history's", str(len(real)))

"""Checks the generator of site C's history against a short real one."""

import argparse
import dataclasses
import json

from . import meter, report
from .cluster import Site, require
from .history.census import BATCHED, census
from .history.days import DATABASE, Days
from .history.decoding import Snapshot, message
from .history.generate import CHECKS, SCHEDULE, start_schedule
from .history.layers import METADATA_LANES
from .history.shape import Shape, by_runs
from .meter import Meter
from .rolling import RollingTable, check_rows, rows_at
from .s3.bucket import Bucket
from .schedule import Schedule
from .stored import ROOTS

# A backend writes one pack per run. One partition has enough tablets for layered parts, and to be carried over.
DAYS = Days(buckets=300, hourly_packs=1, seed_hour=7, kept=3, hours_per_day=2)
RUNS = DAYS.seed_hour + 1
# The number of metadata packs depends on the compressor, and that of records on timing.
COUNTED_ROUGHLY = (*BATCHED, "pack", "record")
EXPECTED_DIFFERENCES = (
    # A real day begins with records of its own.
    "record.earlier_items",
    # A real cluster writes no index for so few snapshots.
    "index batch",
    *(f"{name} has some of index batch" for name in ROOTS),
)


def contents(bucket: Bucket) -> set[str]:
    """What each snapshot lists, without ids. A file's job is given by its hour."""
    found = set()
    for name, root in ROOTS.items():
        infos = [json.loads(one.body) for one in bucket.below(f"{root}__ss_{SCHEDULE}_{DATABASE}_") if "/__info_" in one.key]
        infos.sort(key=lambda info: -info["schedule"]["sequence"])
        packs = [one.key.split("/")[-3:-1] for one in bucket.below(f"{root}packs/")]
        found.add(f"{name} has {sum(lane not in METADATA_LANES for _, lane in packs)} packs of data")
        hours: dict[bytes, tuple[str, int]] = {}
        for age, info in enumerate(infos):
            snapshot, totals = Snapshot(bucket, root, info), {key: value for key, value in info["totals"].items() if key != "bytes"}
            [table] = snapshot.meta()["tables"]
            places = {tablet: (one["name"], bucket) for one in table["partitions"] for bucket, tablet in enumerate(one["tablets"])}
            found.add(f"{name} at {age}: format {info['format']} with {len(info['manifests'])} parts")
            found.add(f"{name} at {age}: {totals}, and rows by partition {sorted(info['tally']['rows'])}")
            found.update(f"{name} at {age}: {one['name']} {one['range']} {one['visible_version']}" for one in table["partitions"])
            for tablet in snapshot.tablets():
                partition, _ = place = places[tablet[1][0]]
                for rowset in map(message, tablet[6]):
                    jobs = [hours.setdefault(message(file)[3][0][:8], (partition, rowset[1][0])) for file in rowset[4]]
                    found.add(f"{name} at {age}: {place} {tablet[4]} {tablet[5]} has {rowset[1]} {rowset[2]} {rowset[3]} of {jobs}")
    return found


def facts(bucket: Bucket) -> set[str]:
    return {fact for fact in census(bucket, COUNTED_ROUGHLY) if not fact.startswith(EXPECTED_DIFFERENCES)} | contents(bucket)


def real_history(storage: Meter, shape: Shape) -> set[str]:
    with storage.cluster() as cluster:
        for name in ROOTS:
            storage.attach(cluster, name)
        table = RollingTable(storage, cluster, dataclasses.replace(DAYS, seed_hour=0))
        start_schedule(storage, cluster, shape, interval_s=1)
        schedule = Schedule(storage, cluster)
        schedule.alter(shape.retention | {"verify_every": CHECKS["verify_every"]})
        for hour in range(1, DAYS.seed_hour + 1):
            if hour % DAYS.hours_per_day == 0:
                table.begin_day()
            table.load()
            cluster.wait_for_archive()
            schedule.run()
        check_rows(cluster, rows_at(DAYS, DAYS.seed_hour))
        return facts(storage.bucket)


def generated_history(storage: Meter, shape: Shape) -> set[str]:
    with storage.cluster() as cluster:
        for name in ROOTS:
            storage.attach(cluster, name)
        table = RollingTable(storage, cluster, DAYS)
        database = table.generate_past(shape)
        found = facts(storage.bucket)
        cluster.restart()
        for name in ROOTS:
            cluster.sql(f"VERIFY REPOSITORY {name}")
            cluster.wait_for_job(f"SHOW VERIFY ON {name}")
            ranges = cluster.sql(f"SHOW ARCHIVE ON {name}")
            require([row["State"] for row in ranges] == ["RESTORABLE"], f"not one timeline: {ranges}")
        schedule = Schedule(storage, cluster)
        report.figure("verifications passed", str(len(schedule.checks("FULL"))))
        table.load()
        cluster.wait_for_archive()
        schedule.run()
    # The second of these records begins a day, and drops the oldest.
    ages = (3, 2, 1)
    for name in ROOTS:
        with storage.cluster() as cluster:
            storage.attach(cluster, name)
            cluster.sql("SET time_zone = '+00:00'")
            cluster.restore(f"DATABASE {DATABASE} FROM {name}")
            check_rows(cluster, table.rows())
            for age in ages:
                cluster.sql(f"DROP DATABASE {DATABASE} FORCE")
                cluster.restore(f'DATABASE {DATABASE} FROM {name} AS OF "{database.time_after(age, 1)}"')
                check_rows(cluster, rows_at(DAYS, DAYS.seed_hour - age + 1))
        report.figure(f"times restored with the right rows from {name}", str(len(ages) + 1))
    return found


def run(site: Site, args: argparse.Namespace) -> None:
    print(f"== generator: site C with {DAYS.kept * DAYS.buckets} tablets, {RUNS} runs", flush=True)
    require(args.backends == 1, "the comparison needs one backend")
    shape = by_runs(1, RUNS, 1, is_legacy=False)
    with meter.start(site, args) as storage:
        generated = generated_history(storage, shape)
    with meter.start(site, args) as storage:
        real = real_history(storage, shape)
    require(real == generated, f"only real: {sorted(real - generated)[:20]}; only generated: {sorted(generated - real)[:20]}")
    report.figure("counts, fields and rowsets that equal the real history's", f"{len(real):,}")

"""Gives a new cluster a past.

The cluster takes one real run and stops. The earlier runs are generated from that one, with the same ids and on the same
timelines. They are then entered into the frontend's metadata, because no statement makes a schedule own copies.
"""

import gc
import json
import re
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

from ..cluster import Cluster
from ..fleet import INTERVAL_S, Fleet
from ..meter import Meter
from ..s3.bucket import Object
from ..stored import ROOT, ROOTS
from . import image
from .encoding import Json, to_json
from .repositories import Repositories
from .series import ID_OFFSET, Archived, Database, Series
from .shape import DAY_END_AGE, HOUR_MS, Shape

SCHEDULE = "hourly"
CHECKS = {"verify_every": "7 DAY", "drill_every": "1 DAY"}
# The info and the meta of each real snapshot, by database.
Seeds = dict[str, tuple[Object, Object]]
One = TypeVar("One", bound=Archived)


def properties(values: dict[str, str]) -> str:
    return ", ".join(f'"{key}" = "{value}"' for key, value in values.items())


def seed(storage: Meter, cluster: Cluster, shape: Shape, interval_s: int = INTERVAL_S) -> Fleet:
    """Creates the databases and takes the first run."""
    for name in ROOTS:
        storage.attach(cluster, name)
    fleet = Fleet(cluster, shape.databases)
    start_schedule(storage, cluster, shape, interval_s)
    return fleet


def start_schedule(storage: Meter, cluster: Cluster, shape: Shape, interval_s: int = INTERVAL_S) -> None:
    """Takes the first run. Later runs start by statement, so that none falls into another phase."""
    values = {"continuous": f"{interval_s} SECOND", "continuous_retention": shape.retention["continuous_retention"], "copy_to": "offsite"}
    cluster.sql(f"CREATE BACKUP SCHEDULE {SCHEDULE} FOR ALL DATABASES TO safe EVERY 1 DAY PROPERTIES ({properties(values)})")
    cluster.wait_for_archive()
    storage.settle(cluster)
    cluster.wait_for_archive()


def generate(storage: Meter, fleet: Fleet, shape: Shape) -> list[Database]:
    """Leaves the cluster stopped."""

    def describe(out: Repositories, seeds: Seeds) -> list[Database]:
        return [Database(out, *seeds[table.database], shape.records(number)) for number, table in enumerate(fleet.tables)]

    return generate_with(storage, fleet.cluster, shape, describe)


def generate_with(storage: Meter, cluster: Cluster, shape: Shape, describe: Callable[[Repositories, Seeds], list[One]]) -> list[One]:
    """Generates the past of the databases that `describe` returns. Leaves the cluster stopped."""
    cluster.kill_all()
    # The collector would scan millions of objects again and again, and stall the server later.
    gc.disable()
    out, seeds = Repositories(storage.bucket, shape), Seeds()
    for label in storage.bucket.folders(f"{ROOT}__ss_"):
        [info], [meta] = (storage.bucket.below(f"{ROOT}__ss_{label}/__{kind}_") for kind in ("info", "meta"))
        seeds[json.loads(info.body)["database"]] = info, meta
    databases = describe(out, seeds)
    everything: list[Series] = [Series(shape, *seeds[""]), *databases]
    everything.sort(key=lambda series: series.time_ms(0))
    for series in everything:
        series.write_snapshots(out)
    checksums = dict(database.write_archive(out) for database in databases)
    write_log(out, everything)
    out.store()
    image.edit_core(cluster, partial(enter_history, out, databases, checksums, everything[0].time_ms(0)))
    gc.freeze()
    gc.enable()
    return databases


def write_log(out: Repositories, everything: list[Series]) -> None:
    """One batch per run and repository, with an entry per snapshot."""
    common = {"outcome": "OK", "job": None, "schedule": SCHEDULE, "user": "", "detail": "Generated", "weakens": False}
    for age in range(out.shape.oldest, 0, -1):
        run: list[Json] = [
            {"at_ms": one.time_ms(age), "database": one.info["database"], "label": one.label(age), **common} for one in everything
        ]
        if age < out.shape.oldest and not out.shape.is_legacy:
            run[0]["follows_ms"] = everything[-1].time_ms(age + 1)
        for side, (name, kind) in enumerate(zip(ROOTS, ("BACKUP", "COPY"))):
            for number, entry in enumerate(run, ID_OFFSET - (2 * age - side) * len(run)):
                entry.update(id=number, kind=kind, repository=name)
            out.add_log_batch(name, everything[0].info["cluster_id"], run)


def time_zone(seed_ms: int) -> str:
    """The zone in which the seed began in the first minute of the hour that DAY_END_AGE requires."""
    minutes = (DAY_END_AGE - 1) * 60 - seed_ms // 60_000 % (24 * 60)
    minutes += 24 * 60 * (minutes < -12 * 60)
    return f"{'-' if minutes < 0 else '+'}{abs(minutes) // 60:02}:{abs(minutes) % 60:02}"


def enter_history(out: Repositories, databases: Sequence[Archived], checksums: dict[str, str], seed_ms: int, core: bytes) -> bytes:
    """The schedule owns all snapshots, and has verified and drilled an hour ago."""
    state = json.loads(re.sub(r"\b[0-9a-f]{64}\b", lambda found: checksums.get(found[0], found[0]), core.decode()))
    [(schedule_id, schedule)] = state["schedules"].items()
    copies, last_ms = state["resilience"]["schedule_copies"][schedule_id], int(time.time() * 1000) - HOUR_MS
    schedule["spec"]["properties"] |= out.shape.retention | CHECKS | {"time_zone": time_zone(seed_ms)}
    for name, owner, ledger in (("safe", schedule, state["ledgers"][schedule_id]), ("offsite", copies, copies["ledger"])):
        ledger["snapshots"] |= {one["snapshot"]["label"]: {"sequence": one["schedule"]["sequence"]} for one in out.snapshots[name]}
        owner["rotation"] = {"backups": 0, "position": 0, "turn_ms": last_ms}
    for at_ms, database in enumerate(databases, last_ms):
        key = str(database.info["database_id"])
        drill = {"passed_ms": at_ms, "scheduled_ms": at_ms, "failed_timestamp": "", "had_wrong_rows": False, "next": 0}
        state["resilience"].setdefault("drilled", {})[key] = dict.fromkeys(state["repositories"], drill)
        state["history"]["journals"][key]["archives"][schedule_id]["first_job"] = 1
    return to_json(state)

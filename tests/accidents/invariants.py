"""The invariants of the present; past.py has those of earlier times. A failure's message starts with the name of the one that was broken.

acknowledged rows   The tables hold exactly the rows that were acknowledged.
snapshots           A snapshot that was reported FINISHED, and was neither dropped nor allowed to expire, restores its rows.
                    If the test damaged it, it may be reported as damaged instead.
false OK            No job, listing or status says OK while that is false.
"""

import json

from client import require
from model import TABLES, difference
from world import World


def check_rows(world):
    for table in TABLES:
        wrong = difference(world.model.state.tables[table], world.rows("shop", table))
        require(not wrong, f"acknowledged rows: shop.{table} has {wrong}")


def check_listing(world):
    statuses = world.listing()
    for label, snapshot in world.model.snapshots.items():
        if snapshot.displaced:
            require(any(label in name for name in statuses), f"false OK: SHOW SNAPSHOT omits the displaced folder of {label}")
            continue
        require(label in statuses, f"snapshots: {label} is gone, although it was not dropped and may not expire")
        require(snapshot.exposed or not snapshot.damaged, f"snapshots: the cluster damaged {label}: {statuses[label]}")


def check_protection(world):
    row = next(row for row in world.sql.read('SHOW PROC "/protection"') if row["DbName"] == "shop")
    jobs = [job for job in world.sql.read("SHOW BACKUP FROM shop") if job["Activity"] != "YIELDED"]
    require(not jobs or jobs[-1]["Activity"] != "FAILED" or row["Cause"], f"false OK: a failed backup has no cause: {row}")
    if row["Status"] == "OK":
        snapshot = world.model.snapshots.get(row["Snapshot"])
        require(snapshot and not snapshot.damaged, f"false OK: the protection status relies on a lost snapshot: {row}")
        require(not world.model.state.paused, f"false OK: the protection status hides the paused schedule: {row}")


def check_cheaply(world):
    """The checks that need no job. They follow every step."""
    world.cluster.check_processes()
    check_rows(world)
    check_listing(world)
    check_protection(world)


def check_verification(world):
    """Verify the repository. Returns the labels of the damaged snapshots."""
    with world.examining_damage():
        labels = check_reported_damage(world)
    if labels:
        world.found_damage()
    return labels


def check_reported_damage(world: World) -> set[str]:
    job = world.verify()
    world.model.undetected_rot = False
    for file in world.rotten_files:
        file.verified = True
    damage = json.loads(job["Damage"] or "[]")
    require(not damage or job["Status"] != "[OK]", f"false OK: VERIFY found {damage}")
    for entry in damage:
        world.require_damage(f"snapshots: VERIFY reports {entry}", entry["object"])
    world.listing()
    labels = {label for entry in damage for label in entry["snapshots"] if label in world.model.snapshots}
    for label in labels:
        require(world.model.snapshots[label].damaged, f"false OK: SHOW SNAPSHOT hides the damage in {label}")
    return labels


def check_restored_rows(world, snapshot, database):
    for table in TABLES:
        wrong = difference(snapshot.tables[table], world.rows(database, table))
        require(not wrong, f"false OK: the restore of {snapshot.label} FINISHED, but {table} has {wrong}")


def check_restore(world, snapshot, repository="safe"):
    """Restore a snapshot into a new database. Returns whether that succeeded.

    The database is never dropped, so that its tablets are still on the backends after a metadata rollback.
    """
    database = world.new_name("restored")
    with world.examining_damage():
        error = world.restore(snapshot.label, database, repository)
        if not error:
            check_restored_rows(world, snapshot, database)
            return True
        require(snapshot.exposed, f"snapshots: {snapshot.label} does not restore: {error}")
        world.require_damage(f"snapshots: {snapshot.label} does not restore", error)
        damaged = check_verification(world)
    require(snapshot.label in damaged, f"false OK: VERIFY passes {snapshot.label}, which does not restore: {error}")
    world.counts["damaged"] += 1
    return False


def check_everything(world):
    """Verify the repository and restore every snapshot that is not reported as damaged. This ends every run."""
    damaged = check_verification(world)
    for label, snapshot in world.model.snapshots.items():
        if label not in damaged:
            require(check_restore(world, snapshot), f"false OK: VERIFY passed {label}, which does not restore")
    check_cheaply(world)

"""The invariants of the second repository and of restore drills.

copies   COPY brings every undamaged snapshot to `offsite`. What is listed there restores its rows, whatever happens to `safe`.
drills   A drill passes exactly if its snapshot restores. It counts the snapshot's rows and leaves no database.
"""

import invariants
from client import require
from model import Snapshot
from world import World


def listed_copies(world: World) -> set[str]:
    listed = {row["Snapshot"] for row in world.sql.read("SHOW SNAPSHOT ON offsite") if row["Status"] == "OK"}
    lost = set(world.model.copies) - listed
    require(not lost, f"copies: {sorted(lost)} are gone from the second repository, or damaged")
    return listed


def finish_copy(world: World, snapshots: list[Snapshot]) -> bool:
    """Wait for the COPY of these snapshots and record those that arrived. Returns whether it succeeded."""
    job = world.sql.job_end("SHOW COPY")
    world.log(f"copy {[snapshot.label for snapshot in snapshots]}: {job['Status']}")
    listed, failed = listed_copies(world), job["State"] != "FINISHED"
    require(not failed or world.impaired or any(one.exposed for one in snapshots), f"copies: a healthy COPY failed: {job}")
    if failed and not world.impaired:
        world.require_damage("copies: COPY failed", str(job))
    for snapshot in snapshots:
        if snapshot.label in listed:
            world.model.copies[snapshot.label] = Snapshot(snapshot.label, snapshot.tables)
        else:
            require(failed, f"false OK: COPY FINISHED without {snapshot.label}: {job}")
            require(snapshot.exposed or snapshot.displaced, f"copies: the intact {snapshot.label} was left out: {job}")
    world.counts["copies failed" if failed else "copies"] += 1
    return not failed


def copy_everything(world: World) -> None:
    with world.examining_damage():
        world.sql.query("COPY REPOSITORY safe TO offsite")
        succeeded = finish_copy(world, list(world.model.snapshots.values()))
    if not succeeded and not world.impaired:
        world.found_damage()


def check_copies(world: World) -> None:
    """Verify the second repository and restore a copy, if possible one whose original is gone or may be damaged."""
    model = world.model
    if listed_copies(world) & set(model.copies):
        job = world.verify("VERIFY REPOSITORY offsite")
        require(job["Status"] == "[OK]", f"copies: the second repository is damaged: {job['Damage']}")
        orphans = [label for label in model.copies if label not in model.snapshots or model.snapshots[label].exposed]
        invariants.check_restore(world, model.copies[world.random.choice(orphans or list(model.copies))], "offsite")


def drill_statement(snapshot: Snapshot, repository: str) -> str:
    return f'VERIFY SNAPSHOT {snapshot.label} ON {repository} PROPERTIES ("mode" = "restore")'


def has_hidden_database(world: World, job: dict) -> bool:
    error = world.sql.attempt(f"SHOW TABLES FROM `__drill_{job['JobId']}`")
    require(not error or "Unknown database" in error, f"cannot look for the drill's database: {error}")
    return not error


def finish_drill(world: World, snapshot: Snapshot) -> dict:
    job = world.sql.job_end("SHOW VERIFY")
    world.log(f"drill {snapshot.label}: {job['Status']}, {job['RowsCompared']} of {job['RowsRestored']} rows compared")
    require(not has_hidden_database(world, job), f"drills: job {job['JobId']} left its database")
    if job["Status"] == "[OK]":
        rows = sum(len(table) for table in snapshot.tables.values())
        require(int(job["RowsRestored"]) == rows, f"drills: {snapshot.label} has {rows} rows: {job}")
    else:
        require(snapshot.exposed, f"drills: false fault in {snapshot.label}: {job['Status']}")
        world.require_damage(f"drills: {snapshot.label} failed", str(job))
    world.counts["drills" if job["Status"] == "[OK]" else "drills failed"] += 1
    return job


def check_drill(world: World) -> None:
    """Drill a random snapshot. If it may be damaged, a restore must come to the same result."""
    with world.examining_damage():
        snapshot = world.random.choice(list(world.model.snapshots.values()) or [world.backup()])
        refusal = world.sql.attempt(drill_statement(snapshot, "safe"))
        require(not refusal or snapshot.exposed, f"drills: {snapshot.label} was refused: {refusal}")
        if refusal:
            world.require_damage(f"drills: {snapshot.label} was refused", refusal)
        status = refusal or finish_drill(world, snapshot)["Status"]
        if snapshot.exposed:
            restores = invariants.check_restore(world, snapshot)
            require(restores == (status == "[OK]"), f"drills: {snapshot.label} restores: {restores}; its drill said {status}")


def check_after_accident(world: World) -> None:
    """Sometimes neither job runs, so that damage can still stay unnoticed."""
    for check in (check_drill, copy_everything):
        if world.random.random() < 0.6:
            check(world)

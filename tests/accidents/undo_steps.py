"""Mistakes and their undoing, attached snapshots, and damage to the archive."""

import json

import ordinary_steps as ordinary
import past
from client import SqlError, now_ms, require
from invariants import check_rows
from model import TABLES, difference
from plan import step
from repository_accidents import LITTER, damage
from world import COLUMNS, RottenFile, World


def maybe_crash(world: World) -> None:
    if world.random.random() < 0.3:
        node = world.random.choice(world.cluster.nodes)
        with world.cluster.killed(node):
            world.log(f"kill -9 {node}")


def undo_delete(world: World, table: str) -> None:
    """Bring rows back from the time that SHOW HISTORY gives, and keep a later load."""
    tables = world.model.state.tables
    before, below = tables[table], world.random.choice(sorted(tables[table])) + 1
    world.delete(table, below)
    time = world.sql.read(f"SHOW HISTORY FROM shop.{table}")[0]["Before"]
    world.insert(table)
    world.log(f"insert the deleted rows as of {time}")
    statement = f"INSERT INTO shop.{table} ({COLUMNS}) {past.select(table, time)} WHERE k < {below}"
    world.write(table, statement, before | tables[table])


def recover_after(world: World, table: str, mistake: str, left: dict) -> None:
    before = world.model.state.tables[table]
    world.log(f"{mistake}, and RECOVER")
    world.write(table, mistake, left)
    maybe_crash(world)
    check_rows(world)
    sent_ms = now_ms()
    world.sql.query(f"RECOVER PARTITION {table} FROM shop.{table}")
    world.model.set_rows(table, before)
    world.mark(sent_ms)


def undo_truncate(world: World, table: str) -> None:
    recover_after(world, table, f"TRUNCATE TABLE shop.{table}", {})


def undo_overwrite(world: World, table: str) -> None:
    recover_after(world, table, f"INSERT OVERWRITE TABLE shop.{table} ({COLUMNS}) VALUES (0, 1, 2, 'x')", {0: (0, 1, 2, "x")})


@step(undo=True)
def undo_mistakes(world: World) -> None:
    """Undo a DELETE, a TRUNCATE and an INSERT OVERWRITE. Every state on the way stays readable."""
    table, first = world.random.choice(TABLES), len(world.model.moments)
    for undo in world.random.sample([undo_delete, undo_truncate, undo_overwrite], 3):
        world.insert(table)
        undo(world, table)
        check_rows(world)
    moments = world.model.moments[first:]
    for moment in moments:
        past.check_read(world, moment, table)
    if world.continuous:
        past.check_restore(world, world.random.choice(moments).at_ms)


@step(undo=True)
def attach_snapshot(world: World) -> None:
    """An attached snapshot has its rows, takes no writes and cannot be dropped."""
    snapshot, database = ordinary.some_snapshot(world), world.new_name("attached")
    world.log(f"attach {snapshot.label} as {database}")
    if error := world.sql.attempt(f"CREATE DATABASE {database} FROM SNAPSHOT {snapshot.label} ON safe"):
        require(snapshot.exposed, f"snapshots: {snapshot.label} cannot be attached: {error}")
        world.require_damage(f"snapshots: {snapshot.label} cannot be attached", error)
        return
    ordinary.load(world)
    maybe_crash(world)
    require(world.sql.attempt(f"DELETE FROM {database}.events WHERE k > 0"), "an attached snapshot took a DELETE")
    require(world.sql.attempt(f"DROP SNAPSHOT {snapshot.label} ON safe"), "snapshots: an attached snapshot was dropped")
    world.prune()
    # Only `read` repeats a failed query, which is futile after damage.
    query = world.sql.query if snapshot.exposed else world.sql.read
    for table in TABLES:
        try:
            rows = query(f"SELECT {COLUMNS} FROM {database}.{table}")
        except SqlError as refusal:
            world.require_damage(f"snapshots: the attached {snapshot.label} is unreadable", str(refusal))
            continue
        wrong = difference(snapshot.tables[table], [tuple(row.values()) for row in rows])
        require(not wrong, f"snapshots: {table} in the attached {snapshot.label} has {wrong}")
        world.counts["attached reads"] += 1
    world.sql.query(f"DROP DATABASE {database}")


@step(undo=True)
def archive_rot(world: World) -> None:
    """Restore beyond a paused archive. Damage its newest record or pack, restore and verify. Then put the file back."""
    world.start_archive()
    world.wait_for_archive()
    undamaged_ms = dict(world.model.archived_ms)
    world.pause_schedule()
    ordinary.load(world)
    past.check_restore(world, world.mark().at_ms)
    world.resume_schedule()
    files = world.folder.glob(world.random.choice(["archive/*/records/*", "archive/*/packs/*/*"]))
    file = max((file for file in files if file.name not in LITTER), key=lambda file: file.stat().st_ctime_ns)
    rotten = RottenFile(file, str(file.relative_to(world.folder)), file.read_bytes())

    def is_reported() -> bool:
        return any(rotten.name in entry["object"] for entry in json.loads(world.verify()["Damage"] or "[]"))

    world.rotten_files.append(rotten)
    with world.examining_damage():
        damage(world, file)
        world.model.archived_ms = undamaged_ms
        past.check_restore(world)
        require(is_reported(), f"false OK: VERIFY passes {rotten.name}")
        rotten.verified = True
        world.listing()
        past.check_end_before_damage(world)
    world.found_damage()
    # A new snapshot may have made the damaged segment expire.
    if file.exists():
        file.write_bytes(rotten.intact)
    world.rotten_files.remove(rotten)
    require(not is_reported(), f"VERIFY still reports {rotten.name}, which was put back")
    world.listing()
    past.check_restore(world)

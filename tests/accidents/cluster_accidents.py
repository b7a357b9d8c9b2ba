"""Accidents that happen to the cluster: DDL at a bad moment, and state that goes back in time."""

import invariants
import ordinary_steps as ordinary
from client import poll, require
from model import TABLES, after_rollback
from plan import STEPS, step
from world import BACKUPS

# Compaction may rightly leave the rowsets alone, so the step goes on after this time.
COMPACTION_WAIT_S = 3
WORK_AFTER_EXPORT = ("many_loads", "delete", "widen", "scheduled_backup", "restore", "restore_in_place")


def rowsets(world, table):
    return sum(int(row["VersionCount"]) for row in world.sql.read(f"SHOW TABLETS FROM shop.{table}"))


@step(weight=2, accident=True)
def ddl_during_backup(world):
    """Change tables while a backup is held, and let compaction rewrite the versions that it pinned."""
    state = world.random.choice(["PENDING", "SNAPSHOTING", "SNAPSHOTING", "UPLOADING"])
    # An incremental backup would mostly reuse its base instead of reading the rewritten files.
    kind = world.random.choice(["full", "full", "full", "incremental"])
    # Compaction needs eight rowsets. The first backup keeps these ten apart; the first load after the second lifts that boundary.
    for _ in range(2):
        for _ in range(5):
            world.insert("events")
        world.backup()
    with world.cluster.jobs_held(state):
        finish = world.begin_backup(kind)
        world.wait_for_backup_state(state)
        world.log(f"held in {state}")
        before = rowsets(world, "events")
        world.widen("events")
        world.insert("events")
        world.sql.query(f'ALTER TABLE shop.stock ADD COLUMN {world.new_name("added")} INT DEFAULT "7"')
        world.random.choice([ordinary.load, ordinary.delete, ordinary.widen])(world)
        compacted = poll(lambda: rowsets(world, "events") < before, COMPACTION_WAIT_S)
        world.log(f"compacted: {bool(compacted)}")
    invariants.check_restore(world, finish())


@step(weight=3, accident=True)
def metadata_rollback(world):
    """Export the metadata, go on working, lose the frontend and import the export."""
    cluster, model, export = world.cluster, world.model, world.cluster.root / world.new_name("export")
    running = world.random.choice([None, None, "UPLOADING", "UPLOAD_INFO"])
    if running:
        with cluster.jobs_held(running):
            finish = world.begin_backup()
            world.wait_for_backup_state(running)
            cluster.export_metadata(export)
        finish()
    else:
        cluster.export_metadata(export)
    world.log(f"exported the metadata; running backup: {running}")
    exported = model.fork()
    model.history = {table: [dict(exported.tables[table])] for table in TABLES}

    ordinary.load(world)
    for name in world.random.sample(WORK_AFTER_EXPORT, 2):
        STEPS[name].run(world)
    invariants.check_listing(world)

    restart_backends = world.random.random() < 0.5
    world.log(f"import the metadata; restart backends: {restart_backends}")
    cluster.import_metadata(export, restart_backends)
    exported.moments, exported.own = model.state.moments, model.state.own
    model.state = exported
    model.state.paused = True
    world.replaced_tables({table: after_rollback(model.history[table], world.rows("shop", table)) for table in TABLES})
    invariants.check_rows(world)
    ordinary.load(world)
    invariants.check_cheaply(world)
    require(world.schedule()["State"] == "PAUSED", "the import did not pause the schedule")
    if running:
        require(world.sql.job_end(BACKUPS)["State"] == "CANCELLED", "the import resumed a backup")
    if world.continuous:
        world.resume_schedule()
        require(model.bases(), "false OK: the archive continues after the import without a new snapshot")
    for _ in range(world.random.randint(0, model.keep_last)):
        world.run_schedule()


@step(weight=2, accident=True)
def copied_cluster(world):
    """Two copies of the cluster take turns with one repository. They give the same ids and versions to different rows."""
    cluster, model, other_data = world.cluster, world.model, world.cluster.root / world.new_name("copy")
    world.log("copy the cluster")
    if world.continuous:
        # The copy takes a snapshot when it finds the other's records. The model must know which rows it has by then.
        world.pause_schedule()
    cluster.copy_to(other_data)
    other_state = model.fork()
    ordinary.load(world)
    world.run_schedule()
    for _ in range(world.random.randint(1, 2)):
        world.log("switch to the other copy")
        cluster.swap_with(other_data)
        model.state, other_state = other_state, model.state
        for _ in range(model.keep_last):
            ordinary.load(world)
            world.run_schedule()
        invariants.check_cheaply(world)

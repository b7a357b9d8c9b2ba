"""Steps of normal operation, crashes included."""

import threading

import invariants
from client import require
from model import TABLES
from plan import step

BACKUP_STATES = ("PENDING", "SNAPSHOTING", "UPLOADING", "SAVE_META", "UPLOAD_INFO")


def some_snapshot(world):
    """A random snapshot. Takes one if there is none."""
    return world.random.choice(list(world.model.snapshots.values()) or [world.backup()])


@step(weight=2)
def load(world):
    for table in TABLES:
        world.insert(table)


@step()
def many_loads(world):
    """Enough rowsets for a compaction."""
    table = world.random.choice(TABLES)
    for _ in range(9):
        world.insert(table)


@step()
def delete(world):
    table = world.random.choice(TABLES)
    world.delete(table, below=world.random.choice([1, *world.model.state.tables[table]]) + 1)


@step()
def delete_everything(world):
    """Empty the database and let the schedule run. The last snapshot with rows must stay."""
    world.run_schedule()
    for table in TABLES:
        world.delete(table, below=1 << 30)
    for _ in range(world.model.keep_last):
        world.run_schedule()
    load(world)


@step()
def widen(world):
    world.widen(world.random.choice(TABLES))


@step(weight=2)
def backup(world):
    world.backup()


@step(weight=3)
def scheduled_backup(world):
    world.insert(world.random.choice(TABLES))
    world.run_schedule()


@step()
def hold(world):
    """Set or release a hold."""
    snapshot = some_snapshot(world)
    world.log(f"set hold of {snapshot.label} to {not snapshot.held}")
    error = world.sql.attempt(f'ALTER SNAPSHOT {snapshot.label} ON safe SET ("hold" = "{str(not snapshot.held).lower()}")')
    require(not error or snapshot.exposed, f"ALTER SNAPSHOT failed: {error}")
    if error:
        world.require_damage("ALTER SNAPSHOT failed", error)
    else:
        snapshot.held = not snapshot.held


@step()
def drop_snapshot(world):
    world.drop_snapshot(some_snapshot(world))


@step()
def prune(world):
    world.prune()


@step()
def verify(world):
    some_snapshot(world)
    invariants.check_verification(world)


@step()
def restore(world):
    invariants.check_restore(world, some_snapshot(world))


@step()
def restore_in_place(world):
    """Replace the live tables. This restore may reuse local files."""
    snapshot = some_snapshot(world)
    error = world.restore(snapshot.label, "shop", properties='"atomic_restore" = "true", "force_replace" = "true"')
    require(not error or snapshot.exposed, f"snapshots: {snapshot.label} does not restore: {error}")
    if error:
        world.require_damage(f"snapshots: {snapshot.label} does not restore", error)
        world.found_damage()
    else:
        invariants.check_restored_rows(world, snapshot, "shop")
        world.replaced_tables(snapshot.tables)


@step()
def kill_during_load(world):
    cluster = world.cluster
    node = world.random.choice(["fe", *cluster.backends])
    world.log(f"kill -9 {node}")

    def crash():
        cluster.kill(node)
        cluster.launch(node)

    # The delay only varies the moment; every outcome is valid.
    timer = threading.Timer(world.random.uniform(0, 0.05), crash)
    world.crashing = True
    timer.start()
    try:
        load(world)
    finally:
        timer.join()
    world.crashing = False
    cluster.wait_until_alive()


@step()
def kill_during_backup(world):
    state, node = world.random.choice(BACKUP_STATES), world.random.choice(world.cluster.nodes)
    with world.cluster.jobs_held(state):
        finish = world.begin_backup()
        world.wait_for_backup_state(state)
        with world.cluster.killed(node):
            world.log(f"kill -9 {node} in {state}")
    finish()

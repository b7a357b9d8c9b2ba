"""Copies and drills that meet a crash, and what an empty cluster can do with the two repositories."""

import contextlib
from collections.abc import Iterator

import invariants
import ordinary_steps as ordinary
import resilience
from client import require, wait_for
from model import Snapshot
from plan import step
from repository_accidents import damage
from world import World


def intact_snapshot(world: World) -> Snapshot:
    """A snapshot with rows and with packs of its own."""
    ordinary.load(world)
    return world.begin_backup("full")()


def copied_snapshot(world: World) -> Snapshot:
    snapshot = intact_snapshot(world)
    world.sql.query(f"COPY SNAPSHOT {snapshot.label} FROM safe TO offsite")
    resilience.finish_copy(world, [snapshot])
    return snapshot


def crash(world: World, state: str) -> None:
    node = world.random.choice(["fe", *world.cluster.nodes])
    with world.cluster.killed(node):
        world.log(f"kill -9 {node} in {state}")


@contextlib.contextmanager
def on_empty_cluster(world: World) -> Iterator[None]:
    def leases() -> set:
        return set(world.cluster.repos.glob("*/*/leases/*"))

    world.log("switch to an empty cluster")
    with world.cluster.replaced(world.cluster.root / world.new_name("empty")):
        before = leases()
        yield
        wait_for("the jobs to release their leases", lambda: leases() <= before)


@step(resilience=True)
def kill_during_copy(world: World) -> None:
    """Prune both sides and crash a process during a copy. Then drop the original."""
    snapshot, state = intact_snapshot(world), world.random.choice(["COPYING", "COPYING.begun"])
    with world.cluster.jobs_held(state):
        world.sql.query(f"COPY SNAPSHOT {snapshot.label} FROM safe TO offsite")
        progress = "BytesTotal" if state == "COPYING" else "BytesDone"
        wait_for(f"the copy to reach {state}", lambda: int(world.sql.query("SHOW COPY")[-1][progress]))
        world.prune()
        world.sql.query("PRUNE REPOSITORY offsite")
        crash(world, state)
    resilience.finish_copy(world, [snapshot])
    world.drop_snapshot(snapshot)
    invariants.check_restore(world, world.model.copies[snapshot.label], "offsite")


@step(resilience=True)
def kill_during_drill(world: World) -> None:
    """Change the tables and crash a process during a drill. It must still compare every row."""
    snapshot, state = copied_snapshot(world), world.random.choice(["DOWNLOADING", "COMPARING"])
    databases = world.sql.read("SHOW DATABASES")
    with world.cluster.jobs_held(state):
        world.sql.query(resilience.drill_statement(snapshot, world.random.choice(["safe", "offsite"])))
        wait_for("the drill's database", lambda: resilience.has_hidden_database(world, world.sql.query("SHOW VERIFY")[-1]))
        require(world.sql.read("SHOW DATABASES") == databases, "drills: SHOW DATABASES lists the drill's database")
        for change in (ordinary.load, ordinary.widen, ordinary.delete):
            change(world)
        crash(world, state)
        invariants.check_rows(world)
    job = resilience.finish_drill(world, snapshot)
    require(job["RowsCompared"] == job["RowsRestored"], f"drills: readable rows were not compared: {job}")


@step(resilience=True)
def repair_from_copy(world: World) -> None:
    """Damage or lose a pack. An empty cluster repairs it, so that no backend can supply the bytes."""
    snapshot = copied_snapshot(world)
    copied = (world.cluster.repos / "offsite").glob("*/packs/*/*/*")
    pack = world.folder.joinpath(*max(copied, key=lambda file: file.stat().st_ctime_ns).parts[-4:])
    intact = pack.read_bytes()
    with on_empty_cluster(world):
        world.random.choice([pack.unlink, lambda: damage(world, pack)])()
        world.attach("safe")
        world.attach("offsite")
        job = world.verify(f"REPAIR SNAPSHOT {snapshot.label} ON safe")
        require(job["Status"] == "[OK]", f"copies: REPAIR did not heal {snapshot.label} from its copy: {job}")
        require(pack.exists() and pack.read_bytes() == intact, f"false OK: REPAIR did not bring back {pack.name}")
    invariants.check_restore(world, snapshot)


@step(resilience=True)
def total_loss(world: World) -> None:
    """An empty cluster recovers the rows, a role and the schedule from either repository."""
    role, accounts = world.new_name("role"), world.new_name("accounts")
    repository = "offsite" if world.rotten_files else world.random.choice(["safe", "offsite"])
    world.sql.query(f"CREATE ROLE {role}")
    copied_snapshot(world)
    world.sql.query(f"BACKUP GLOBAL SNAPSHOT {accounts} TO safe")
    world.sql.query(f"COPY SNAPSHOT {accounts} FROM safe TO offsite")
    resilience.finish_copy(world, [])
    if repository == "safe" and world.continuous:
        ordinary.load(world)
        world.wait_for_archive()
    # The databases that earlier checks restored have no backup.
    others = [row["Database"] for row in world.sql.read("SHOW DATABASES") if row["Database"].startswith("restored")]
    unprotected = {database for database in others if world.sql.read(f"SHOW TABLES FROM {database}")}
    statement = f"RESTORE ALL DATABASES FROM {repository}"
    with on_empty_cluster(world):
        world.attach(repository)
        if unprotected:
            require(world.sql.attempt(statement), f"false OK: {statement} passed over {unprotected}")
            statement += ' PROPERTIES ("allow_partial" = "true")'
        world.log(statement)
        changes = world.sql.query(statement)
        failed = {row["Name"] for row in changes if row["Action"] == "FAIL"}
        require(failed == unprotected, f"exactly {unprotected} have no backup: {changes}")
        job = world.sql.job_end("SHOW RESTORE FROM shop")
        require(job["State"] == "FINISHED", f"snapshots: {statement} failed: {job['Status']}")
        invariants.check_rows(world)
        require(any(row["Name"] == role for row in world.sql.read("SHOW ROLES")), f"{role} was not restored: {changes}")
        require(world.schedule()["State"] == "PAUSED", "the restored schedule is not paused")

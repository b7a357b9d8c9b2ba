"""What an operator does to running jobs and to the cluster."""

import contextlib
import http.server
import json
import threading

import invariants
import ordinary_steps as ordinary
from client import require, wait_for
from plan import step
from world import BACKUPS


@step(operator=True)
def pause_backup(world):
    """Pause a backup, change the tables and crash a process. The snapshot must hold the rows from before the pause."""
    with world.cluster.jobs_held("SNAPSHOTING"):
        finish = world.begin_backup()
        world.sql.query("PAUSE BACKUP FROM shop")
    world.wait_for_backup_state("UPLOADING")
    ordinary.many_loads(world)
    world.widen("stock")
    world.prune()
    node = world.random.choice(world.cluster.nodes)
    with world.cluster.killed(node):
        world.log(f"kill -9 {node} during the pause")
    job = world.sql.read(BACKUPS)[-1]
    require((job["State"], job["Activity"]) == ("UPLOADING", "PAUSED"), f"the pause did not hold: {job}")
    world.sql.query(world.random.choice(["RESUME BACKUP FROM shop", "PAUSE BACKUP FROM shop FOR 1 SECOND"]))
    invariants.check_restore(world, finish())


@step(operator=True)
def pause_restore(world):
    """Pause a restore and crash a process. Its snapshot cannot be dropped meanwhile."""
    snapshot, database = world.backup(), world.new_name("restored")
    if snapshot.exposed:
        return
    show = f"SHOW RESTORE FROM {database}"
    with world.cluster.jobs_held("SNAPSHOTING"):
        world.sql.query(f"RESTORE SNAPSHOT {database}.{snapshot.label} FROM safe")
        world.sql.query(f"PAUSE RESTORE FROM {database}")
    wait_for("the restore to reach its transfer", lambda: world.sql.query(show)[-1]["State"] == "DOWNLOADING")
    node = world.random.choice(world.cluster.nodes)
    with world.cluster.killed(node):
        world.log(f"kill -9 {node} during the pause")
    require(world.sql.attempt(f"DROP SNAPSHOT {snapshot.label} ON safe"), "snapshots: a paused restore lost its snapshot")
    world.sql.query(f"RESUME RESTORE FROM {database}")
    job = world.sql.job_end(show)
    require(job["State"] == "FINISHED", f"snapshots: {snapshot.label} does not restore after a pause: {job['Status']}")
    invariants.check_restored_rows(world, snapshot, database)


@step(operator=True)
def restore_meets_scheduled_backup(world):
    """The scheduled backup gives way, and is repeated with the restored rows."""
    snapshot = world.backup()
    if snapshot.exposed:
        return
    ordinary.load(world)
    with world.cluster.jobs_held("SNAPSHOTING"):
        finish = world.begin_scheduled_backup()
        world.wait_for_backup_state("SNAPSHOTING")
        replace = '"atomic_restore" = "true", "force_replace" = "true"'
        world.sql.query(f"RESTORE SNAPSHOT shop.{snapshot.label} FROM safe PROPERTIES ({replace})")
        require(world.sql.read(BACKUPS)[-1]["Activity"] == "YIELDED", "the scheduled backup did not give way")
    job = world.sql.job_end("SHOW RESTORE FROM shop")
    require(job["State"] == "FINISHED", f"snapshots: {snapshot.label} does not restore: {job['Status']}")
    world.replaced_tables(snapshot.tables)
    finish()


@step(operator=True)
def new_backend(world):
    """Balancing moves replicas to a new backend, during loads and a backup."""
    world.log(f"add {world.cluster.add_backend()}")
    ordinary.load(world)
    world.backup()
    wait_for("the new backend to get a replica", lambda: world.sql.query("SHOW BACKENDS")[-1]["TabletNum"] != "0")
    invariants.check_restore(world, world.backup())


@contextlib.contextmanager
def receiver():
    """A webhook receiver on loopback. Yields its URL, the accepted messages, and an event that makes it accept them."""
    messages, accepting = [], threading.Event()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            accepts = accepting.is_set()
            if accepts:
                messages.append(message)
            self.send_response(204 if accepts else 503)
            self.end_headers()

        def log_message(self, *_):
            """Keep the test's output clean."""

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/hook", messages, accepting
        finally:
            server.shutdown()


@step(operator=True)
def notification(world):
    """An event that the receiver refuses is delivered after the frontend has crashed."""
    with receiver() as (url, messages, accepting):
        world.sql.query(f'CREATE NOTIFICATION ops URL "{url}" PROPERTIES ("events" = "finished")')
        snapshot = world.backup()
        with world.cluster.killed("fe"):
            accepting.set()
        wait_for(f"the notification of {snapshot.label}", lambda: any(snapshot.label in one["text"] for one in messages))
        world.sql.query("TEST NOTIFICATION ops")
        require(len(world.sql.query("SHOW NOTIFICATIONS")) == 1, "the notification is gone")
        world.sql.query("DROP NOTIFICATION ops")

"""The pages on starting a cluster and changing its nodes."""

import re
from types import SimpleNamespace

from client import Client, require, wait_for
from launcher import HOST

from .stage import follows, has, same


@follows("README.md", "docs/local-cluster.md", "docs/tour.md")
def local_cluster(stage):
    folder, first_port = stage.root / "local", next(stage.ports())
    stage.callback(lambda: stage.start(f"[ ! -d {folder} ] || cofferctl cluster down --dir {folder}").finish(code=None))
    up = f"--port-base {first_port} --timeout 170"
    values = {"/tmp/c": folder, "--brokers 1": f"--brokers 1 {up}", "cluster start": "cluster start --timeout 170"}
    stage.read("docs/local-cluster.md", values=values).run("cluster up")
    require(not folder.exists(), f"--purge left {folder}")

    # What the quickstart runs, with fewer rows.
    stage.start(f"cofferctl cluster up --dir {folder} --backends 1 {up}; cofferctl tour --dir {folder} --scale 0.001 --buckets 1").finish()
    sql = Client(first_port)
    stage.callback(sql.close)
    orders = sql.query("SELECT count(*) FROM tour.orders")
    has(stage.read("README.md", SimpleNamespace(sql=sql)).run("BACKUP SNAPSHOT"), "monday")
    same(sql.query("SELECT count(*) FROM tour.orders"), orders)
    stage.read("docs/tour.md", values={"~/.local/share/coffer-quickstart": folder}).run("cluster down")
    require(not folder.exists(), f"--purge left {folder}")


def finds_no_problem(doctor):
    """The machine that runs the test may have a nearly full disk."""
    return re.search(r"^ok ", doctor, re.MULTILINE) and not re.search(r"^PROBLEM +(?! |disks)", doctor, re.MULTILINE)


@follows("deploy/README.md", "docs/sql/alter-system-transfer-leader.md")
def deployment(stage):
    """The test starts the processes that systemd would."""
    cluster = stage.cluster(backends=0)
    page = stage.read("deploy/README.md", cluster, {"fe1:9030": cluster.mysql, "=...": "="})
    page.run("SET PASSWORD")
    has(Client(cluster.sql.port).attempt("SELECT 1"), "Access denied")
    # The test's client has no password.
    cluster.run("SET PASSWORD FOR 'root' = PASSWORD('')")

    for number in (2, 3):
        key = cluster.root / "metadata.key"
        options = {"mysql_listen": f"{HOST}:{cluster.port()}", "helper": cluster.addresses["fe"], "metadata_key_file": key}
        page.values[f"fe{number}:9010"] = cluster.configure(f"fe-{number}", **options)
    page.run("ADD FOLLOWER", "3. Frontends")
    cluster.launch("fe-2")
    cluster.launch("fe-3")
    wait_for("three voters", lambda: [(row["Alive"], row["Votes"]) for row in cluster.run("SHOW FRONTENDS")] == [("true", "Yes")] * 3)

    nodes = {f"be{number}:9050": f"be-{number}" for number in range(1, 6)} | {f"br{number}:8000": f"broker-{number}" for number in (1, 2)}
    for placeholder, node in nodes.items():
        page.values[placeholder] = cluster.configure(node)
        cluster.launch(node)
    page.run("ADD BACKEND")
    cluster.wait_until_alive()
    same((len(cluster.run("SHOW BACKENDS")), len(cluster.run("SHOW BROKER"))), (5, 2))
    page.repeat("cofferctl doctor", finds_no_problem, code=None)

    page.run("DECOMMISSION")
    wait_for("be5 to leave", lambda: len(cluster.run("SHOW BACKENDS")) == 4)
    page.run("cofferctl metadata export")
    require((stage.folder("home") / "metadata.image").stat().st_size, "the export is empty")

    transfer = stage.read("docs/sql/alter-system-transfer-leader.md", cluster, {"10.0.0.2:9010": cluster.addresses["fe-3"]})
    transfer.repeat("TRANSFER", lambda _: cluster.run("SHOW FRONTENDS")[2]["IsMaster"] == "true")
    page.run("DROP FOLLOWER")
    same(len(cluster.run("SHOW FRONTENDS")), 3)

"""The pages on schedules, copies, monitoring and the tools for repositories."""

import http.server
import signal
import threading
from datetime import UTC, datetime, timedelta

from client import now_ms, require, time_text, wait_for

from .stage import follows, has, same, says_yes


@follows(
    "docs/concepts.md", "docs/health.md", "docs/status.md", "docs/recovery.md", "docs/retention.md", "docs/sizing.md",
    "docs/backup-log.md", "docs/scripts.md",
)
def recommended_schedule(stage):
    cluster = stage.shop("safe", "offsite")
    cluster.run("CREATE TABLE shop.stock (id INT) DISTRIBUTED BY HASH(id) BUCKETS 1")
    today = datetime.now(UTC).date()
    values = {"fe1:9030": cluster.mysql, "fe-1:9030": cluster.mysql}
    values |= {"2026-04-01": today - timedelta(days=1), "2026-06-30": today + timedelta(days=1)}

    def read(name):
        return stage.read(f"docs/{name}.md", cluster, values)

    concepts = read("concepts")
    concepts.section("The recommended schedule")
    cluster.run_schedule()
    protection = "SELECT drill_status, copy_status FROM information_schema.protection"
    wait_for("the drill and the copy", lambda: cluster.run(protection) == [{"drill_status": "OK", "copy_status": "OK"}])
    cluster.until_idle()

    status, recovery = read("status"), read("recovery")
    status.repeat("cofferctl status", says_yes)
    has(status.run("SELECT"), "end_time")
    recovery.repeat("cofferctl status", says_yes)
    recovery.repeat("SELECT", lambda rows: rows[0]["loss_seconds"] == 0 and rows[0]["recovery_seconds"])
    read("health").repeat("SELECT", lambda rows: rows == [{"db_name": "shop", "verdict": "SAFE", "status": "OK", "cause": None}])
    has(read("backup-log").run("cofferctl report"), "shop")

    retention(cluster, read("retention"))
    sizing(cluster, read("sizing"))
    concepts.section("What it transfers")
    has(cluster.run("SHOW CREATE BACKUP SCHEDULE hourly"), "2%")
    # Further drills would compete with the jobs below.
    cluster.run('ALTER BACKUP SCHEDULE hourly SET ("drill_every" = "", "drill_space_limit" = "", "verify_every" = "")')
    cluster.until_idle()
    scripts(cluster, read("scripts"))


def retention(cluster, page):
    has(page.run("keep_last"), "KEEP")
    cluster.back_up("old")
    cluster.sql.read("DROP SNAPSHOT old ON safe WITHOUT PRUNE")
    page.run("/repositories/safe")
    [schedule] = page.run("SHOW BACKUP SCHEDULES")
    same((schedule["State"], schedule["LastError"], int(schedule["Unowned"])), ("ACTIVE", "NULL", 0))
    same({row["Action"] for row in page.run("EXPLAIN BACKUP SCHEDULE")}, {"KEEP"})
    same({row["Schedule"] for row in page.run("SHOW SNAPSHOT") if row["Status"] == "OK"}, {"hourly"})
    page.run("EXPLAIN PRUNE")
    page.repeat("PRUNE", lambda _: not list(cluster.stage.folder("safe").glob("*/__ss_old/*")))


def sizing(cluster, page):
    has(page.run("EXPLAIN BACKUP SNAPSHOT")[-1], "TOTAL")
    same({row["Kind"] for row in page.run("TRAFFIC")}, {"TRAFFIC"})
    _, [job], _ = page.section("Measure your own rate")
    require(job["State"] == "FINISHED" and int(job["ReusedBytes"]) == 0 < int(job["DownloadedBytes"]), job)


def scripts(cluster, page):
    cluster.run("CREATE USER ops IDENTIFIED BY '...'", "GRANT ADMIN_PRIV ON *.* TO ops")
    page.section("Wait on the command line")
    same((cluster.ids("shop_copy.sales"), cluster.ids("shop_copy.old_stock")), ([1, 2, 3], []))
    page.values["-10 MINUTE"] = time_text(now_ms())
    page.section("Wait in SQL")
    same(cluster.ids("shop_before.sales"), [1, 2, 3])


@follows("docs/second-copy.md")
def second_copy(stage):
    cluster = stage.shop("safe", "offsite", "elsewhere")
    cluster.schedule('"keep_last" = "24"')
    page = stage.read("docs/second-copy.md", cluster)

    def labels(repository):
        return {row["Snapshot"] for row in cluster.run(f"SHOW SNAPSHOT ON {repository}")}

    def until_copied():
        newest = cluster.run("SHOW BACKUP FROM shop")[-1]["SnapshotName"]
        wait_for("the scheduled copy", lambda: newest in labels("offsite"))
        cluster.until_idle()
        return newest

    page.section("Copy now")
    cluster.finished("SHOW COPY ON offsite")
    same(labels("offsite"), labels("safe"))
    page.section("Copy on a schedule")
    cluster.run_schedule()
    until_copied()

    old = labels("safe")
    steps = ["COPY", "ALTER", "RUN", "COPY", "ADOPT", "VERIFY", "DROP", "SHOW"]
    for step in steps:
        cluster.until_idle()
        result = page.run(step, "Move to another provider")
    same([(row["Repository"], row["LastError"]) for row in result], [("elsewhere", "NULL")])
    require(old < labels("elsewhere"), f"{old} are not all in {labels('elsewhere')}")

    copied = until_copied()
    stage.folder("elsewhere").rename(stage.root / "lost")
    page.section("Switch to the second copy")
    require(until_copied() != copied, "no new backup in offsite")


@follows(
    "docs/notifications.md", "docs/sql/create-notification.md", "docs/sql/test-notification.md",
    "docs/sql/alter-job.md", "docs/sql/cancel-load.md", "docs/sql/select.md", "docs/sql/admin-export-metadata.md",
    "docs/balancing.md", "docs/network.md",
)
def daily_work(stage):
    cluster = stage.shop("safe", brokers=1)
    [sums] = stage.read("docs/sql/select.md", cluster).run("bit_xor")
    same(next(iter(sums.values())), 3)
    stage.read("docs/network.md", cluster).repeat("/links", lambda failing: not failing)
    stage.read("docs/balancing.md", cluster).run("/cluster_balance")
    same(cluster.run('ADMIN SHOW FRONTEND CONFIG LIKE "disable_balance"')[0]["Value"], "true")
    require(stage.read("docs/sql/admin-export-metadata.md", cluster).run("EXPORT"), "the export is not recorded")

    with cluster.jobs_held("UPLOADING"):
        cluster.run("BACKUP SNAPSHOT shop.nightly TO safe")
        stage.read("docs/sql/alter-job.md", cluster, {"10452": cluster.run("SHOW BACKUP FROM shop")[-1]["JobId"]}).run("ALTER JOB")
    cluster.finished("SHOW BACKUP FROM shop")
    same(int(cluster.run("SHOW BACKUP FROM shop")[-1]["Timeout"]), 604800)

    notifications(stage, cluster)
    cancel_load(stage, cluster)


def notifications(stage, cluster):
    messages = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            messages.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    server = stage.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stage.callback(server.shutdown)
    values = dict.fromkeys(["https://hooks.slack.com", "https://hooks.example.com"], f"http://127.0.0.1:{server.server_port}")

    *_, listed = stage.read("docs/notifications.md", cluster, values).section("Set up")
    require(messages and len(listed) == 1 and "FAILING" not in listed[0].values(), (messages, listed))
    cluster.run("DROP NOTIFICATION ops")
    messages.clear()
    stage.read("docs/sql/create-notification.md", cluster, values).run("CREATE")
    stage.read("docs/sql/test-notification.md", cluster).run("TEST")
    require(messages, "no test message arrived")


def cancel_load(stage, cluster):
    """The load cannot end, because its broker is frozen."""
    (stage.folder("files") / "march.csv").write_text("2026-02-20\t9\tOslo\t1\n")
    cluster.processes["broker-1"].send_signal(signal.SIGSTOP)
    files = f'DATA INFILE ("{stage.location("files")}/march.csv") INTO TABLE sales'
    cluster.run(f"LOAD LABEL shop.sales_of_march ({files}) WITH BROKER local_broker")
    stage.read("docs/sql/cancel-load.md", cluster).run("CANCEL LOAD")
    same(cluster.sql.job_end('SHOW LOAD FROM shop WHERE LABEL = "sales_of_march"')["State"], "CANCELLED")

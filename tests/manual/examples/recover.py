"""The pages on mistakes, damage and disasters."""

import shutil

from blake3 import blake3
from client import require, wait_for

from .stage import WAIT, follows, has, same

CONTINUOUS = '"continuous" = "1 SECOND"'
COPIED = '"copy_to" = "offsite"'


def until_restorable(cluster, time):
    """Waits until a range of `safe` includes the time."""
    query = f"""SELECT 1 FROM information_schema.recovery_points WHERE repository = 'safe' AND db_name = 'shop'
        AND kind = 'RANGE' AND state = 'RESTORABLE' AND end_time >= '{time.removesuffix(" UTC")}'"""
    wait_for(f"the archive to reach {time}", lambda: cluster.run(query))


@follows("docs/undo.md", "docs/wrong-results.md")
def undo(stage):
    cluster = stage.shop("safe")
    cluster.back_up("monday")
    page = stage.read("docs/undo.md", cluster)
    before = "2027-01-08 06:28:25.198 UTC"

    cluster.run("DROP TABLE shop.sales")
    page.section("Undo a DROP")
    same(cluster.ids(), [1, 2, 3])

    cluster.run("TRUNCATE TABLE shop.sales PARTITION (january)", "TRUNCATE TABLE shop.customers")
    [entry] = page.run("SHOW CATALOG RECYCLE BIN")
    page.values["10007"] = entry["PartitionId"]
    page.section("Undo a TRUNCATE, overwrite or restore")
    same((cluster.ids(), cluster.ids("shop.customers")), ([1, 2, 3], [1, 4711]))

    cluster.run("DELETE FROM shop.sales WHERE id < 3")
    [deletion] = page.run("SHOW HISTORY")
    same(deletion["Condition"], "`id` < 3")
    page.values[before] = deletion["Before"]
    deleted, _ = page.section("Undo a DELETE")
    same((sorted(row["id"] for row in deleted), cluster.ids()), ([1, 2], [1, 2, 3]))

    cluster.add_sale(99)
    page.values[before] = cluster.run("SHOW HISTORY FROM shop.sales")[0]["Before"]
    page.section("Undo a load")
    same(cluster.ids(), [1, 2, 3])

    with_a_sequence_column(cluster, page, before)
    page.section("History retention")
    has(cluster.run("SHOW CREATE TABLE shop.sales"), "6 HOUR")

    cluster.run("DELETE FROM shop.sales WHERE id < 3")
    page.section("Read a snapshot in place")
    same(cluster.ids(), [1, 2, 3])

    wrong_results(stage, cluster)

    cluster.schedule(CONTINUOUS)
    cluster.add_sale(4)
    cluster.run("DELETE FROM shop.sales WHERE id < 3")
    mistake = page.values["2027-01-08 06:28:28.178 UTC"] = cluster.before("DELETE")
    until_restorable(cluster, mistake)
    page.section("Restore to the moment before")
    same((cluster.ids(), cluster.ids("shop.sales_before")), ([1, 2, 3, 4], [3, 4]))


def with_a_sequence_column(cluster, page, before):
    cluster.run(
        "ALTER TABLE shop.sales RENAME plain",
        """CREATE TABLE shop.sales (id BIGINT NOT NULL, version INT) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 1
        PROPERTIES ("function_column.sequence_col" = "version")""",
        "INSERT INTO shop.sales VALUES (1, 5), (2, 5)",
    )
    cluster.stream_load("1,9,1\n2,9,1", "hidden_columns:__DORIS_DELETE_SIGN__")
    same(cluster.ids(), [])
    page.values[before] = cluster.run("SHOW HISTORY FROM shop.sales")[0]["Before"]
    page.section("Tables with a sequence column")
    same(cluster.column("SELECT version FROM shop.sales"), [5, 5])
    cluster.run("DROP TABLE shop.sales FORCE", "ALTER TABLE shop.plain RENAME sales")


def wrong_results(stage, cluster):
    """The second DELETE stands for the row that an older release removed wrongly."""
    cluster.run(
        "CREATE TABLE shop.items (id INT NOT NULL, price DECIMAL(10, 2)) UNIQUE KEY(id) DISTRIBUTED BY HASH(id) BUCKETS 1",
        "INSERT INTO shop.items VALUES (1, 2), (2, 2.5), (3, 3.5)",
        "DELETE FROM shop.items WHERE price % 1 = 0",
    )
    page = stage.read("docs/wrong-results.md", cluster, {"2026-11-22 14:07:31.249 UTC": cluster.before("DELETE", "shop.items")})
    cluster.run("DELETE FROM shop.items WHERE id = 2")
    log = cluster.data / "fe/audit/audit.log"
    wait_for("the audit log", lambda: "WHERE id = 2" in log.read_text())
    (stage.folder("home") / "audit.log").write_text(log.read_text().rpartition("\n")[0])
    has(page.run("jq"), "remainder,zero,delete\tDELETE FROM shop.items WHERE price % 1 = 0")
    page.section("Get the rows back")
    same(cluster.ids("shop.items"), [2, 3])
    cluster.run("DROP TABLE shop.items FORCE")


@follows("docs/erasure.md")
def erasure(stage):
    cluster = stage.shop("safe", be={"replaced_keep_s": 0})
    cluster.run('ALTER TABLE shop.customers SET ("history_retention" = "0")')
    cluster.back_up("nightly")
    old_packs = set(data_packs(stage))
    page = stage.read("docs/erasure.md", cluster)
    page.run("DELETE")
    page.repeat("ADMIN COMPACT", lambda _: int(cluster.run("SHOW DELETED ROWS FROM shop.customers")[0]["DeletedRows"]) == 0)
    page.run("SHOW DELETED ROWS")
    page.run("BACKUP")
    page.run("VERIFY")
    wait_for("the jobs to release their leases", lambda: not list(stage.folder("safe").glob("*/leases/*")))
    page.run("CANCEL")
    page.run("DROP SNAPSHOT")
    page.repeat("PRUNE", lambda _: not old_packs & set(data_packs(stage)))
    same([row["Snapshot"] for row in cluster.run("SHOW SNAPSHOT ON safe")], ["after_erasure"])
    cluster.run(f"RESTORE DATABASE shop AS restored FROM safe {WAIT}")
    same(cluster.ids("restored.customers"), [1])


def data_packs(stage):
    packs = (path for path in stage.folder("safe").glob("*/packs/*/*/*") if path.parent.name not in ("fe", "ff"))
    return [path for path in packs if path.is_file()]


def damage(packs):
    require(packs, "no pack to damage")
    for pack in packs:
        data = bytearray(pack.read_bytes())
        data[20] ^= 1
        pack.write_bytes(data)


def forge(snapshot, kind, old, new):
    """Changes a text in an object of the snapshot, and renames it to its new hash. Returns both hashes."""
    [path] = snapshot.glob(f"{kind}*")
    before = path.read_bytes()
    after = before.replace(old.encode(), new.encode())
    require(before != after, f"{path} lacks {old}")
    path.unlink()
    path.with_suffix(f".{blake3(after).hexdigest()}").write_bytes(after)
    return blake3(before).hexdigest(), blake3(after).hexdigest()


@follows("docs/errors.md", "docs/verification.md#Handle a damaged backup")
def damaged_backup(stage):
    cluster = stage.shop("safe", "offsite", be={"compaction_workers": 0})
    cluster.back_up("nightly")
    packs = data_packs(stage)
    cluster.run(f"COPY REPOSITORY safe TO offsite {WAIT}")
    cluster.schedule()

    damage(packs)
    restore = 'RESTORE SNAPSHOT shop_copy.nightly FROM safe PROPERTIES ("force_download" = "true", "wait" = "true")'
    has(cluster.sql.attempt(restore), "damaged")
    page = stage.read("docs/errors.md", cluster)
    same([(row["db_name"], row["activity"]) for row in page.run("backup_jobs")], [("shop_copy", "FAILED")])
    has(page.run("SHOW RESTORE")[-1]["Status"], "[CORRUPT")
    cluster.run(f"REPAIR SNAPSHOT nightly ON safe {WAIT}")
    page.run("RESTORE SNAPSHOT")
    same(cluster.ids("shop_copy.sales"), [1, 2, 3])
    cluster.sql.read("DROP DATABASE shop_copy FORCE")

    damage(packs)
    has(cluster.sql.attempt(f"VERIFY REPOSITORY safe {WAIT}"), "damaged")
    page, heading = stage.read("docs/verification.md", cluster), "Handle a damaged backup"
    has(page.run("SHOW VERIFY", heading)[0]["Damage"], '"nightly"')
    has(page.run("REPAIR", heading)[0]["Message"], "no damage is left")
    [meta] = stage.folder("safe").glob("*/__ss_nightly/__meta_*")
    damage([meta])
    has(cluster.sql.attempt(f"VERIFY SNAPSHOT nightly ON safe {WAIT}"), "damaged")
    page.run("COPY SNAPSHOT", heading)
    cluster.run(f"VERIFY SNAPSHOT nightly ON safe {WAIT}")
    page.run("RUN BACKUP", heading)
    cluster.until_idle()
    page.section(heading)
    cluster.until_safe()


@follows("docs/verification.md#If a drill finds wrong rows")
def wrong_rows(stage):
    cluster = stage.shop("safe", "offsite", be={"compaction_workers": 0})
    cluster.run("ALTER TABLE shop.customers ADD COLUMN points INT DEFAULT '707'")
    cluster.schedule(COPIED)
    cluster.back_up("sunday")
    cluster.back_up("monday")
    [monday] = stage.folder("safe").glob("*/__ss_monday")
    forge(monday, "__info_", *forge(monday, "__meta_", '"707"', '"708"'))
    drill = 'VERIFY SNAPSHOT {} ON safe PROPERTIES ("mode" = "restore", "wait" = "true")'
    has(cluster.sql.attempt(drill.format("monday")), "damaged")

    page, heading = stage.read("docs/verification.md", cluster), "If a drill finds wrong rows"
    has(page.run("SHOW VERIFY", heading)[0]["Status"], "shop.customers.customers: its 2 restored rows have other values")
    for step in ["VERIFY SNAPSHOT sunday", "BACKUP SNAPSHOT", "VERIFY SNAPSHOT after_drill", "COPY SNAPSHOT", "RUN BACKUP"]:
        page.run(step, heading)
    cluster.until_idle()
    cluster.run(drill.format(cluster.run("SHOW BACKUP FROM shop")[-1]["SnapshotName"]))
    page.run("DROP SNAPSHOT", heading)
    page.run("VERIFY REPOSITORY", heading)
    page.repeat("SELECT verdict", lambda rows: rows == [{"verdict": "SAFE", "drill_status": "OK"}], heading)


@follows("docs/disaster-recovery.md", "docs/sql/restore-all-databases.md")
def disasters(stage):
    lost = stage.shop("safe", "offsite")
    lost.run("CREATE USER app")
    lost.schedule(f"{CONTINUOUS}, {COPIED}")
    lost.add_sale(4)
    lost.run("DELETE FROM shop.sales WHERE id < 3")
    attack = lost.before("DELETE")
    until_restorable(lost, attack)
    lost.run_schedule()
    wait_for("the copy", lambda: lost.column("SELECT copy_lag FROM information_schema.protection") == [0])
    lost.kill_all()

    cluster = stage.cluster()
    (stage.folder("home") / "s3.properties").touch()
    values = {"s3://bucket/prefix": stage.location("safe"), "2027-01-08 06:34:36 UTC": attack, "2026-11-22 16:30:00": attack}
    page = stage.read("docs/disaster-recovery.md", cluster, values)
    has(page.run("repository verify"), "no damage found")
    has(page.run("repository points"), "range")
    cluster.attach("safe", read_only=True)
    page.section("Recover from an attack")
    same(cluster.ids(), [1, 2, 3, 4])

    cluster.sql.read("DROP DATABASE shop FORCE")
    stage.read("docs/sql/restore-all-databases.md", cluster, values).run("AS OF")
    cluster.finished("SHOW RESTORE FROM shop")
    same(cluster.ids(), [1, 2, 3, 4])
    cluster.kill_all()

    shutil.rmtree(stage.folder("safe"))
    cluster = stage.cluster()
    cluster.attach("offsite")
    page = stage.read("docs/disaster-recovery.md", cluster, {"FROM safe": "FROM offsite"})
    has(page.run("EXPLAIN RESTORE ALL"), "'app'@'%'")
    same(page.run("RESTORE ALL")[-1]["Detail"], "1 database(s) restored")
    same(cluster.ids(), [3, 4])
    page.section("Recover from the second copy")
    page.run("RESUME")
    cluster.until_idle()
    page.run("RUN BACKUP", "Recover")
    cluster.attach("fresh")
    cluster.until_idle()
    page.section("Make a new second copy")
    cluster.until_safe()


@follows("docs/metadata-recovery.md", "docs/sql/recover-set-aside-rows.md")
def lost_metadata_and_a_lost_disk(stage):
    cluster = stage.shop("safe", be={"compaction_workers": 0})
    cluster.export_metadata(stage.root / "export")
    cluster.add_sale(4)
    cluster.import_metadata(stage.root / "export", restart_backends=False)
    wait_for("the backend's report", lambda: [row["Kind"] for row in cluster.run('SHOW PROC "/recovery"')] == ["SET_ASIDE"])
    same(cluster.sql.read("SELECT count(*) AS n FROM shop.sales"), [{"n": 3}])
    found, loaded, _ = stage.read("docs/metadata-recovery.md", cluster).section("What to do")
    same((loaded[0]["NewTable"], cluster.ids()), ("shop.sales_set_aside", [1, 2, 3, 4]))

    cluster.run("DELETE FROM shop.sales WHERE id = 4", "DROP TABLE shop.sales_set_aside FORCE")
    values = {"/var/lib/coffer/be/set_aside/1798297200000000/10012": found[0]["Path"], "fe1:8030": f"127.0.0.1:{cluster.http['fe']}"}
    stage.read("docs/sql/recover-set-aside-rows.md", cluster, values).section("Load the files by hand")
    same(cluster.ids(), [1, 2, 3, 4])

    cluster.back_up("nightly")
    cluster.add_sale(5)
    cluster.run("SET GLOBAL rebuild_lost_tablets = false")
    cluster.kill("be-1")
    cluster.run(f'ALTER SYSTEM DROPP BACKEND "{cluster.addresses["be-1"]}"')
    cluster.add_backend()
    plan, _ = stage.read("docs/disaster-recovery.md", cluster).section("A lost disk")
    same({row["Action"] for row in plan}, {"REBUILD", "ROLL BACK"})
    cluster.finished("SHOW RESTORE FROM shop")
    same((cluster.ids(), cluster.ids("shop.customers")), ([1, 2, 3, 4], [1, 4711]))

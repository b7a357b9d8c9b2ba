//! The current binaries open the metadata, tablets and repositories that each release wrote (`tests/golden`).

mod c73887b2;
mod d6c8b4d8;

use anyhow::{Context, ensure};
use coffer_tests::cluster::READY_LIMIT;
use coffer_tests::http::StreamLoad;
use coffer_tests::{Cluster, Outcome, Sql, crate_dir, eventually};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::process::Command;

/// Where the fixture is unpacked. The path cannot change, because the fixture's metadata contains it.
const ROOT: &str = "/tmp/coffer-upgrade";
/// The stored address of the backend and broker: a loopback address that no other test uses.
const HOST: &str = "127.0.35.1";
/// Retention of labels and the recycle bin: over a century, so that nothing in the fixture expires.
const KEEP_S: u64 = 4_000_000_000;
/// The time of the marked line in the history of e32d6f00.
const MOMENT: &str = "2026-12-28 10:35:30.319 UTC";

/// A row by column name; `None` is NULL.
type Cells = BTreeMap<String, Option<String>>;

/// The unpacked fixture. Holds a file lock, so that only one test at a time uses [`ROOT`] and [`HOST`].
struct Fixture {
    _lock: File,
}

impl Fixture {
    fn unpack(archive: &Path) -> anyhow::Result<Fixture> {
        let path = format!("{ROOT}.lock");
        let lock = File::create_new(&path).or_else(|_| File::open(&path))?;
        lock.lock()?;
        if Path::new(ROOT).exists() {
            std::fs::remove_dir_all(ROOT).context("remove the fixture of an interrupted run")?;
        }
        std::fs::create_dir(ROOT)?;
        let status = Command::new("tar").args(["-C", ROOT, "--no-same-owner", "-xzmf"]).arg(archive).status()?;
        ensure!(status.success(), "unpack {}: {status}", archive.display());
        Ok(Fixture { _lock: lock })
    }

    async fn start(&self) -> anyhow::Result<Cluster> {
        Cluster::builder()
            .strangers()
            .config("", &format!("local_roots = ['{ROOT}/repos']"))
            .config("fe", &format!("meta_dir = '{ROOT}/fe'\nmetadata_key_file = '{ROOT}/metadata.key'"))
            .config("fe", &format!("label_keep_s = {KEEP_S}\ncatalog_trash_expire_second = {KEEP_S}"))
            .config("be", &format!("data_dirs = ['{ROOT}/be']"))
            .config("be", &format!("grpc_listen = '{HOST}:24050'\nhttp_listen = '{HOST}:24051'"))
            .config("broker", &format!("listen = '{HOST}:24052'"))
            .start()
            .await
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(ROOT);
    }
}

async fn until_alive(cluster: &Cluster) -> Outcome {
    let alive = eventually("the backend and the broker are alive", READY_LIMIT, || async {
        for show in ["SHOW BACKENDS", "SHOW BROKER"] {
            let rows = cluster.sql().query(show).await?;
            ensure!(rows.len() == 1 && rows[0].get("Alive") == "true", "{show}: {rows:?}");
        }
        Ok(())
    });
    alive.await.with_context(|| cluster.logs())
}

/// Compare a result with the recorded one. SHOW statements may have gained columns.
async fn compare(cluster: &Cluster, statement: &str, expected: &[Cells]) -> Outcome {
    let rows = cluster.sql().query(statement).await?;
    let mut found: Vec<Cells> = rows.into_iter().map(|row| row.0.into_iter().collect()).collect();
    if statement.starts_with("SHOW") {
        found.iter_mut().for_each(|row| row.retain(|column, _| expected[0].contains_key(column)));
    }
    ensure!(found.as_slice() == expected, "{statement}: {found:?}, expected {expected:?}");
    Ok(())
}

/// Restore a snapshot into `database`, which must then have the rows of `reference`.
async fn restore(sql: &mut Sql, label: &str, database: &str, reference: &str) -> Outcome {
    let timestamp = sql.timestamp("attached", label).await?;
    sql.run(&format!("CREATE DATABASE IF NOT EXISTS {database}")).await?;
    let properties = format!(r#""backup_timestamp" = "{timestamp}", "replication_num" = "1""#);
    sql.run(&format!("RESTORE SNAPSHOT {database}.{label} FROM attached PROPERTIES ({properties})")).await?;
    sql.job_finished(&format!("SHOW RESTORE FROM {database}")).await?;
    for table in ["sales", "customers", "totals", "large"] {
        let select = |database: &str| format!("SELECT * FROM {database}.{table} ORDER BY id");
        assert_eq!(sql.query(&select(database)).await?, sql.query(&select(reference)).await?, "{label}: {table}");
    }
    Ok(())
}

/// Start the current binaries on a release's fixture and check its recorded query results. The caller must drop the
/// cluster before the fixture.
async fn open(release: &str) -> anyhow::Result<(Fixture, Cluster)> {
    let golden = crate_dir().join("golden").join(release);
    let fixture = Fixture::unpack(&golden.join("cluster.tar.gz"))?;
    let cluster = fixture.start().await?;
    until_alive(&cluster).await?;
    let expected: BTreeMap<String, Vec<Cells>> = serde_json::from_slice(&std::fs::read(golden.join("expected.json"))?)?;
    for (statement, rows) in &expected {
        // Retry, because sizes and replica states are unknown until the backend's first report.
        eventually("the recorded result", READY_LIMIT, || compare(&cluster, statement, rows)).await?;
    }
    Ok((fixture, cluster))
}

/// Use the accounts, snapshots, recycle bin and tables that every fixture has.
async fn use_shop(cluster: &Cluster) -> Outcome {
    let mut eve = cluster.sql().as_user("eve", "sesam");
    assert_eq!(eve.scalar("SELECT count(*) FROM shop.sales").await?, "3");
    assert_eq!(eve.error("SELECT * FROM shop.totals").await?.code, 1142);
    assert_eq!(cluster.sql().as_user("eve", "wrong").error("SELECT 1").await?.code, 1045);

    let mut sql = cluster.sql();
    restore(&mut sql, "early", "early_copy", "early").await?;
    restore(&mut sql, "late", "late_copy", "late").await?;

    sql.run("RECOVER TABLE shop.dropped").await?;
    assert_eq!(sql.table("SELECT id FROM shop.dropped ORDER BY id").await?, [["7"], ["8"]]);
    sql.run("RECOVER PARTITION mar FROM shop.sales").await?;
    assert_eq!(sql.scalar("SELECT town FROM shop.sales WHERE id = 4").await?, "Rome");

    let load = StreamLoad::new(cluster.frontend(), "shop", "totals").as_user("loader", "hunter2");
    load.must_succeed("1|4|0.25|1|10|h\n").await?;
    assert_eq!(sql.table("SELECT * FROM shop.totals WHERE id = 1").await?, [["1", "5000000015", "2", "1", "10", "h"]]);
    sql.run("BACKUP SNAPSHOT shop.upgraded TO attached").await?;
    sql.job_finished("SHOW BACKUP FROM shop").await?;
    // The repositories `mirror` and `attached` still share one folder.
    assert_eq!(sql.timestamp("mirror", "upgraded").await?, sql.timestamp("attached", "upgraded").await?);
    restore(&mut sql, "upgraded", "late", "shop").await
}

/// The labels of the schedule's snapshots in the fixture written by commit 1a5e5d1.
async fn scheduled_snapshots(sql: &mut Sql) -> anyhow::Result<BTreeSet<String>> {
    let rows = sql.query("SHOW SNAPSHOT ON rotation").await?;
    Ok(rows.iter().map(|row| row.get("Snapshot").to_owned()).collect())
}

/// Run the fixture's schedule once, including its retention.
async fn run_schedule(cluster: &Cluster) -> Outcome {
    let before = cluster.sql().query("SHOW BACKUP SCHEDULES").await?;
    let previous = before[0].get("LastSnapshot");
    cluster.sql().run("RUN BACKUP SCHEDULE rare").await?;
    eventually("the run and its retention end", READY_LIMIT, || async {
        let rows = cluster.sql().query("SHOW BACKUP SCHEDULES").await?;
        ensure!(rows[0].get("Activity") == "IDLE" && rows[0].get("LastSnapshot") != previous, "{rows:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_b35f628_keeps_its_rows_accounts_and_jobs() -> Outcome {
    let (_fixture, cluster) = open("b35f628").await?;
    use_shop(&cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_1a5e5d1_keeps_its_rows_holds_encryption_and_standby() -> Outcome {
    let (_fixture, cluster) = open("1a5e5d1").await?;
    use_shop(&cluster).await?;

    let mut sql = cluster.sql();
    sql.run(r#"RESTORE SNAPSHOT depot_copy.changes FROM vault PROPERTIES ("force_download" = "true")"#).await?;
    sql.job_finished("SHOW RESTORE FROM depot_copy").await?;
    for table in ["items", "moves", "sites"] {
        let select = |database: &str| format!("SELECT * FROM {database}.{table} ORDER BY id");
        assert_eq!(sql.query(&select("depot_copy")).await?, sql.query(&select("depot")).await?, "{table}");
    }
    sql.run("VERIFY REPOSITORY vault").await?;
    assert_eq!(sql.job_finished("SHOW VERIFY ON vault").await?.get("Status"), "[OK]");

    let refusal = sql.error("DROP SNAPSHOT base ON vault").await?;
    assert!(refusal.message.contains("hold"), "{refusal:?}");
    assert_eq!(sql.error("DELETE FROM depot.items WHERE id = 1").await?.code, 1290);
    assert_eq!(sql.error("DELETE FROM standby.items WHERE id = 1").await?.code, 1290);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_snapshots_of_1a5e5d1_keep_expiring() -> Outcome {
    let (_fixture, cluster) = open("1a5e5d1").await?;
    let mut sql = cluster.sql();
    let old = scheduled_snapshots(&mut sql).await?;
    assert_eq!(old.len(), 3, "{old:?}");
    for left in [2, 1, 0] {
        run_schedule(&cluster).await?;
        let now = scheduled_snapshots(&mut sql).await?;
        assert_eq!((now.len(), now.intersection(&old).count()), (3, left), "{now:?}, before the upgrade {old:?}");
    }
    Ok(())
}

/// Check the keys and states of `orders` and the ids of `prices`. `clause` follows each table's name.
async fn check_live(sql: &mut Sql, database: &str, clause: &str, orders: &str, prices: &str) -> Outcome {
    for (columns, table, expected) in [("concat(a, b, state)", "orders", orders), ("id", "prices", prices)] {
        let select = format!("SELECT {columns} FROM {database}.{table} {clause} ORDER BY 1");
        assert_eq!(sql.table(&select).await?.concat().join(" "), expected, "{select}");
    }
    Ok(())
}

/// Run a RESTORE into `database`, then insert records that are older than the fixture's two delete signs.
async fn restore_with_late_records(sql: &mut Sql, database: &str, statement: &str) -> Outcome {
    sql.run(&format!("{statement} PROPERTIES ('force_download' = 'true')")).await?;
    sql.job_finished(&format!("SHOW RESTORE FROM {database}")).await?;
    sql.run(&format!("INSERT INTO {database}.orders VALUES (1, 2, 5, 'late'), (2, 1, 5, 'late')")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_e32d6f00_keeps_its_history_archive_copy_attachment_and_deletes() -> Outcome {
    let (_fixture, cluster) = open("e32d6f00").await?;
    use_shop(&cluster).await?;

    let mut sql = cluster.sql();
    for database in ["live", "frozen"] {
        assert_eq!(sql.scalar(&format!("SELECT price FROM {database}.charged WHERE id = 2")).await?, "2.50");
    }
    // The release typed the view's decimal column as BIGINT.
    sql.run("CREATE TABLE shop.charged AS SELECT * FROM live.charged").await?;
    assert_eq!(sql.scalar("SELECT price FROM shop.charged WHERE id = 2").await?, "2.50");
    let refusal = sql.error("DROP SNAPSHOT middle ON safe").await?;
    assert!(refusal.message.contains("frozen"), "{refusal:?}");

    // The stored signs survive a DELETE of other keys, and the stored conditions spare newer rows.
    sql.run("DELETE FROM live.orders WHERE state = 'test'").await?;
    sql.run("INSERT INTO live.orders VALUES (1, 2, 5, 'late'), (2, 1, 11, 'new')").await?;
    sql.run("INSERT INTO live.prices VALUES (7, NULL, 7)").await?;
    check_live(&mut sql, "live", "", "21new 99paid", "1 2 5 6 7").await?;
    check_live(&mut sql, "live", &format!("FOR TIME AS OF '{MOMENT}'"), "11test 22test 99open", "1 2 3 5").await?;

    let statement = format!("RESTORE DATABASE live AS past FROM safe AS OF '{MOMENT}'");
    restore_with_late_records(&mut sql, "past", &statement).await?;
    check_live(&mut sql, "past", "", "11test 22test 99open", "1 2 3 5").await?;
    // The archive continues across the upgrade, in the same range.
    restore_with_late_records(&mut sql, "newest", "RESTORE DATABASE live AS newest FROM safe").await?;
    check_live(&mut sql, "newest", "", "21new 99paid", "1 2 5 6 7").await?;
    assert_eq!(sql.query("SHOW ARCHIVE ON safe").await?.len(), 1);
    // This snapshot has only the first sign.
    restore_with_late_records(&mut sql, "copied", "RESTORE SNAPSHOT copied.middle FROM offsite").await?;
    check_live(&mut sql, "copied", "", "11test 21late 22test 88void 99open", "1 2 3 5").await?;

    run_schedule(&cluster).await?;
    eventually("the schedule copies its new snapshot", READY_LIMIT, || async {
        let rows = cluster.sql().query("SHOW SNAPSHOT ON offsite").await?;
        ensure!(rows.len() == 3 && rows.iter().all(|row| row.get("Status") == "OK"), "{rows:?}");
        Ok(())
    })
    .await?;
    for repository in ["safe", "offsite"] {
        sql.run(&format!("VERIFY REPOSITORY {repository}")).await?;
        assert_eq!(sql.job_finished(&format!("SHOW VERIFY ON {repository}")).await?.get("Status"), "[OK]");
    }
    Ok(())
}

//! Restore drills.

use crate::copies::rot;
use crate::incremental_support::{COMPACTION_ROWSETS, Database, Site, TIMEOUT, files, number};
use anyhow::{Context, Result, ensure};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, eventually};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

pub(crate) const DRILL: &str = "VERIFY SNAPSHOT s ON d PROPERTIES ('mode' = 'restore')";

pub(crate) async fn drill(db: &Database<'_>, statement: &str) -> Result<Row> {
    db.run(statement).await?;
    db.sql().job_end("SHOW VERIFY").await
}

fn outcome(job: &Row) -> [&str; 3] {
    ["Status", "RowsRestored", "RowsCompared"].map(|name| job.get(name))
}

async fn wait_for_hidden_tables(db: &Database<'_>, count: usize) -> Outcome {
    eventually("the drill's database gets there", TIMEOUT, || async {
        let all = db.sql().query("SHOW PROC '/dbs'").await?;
        let hidden = all.iter().find(|row| row.get("DbName").starts_with("__drill_"));
        ensure!(hidden.map(|row| row.get("TableNum").to_owned()) == (count > 0).then(|| count.to_string()), "{all:?}");
        Ok(())
    })
    .await
}

/// Replaces text in an object of snapshot `s` and gives it the matching name. Returns the old and the new hash.
fn forge(db: &Database<'_>, kind: &str, from: &str, to: &str) -> Result<(String, String)> {
    let path =
        db.files("__ss_s").into_iter().find(|path| path.to_string_lossy().contains(kind)).context("no such object")?;
    let old = std::fs::read_to_string(&path)?;
    let new = old.replace(from, to);
    let hashes = (blake3::hash(old.as_bytes()).to_string(), blake3::hash(new.as_bytes()).to_string());
    std::fs::remove_file(&path)?;
    std::fs::write(path.with_extension(&hashes.1), new)?;
    Ok(hashes)
}

/// Changes a column's default in snapshot `s` from 707 to 708, with right checksums.
pub(crate) fn forge_default(db: &Database<'_>) -> Outcome {
    let (old, new) = forge(db, "__meta_", "\"707\"", "\"708\"")?;
    forge(db, "__info_", &old, &new).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_finds_wrong_values_that_pass_every_checksum() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 2).await?;
    db.run("ALTER TABLE t ADD COLUMN e INT DEFAULT '707'").await?;
    db.backup("s", "").await?;
    db.load("t", 1).await?;
    db.moments(&[
        "DELETE FROM t WHERE k < 15",
        "ALTER TABLE t MODIFY COLUMN a BIGINT",
        "ALTER TABLE t RENAME COLUMN b x",
        "ALTER TABLE t RENAME u",
    ])
    .await?;
    let job = drill(&db, DRILL).await?;
    assert_eq!((outcome(&job), job.get("Mode"), job.get("Warnings")), (["[OK]", "80", "80"], "RESTORE", ""));
    assert!(number(&db.protection().await?, "RecoverySeconds")? > 0);

    forge_default(&db)?;
    assert_eq!(outcome(&drill(&db, "VERIFY SNAPSHOT s ON d").await?), ["[OK]", "", ""]);
    let job = drill(&db, DRILL).await?;
    assert!(job.get("Status").starts_with("[CORRUPT") && job.get("Status").contains("other values"), "{job:?}");
    let health = db.protection().await?;
    assert_eq!(["Status", "DrillStatus", "RecoverySeconds"].map(|name| health.get(name)), ["DAMAGED", "FAILED", ""]);

    db.backup("later", "").await?;
    let rows = db.sql().scalar("SELECT count(*) FROM u").await?;
    db.run("TRUNCATE TABLE u").await?;
    let job = drill(&db, &DRILL.replace(" s ", " later ")).await?;
    assert_eq!(outcome(&job), ["[OK]", &rows, "0"]);
    assert!(job.get("Warnings").starts_with("Read but not compared"), "{job:?}");
    assert_eq!(db.protection().await?.get("DrillStatus"), "FAILED", "a drill that compares nothing clears no mismatch");

    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '1')").await?;
    db.run_schedule().await?;
    db.wait_for_schedule(|row| row.get("LastError").contains("were kept, because a drill found wrong rows")).await?;

    db.files("packs").iter().try_for_each(|pack| rot(pack))?;
    let job = drill(&db, DRILL).await?;
    assert!(job.get("Status").starts_with("[CORRUPT") && job.get("Status").contains("REPAIR SNAPSHOT"), "{job:?}");
    wait_for_hidden_tables(&db, 0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_finds_a_lost_and_a_doubled_row() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.create_table("u", "DUPLICATE").await?;
    db.run("INSERT INTO t (k) VALUES (1), (2), (2)").await?;
    db.run("INSERT INTO u (k) VALUES (1), (2)").await?;
    db.backup("s", "").await?;
    // Each table gets the other's tablet, so that one loses a row and the other has it twice.
    let mut ids = Vec::new();
    for table in ["t", "u"] {
        ids.push(db.sql().query(&format!("SHOW TABLETS FROM {table}")).await?[0].get("TabletId").to_owned());
    }
    for (from, to) in [(ids[0].as_str(), "77777"), (&ids[1], &ids[0]), ("77777", &ids[1])] {
        let (old, new) = forge(&db, "__meta_", &format!("[{from}]"), &format!("[{to}]"))?;
        forge(&db, "__info_", &old, &new)?;
    }
    let job = drill(&db, DRILL).await?;
    let counts = ["restored 2 rows, and the table had 3", "restored 3 rows, and the table had 2"];
    assert!(job.get("Status").starts_with("[CORRUPT"), "{job:?}");
    assert!(counts.iter().all(|text| job.get("Damage").contains(text)), "{job:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_of_other_tables_does_not_clear_a_failure() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("s").await?;
    db.files("packs").iter().try_for_each(|pack| rot(pack))?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    db.create_table("u", "DUPLICATE").await?;
    db.load("u", 1).await?;
    for (label, clauses, status) in [("other", "ON (u)", "FAILED"), ("all", "", "OK")] {
        db.run(&format!("BACKUP SNAPSHOT d.{label} TO d {clauses} PROPERTIES ('wait' = 'true')")).await?;
        assert_eq!(drill(&db, &DRILL.replace(" s ", &format!(" {label} "))).await?.get("Status"), "[OK]");
        assert_eq!(db.protection().await?.get("DrillStatus"), status);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_stays_hidden_and_cleans_up_after_a_cancel_and_a_crash() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("s").await?;
    let data = &site.cluster.node("be-1").data;
    let parquet = || files(data).into_iter().filter(|path| path.extension().is_some_and(|end| end == "parquet"));
    let before: Vec<_> = parquet().collect();
    site.pause_at("COMPARING")?;
    db.run(DRILL).await?;
    wait_for_hidden_tables(&db, 1).await?;
    for show in [
        "SHOW DATABASES",
        "SELECT * FROM information_schema.tables",
        "SHOW PROC '/protection'",
        "SHOW PROC '/jobs/list'",
    ] {
        assert!(!format!("{:?}", db.sql().query(show).await?).contains("__drill"), "{show}");
    }
    db.check_drop_refused("s", "in use").await?;
    db.run("CANCEL VERIFY").await?;
    wait_for_hidden_tables(&db, 0).await?;

    db.run(DRILL).await?;
    wait_for_hidden_tables(&db, 1).await?;
    site.cluster.crash("fe-1").await?;
    site.cluster.until_alive().await?;
    site.resume()?;
    assert_eq!(outcome(&db.sql().job_finished("SHOW VERIFY").await?), ["[OK]", "40", "40"]);
    assert!(db.sql().query("SHOW CATALOG RECYCLE BIN").await?.is_empty());
    eventually("the drill's files are gone", TIMEOUT, || async {
        let left: Vec<_> = parquet().filter(|path| !before.contains(path)).collect();
        ensure!(!before.is_empty() && left.is_empty(), "{left:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn drills_rotate_through_partitions_within_their_space_limit() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.run("INSERT INTO t (k) VALUES (1), (1001), (1002)").await?;
    let limit = db.incremental("s").await?.total() - 1;
    let limited = |bytes: u64| DRILL.replace(')', &format!(", 'space_limit' = '{bytes}')"));
    assert_eq!(outcome(&drill(&db, &limited(limit)).await?), ["[OK]", "3", "3"]);
    assert!(drill(&db, &limited(10)).await?.get("Status").contains("Raise space_limit"));

    db.run(&format!("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('drill_every' = '1 SECOND', 'drill_space_limit' = '{limit}')")).await?;
    db.run("RUN BACKUP SCHEDULE d").await?;
    eventually("three drills have taken turns", TIMEOUT, || async {
        let jobs = db.sql().query("SHOW VERIFY WHERE Schedule = 'd'").await?;
        let turns = jobs.iter().take(3).map(|job| (outcome(job), job.get("Sample")));
        ensure!(turns.eq(["1", "2", "1"].map(|rows| (["[OK]", rows, rows], "50%"))), "{jobs:?}");
        Ok(())
    })
    .await?;
    let snapshots = db.sql().query("SHOW SNAPSHOT ON d").await?;
    assert!(snapshots.iter().all(|one| one.get("LastVerified").starts_with("20")), "{snapshots:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_partition_is_drilled_some_tablets_at_a_time_and_health_has_the_coverage() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.run("CREATE TABLE large (k INT) DISTRIBUTED BY HASH(k) BUCKETS 6 PROPERTIES ('replication_num' = '1', 'colocate_with' = 'g')").await?;
    db.run(&format!("INSERT INTO large VALUES ({})", Vec::from_iter((0..120).map(|k| k.to_string())).join("), (")))
        .await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('drill_every' = '1 SECOND', 'drill_space_limit' = '40%')").await?;
    db.run("RUN BACKUP SCHEDULE d").await?;
    eventually("a round has ended", TIMEOUT, || async {
        let health = db.protection().await?;
        ensure!(health.get("Detail").contains("(100.0% of the database) in 3 drill(s)"), "{health:?}");
        Ok(())
    })
    .await?;
    let jobs = db.sql().query("SHOW VERIFY WHERE Schedule = 'd'").await?;
    let rows = jobs[..3].iter().map(|job| number(job, "RowsCompared")).collect::<Result<Vec<_>>>()?;
    assert!(rows.iter().sum::<u64>() == 120 && rows.iter().all(|rows| *rows < 60), "{jobs:?}");
    assert!(jobs[0].get("Sample").starts_with('3'), "a third of the bytes: {jobs:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_pins_the_live_versions_of_its_later_batches_across_a_crash() -> Outcome {
    let site = Site::start(Cluster::builder().brokers(0).config("be", "replaced_keep_s = 0")).await?;
    let mut db = site.database("d").await?;
    db.run("ALTER TABLE t SET ('history_retention' = '0')").await?;
    db.run("INSERT INTO t (k) VALUES (1), (1001), (1002)").await?;
    let limit = db.incremental("s").await?.total() - 1;
    site.pause_at("COMPARING")?;
    db.run(&DRILL.replace(')', &format!(", 'space_limit' = '{limit}')"))).await?;
    wait_for_hidden_tables(&db, 1).await?;
    // Compaction keeps the version of the newest backup.
    db.load("t", COMPACTION_ROWSETS).await?;
    db.incremental("latest").await?;
    db.load("t", 1).await?;
    db.wait_for_compaction().await?;
    let is_gone = async |table: &str| {
        eventually("the old version is gone", TIMEOUT, || async {
            let read = db.sql().query(&format!("ADMIN CHECKSUM TABLE {table} PARTITION (p2 VERSION 2)")).await;
            ensure!(read.as_ref().is_err_and(|error| format!("{error:#}").contains("were merged")), "{read:?}");
            Ok(())
        })
        .await
    };
    // The backend has looked for expired files when a table that is compacted later has lost them.
    db.create_table("u", "DUPLICATE").await?;
    db.run("ALTER TABLE u SET ('history_retention' = '0')").await?;
    for _ in 0..=COMPACTION_ROWSETS {
        db.run("INSERT INTO u (k) VALUES (1001)").await?;
    }
    is_gone("u").await?;
    site.cluster.crash("fe-1").await?;
    site.cluster.until_alive().await?;
    site.resume()?;
    assert_eq!(outcome(&db.sql().job_finished("SHOW VERIFY").await?), ["[OK]", "3", "3"]);
    is_gone("t").await
}

/// Counts the bytes that a process's threads of low priority read from files. It remembers threads that have ended.
struct BackgroundReads {
    pid: u32,
    by_thread: BTreeMap<PathBuf, u64>,
}

impl BackgroundReads {
    fn total(&mut self) -> Result<u64> {
        for thread in std::fs::read_dir(format!("/proc/{}/task", self.pid))?.flatten() {
            let read = |name| std::fs::read_to_string(thread.path().join(name));
            if let (Ok("background\n"), Ok(io)) = (read("comm").as_deref(), read("io")) {
                let bytes = io.lines().find_map(|line| line.strip_prefix("rchar: ")).context("no rchar")?;
                self.by_thread.insert(thread.path(), bytes.parse()?);
            }
        }
        Ok(self.by_thread.values().sum())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_reads_rows_at_a_low_priority_and_a_query_does_not() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("s").await?;
    let backend = site.cluster.node("be-1");
    let mut reads = BackgroundReads { pid: backend.pid().context("the backend is down")?, by_thread: BTreeMap::new() };
    let stored = files(&backend.data).into_iter().filter(|path| path.extension().is_some_and(|end| end == "parquet"));
    // The backup's hard links may still exist.
    let sizes =
        BTreeMap::from_iter(stored.filter_map(|path| path.metadata().ok()).map(|file| (file.ino(), file.len())));
    let table_bytes: u64 = sizes.values().sum();
    site.pause_at("COMPARING")?;
    db.run(DRILL).await?;
    wait_for_hidden_tables(&db, 1).await?;
    let before = reads.total()?;
    assert_eq!(db.sql().query("SELECT * FROM d.t").await?.len(), 40);
    assert!(reads.total()? - before < table_bytes / 2);
    site.resume()?;
    eventually("the restored table is read at a low priority", TIMEOUT, || {
        let total = reads.total();
        async move {
            let bytes = total? - before;
            ensure!(bytes >= table_bytes, "read {bytes} bytes, and the table has {table_bytes}");
            Ok(())
        }
    })
    .await?;
    assert_eq!(outcome(&db.sql().job_finished("SHOW VERIFY").await?), ["[OK]", "40", "40"]);
    Ok(())
}

/// A database with snapshot `s`, some of whose tablets have their only replica on the dead `be-2`.
async fn half_unreachable(site: &Site) -> Result<Database<'_>> {
    let db = site.database("d").await?;
    db.run("CREATE TABLE single (k INT) DISTRIBUTED BY HASH(k) BUCKETS 4 PROPERTIES ('replication_num' = '1')").await?;
    db.run("INSERT INTO single VALUES (1), (2), (3), (4), (5), (6), (7), (8)").await?;
    db.run("BACKUP SNAPSHOT d.earlier TO d PROPERTIES ('wait' = 'true')").await?;
    db.create_table("replicated", "DUPLICATE").await?;
    db.run("INSERT INTO replicated VALUES (1, 1, 1, 1)").await?;
    db.run("ALTER TABLE replicated ADD COLUMN e INT DEFAULT '707'").await?;
    db.run("BACKUP SNAPSHOT d.s TO d PROPERTIES ('wait' = 'true')").await?;
    site.cluster.node("be-2").kill();
    eventually("the backend counts as dead", TIMEOUT, || async {
        ensure!(db.sql().query("SHOW BACKENDS").await?.iter().any(|row| row.get("Alive") == "false"));
        Ok(())
    })
    .await?;
    Ok(db)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_waits_for_the_live_tables_backend_and_compares_every_row() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0)).await?;
    let db = half_unreachable(&site).await?;
    db.run(DRILL).await?;
    eventually("the drill has tried the live table", TIMEOUT, || async {
        let has_ended = db.sql().query("SHOW VERIFY").await?[0].get("State") == "FINISHED";
        ensure!(has_ended || site.cluster.frontend().log_tail().contains("a tablet's checksum failed"));
        Ok(())
    })
    .await?;
    db.run("ALTER TABLE single ADD COLUMN meanwhile INT").await?;
    site.cluster.node("be-2").start()?;
    assert_eq!(outcome(&db.sql().job_finished("SHOW VERIFY").await?), ["[OK]", "9", "9"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_does_not_pass_while_the_live_table_is_unreachable() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0).timeout_ms("COFFER_STALL_AFTER_MS", 500)).await?;
    let db = half_unreachable(&site).await?;
    let job = drill(&db, DRILL).await?;
    assert!(job.get("State") == "CANCELLED" && job.get("Status").contains("live table is unavailable"), "{job:?}");
    assert_eq!(db.protection().await?.get("LastPassedDrill"), "");

    forge_default(&db)?;
    let job = drill(&db, DRILL).await?;
    assert!(job.get("Status").starts_with("[CORRUPT"), "the outage hides another table's wrong values: {job:?}");
    wait_for_hidden_tables(&db, 0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_tablets_are_left_out_of_a_drill_and_wrong_rows_leave_their_rebuild_to_the_operator() -> Outcome {
    let site = Site::start(Cluster::builder().backends(2).brokers(0).timeout_ms("COFFER_STALL_AFTER_MS", 500)).await?;
    let db = half_unreachable(&site).await?;
    db.run("SET GLOBAL rebuild_lost_tablets = false").await?;
    for dead in db.sql().query("SHOW BACKENDS").await?.iter().filter(|row| row.get("Alive") == "false") {
        db.run(&format!("ALTER SYSTEM DROPP BACKEND '{}:{}'", dead.get("Host"), dead.get("HeartbeatPort"))).await?;
    }
    eventually("the tablets count as lost", TIMEOUT, || async {
        let health = db.protection().await?;
        ensure!(health.get("Advice").starts_with("restore the lost tablets"), "{health:?}");
        Ok(())
    })
    .await?;
    let job = drill(&db, DRILL).await?;
    assert_eq!(outcome(&job), ["[OK]", "9", "1"]);
    assert!(job.get("Warnings").contains("lost tablets"), "{job:?}");

    forge_default(&db)?;
    assert!(drill(&db, DRILL).await?.get("Status").starts_with("[CORRUPT"));
    db.run("SET GLOBAL rebuild_lost_tablets = true").await?;
    for verb in ["EXPLAIN RESTORE", "RESTORE"] {
        let steps = db.sql().query(&format!("{verb} LOST TABLETS FROM d")).await?;
        assert!(
            steps[0].get("Action") == "REBUILD" && steps[0].get("Detail").contains("found wrong rows"),
            "{steps:?}"
        );
    }
    let job = db.sql().job_finished("SHOW RESTORE").await?;
    assert!(job.get("Warnings").contains("found wrong rows"), "{job:?}");
    Ok(())
}

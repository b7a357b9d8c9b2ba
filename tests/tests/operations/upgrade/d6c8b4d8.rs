//! What release 0.3.0 newly stores is read and continued. Expected values follow from the fixture's `history.sql`.

use super::{Fixture, HOST, ROOT, check_live, open, restore_with_late_records, run_schedule, use_shop};
use anyhow::{Context, ensure};
use coffer_tests::cluster::READY_LIMIT;
use coffer_tests::mysql::JOB_LIMIT;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, Sql, crate_dir, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio::process::Command;

const RELEASE: &str = "d6c8b4d8";
/// The times of the marked lines in the history.
const FIRST_MOMENT: &str = "2026-12-27 10:00:09.182 UTC";
const MOMENT: &str = "2026-12-29 10:00:12.441 UTC";
/// `live.orders` at [`FIRST_MOMENT`], with the late record that no delete sign keeps out yet.
const FIRST_ORDERS: &str = "11test 21late 22test 88void 99open";
/// The index of the repository `safe`, below its location.
const INDEX: &str = "__coffer_repository_safe/__coffer_repository_.index";
/// The leader updates an index after this many new snapshots.
const SNAPSHOTS_PER_UPDATE: usize = 32;

fn archive() -> PathBuf {
    crate_dir().join("golden").join(RELEASE).join("cluster.tar.gz")
}

/// Run a program in the fixture's directory. It must succeed; returns its output.
async fn execute(mut command: Command, words: &str) -> anyhow::Result<Vec<u8>> {
    command.args(words.split(' ')).current_dir(ROOT).env_remove("COFFER_PASSPHRASE").kill_on_drop(true);
    let output = command.output().await?;
    ensure!(output.status.success(), "{words}: {output:?}");
    Ok(output.stdout)
}

async fn ctl(words: &str) -> anyhow::Result<Value> {
    let output = execute(Command::new(program("cofferctl")?), &format!("{words} --output json")).await?;
    Ok(serde_json::from_slice(&output)?)
}

/// The text at a JSON pointer in each element of a list.
fn each<'a>(list: &'a Value, pointer: &str) -> Vec<&'a str> {
    list.as_array().into_iter().flatten().filter_map(|element| element.pointer(pointer)?.as_str()).collect()
}

/// Some columns of each row, joined by `|`.
async fn cells(sql: &mut Sql, statement: &str, columns: &[&str]) -> anyhow::Result<Vec<String>> {
    let rows = sql.query(statement).await?;
    Ok(rows.iter().map(|row| columns.iter().map(|column| row.get(column)).collect::<Vec<_>>().join("|")).collect())
}

/// The files of a folder below `repos` whose names start with `prefix`, without those that are being written.
fn files(folder: &str, prefix: &str) -> anyhow::Result<BTreeSet<PathBuf>> {
    let mut found = BTreeSet::new();
    for entry in std::fs::read_dir(format!("{ROOT}/repos/{folder}"))? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| name.starts_with(prefix) && !name.contains(".coffer-tmp-")) {
            found.insert(entry.path());
        }
    }
    Ok(found)
}

/// The release left two jobs paused, and their pauses have expired since.
async fn finish_paused_jobs(sql: &mut Sql) -> Outcome {
    assert_eq!(sql.job_finished("SHOW COPY ON spare").await?.get("Copied"), "1");
    assert_eq!(sql.job_finished("SHOW VERIFY ON safe WHERE SnapshotName = 'layered'").await?.get("Status"), "[OK]");
    Ok(())
}

/// Change `live`, and wait until the copy's last range has grown to that change. Returns its time.
async fn continue_copied_archive(cluster: &Cluster) -> anyhow::Result<String> {
    let mut sql = cluster.sql();
    sql.run("DELETE FROM live.orders WHERE state = 'test'").await?;
    sql.run("INSERT INTO live.orders VALUES (1, 2, 5, 'late'), (2, 1, 11, 'new')").await?;
    sql.run("INSERT INTO live.prices VALUES (7, NULL, 7)").await?;
    check_live(&mut sql, "live", "", "21new 99paid", "1 2 5 6 7").await?;
    check_live(&mut sql, "live", &format!("FOR TIME AS OF '{MOMENT}'"), "11test 22test 99open", "1 2 3 5").await?;

    let changed = sql.scalar("SHOW HISTORY FROM live.prices").await?;
    let show = "SHOW ARCHIVE ON offsite WHERE `Database` = 'live'";
    eventually("the copy has the last change", READY_LIMIT, || async {
        let ends = cells(&mut cluster.sql(), show, &["EndTime"]).await?;
        ensure!(ends.last() == Some(&changed), "{ends:?}, changed at {changed}");
        Ok(())
    })
    .await?;
    // The only gap is that of the history's metadata import.
    assert_eq!(cells(&mut sql, show, &["State"]).await?, ["RESTORABLE", "GAP", "RESTORABLE"]);
    Ok(changed)
}

/// The follower still owns its table, and reads the source only after a change.
async fn continue_follower(cluster: &Cluster) -> Outcome {
    let (mysql, http) = (&cluster.frontend().mysql, &cluster.frontend().http);
    // The journal ties the state to the frontend's address, which differs in each run.
    let journal = format!("{ROOT}/follower/journal.jsonl");
    std::fs::write(&journal, std::fs::read_to_string(&journal)?.replace(&format!("{HOST}:24053"), mysql))?;
    let pass = format!(
        "import --from mysql://root@{mysql} --to mysql://root@{mysql} --to-http http://{http} \
         --database notes --to-database followed --follow --once --dir {ROOT}/follower"
    );
    assert_eq!(ctl(&pass).await?["rows_read"], 0);
    cluster.sql().run("INSERT INTO notes.t VALUES (3)").await?;
    assert_eq!(ctl(&pass).await?["rows_read"], 3);
    assert_eq!(cluster.sql().scalar("SELECT sum(id) FROM followed.t").await?, "6");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copied_archive_paused_jobs_and_follower_continue() -> Outcome {
    let (_fixture, cluster) = open(RELEASE).await?;
    let mut sql = cluster.sql();
    finish_paused_jobs(&mut sql).await?;
    let changed = continue_copied_archive(&cluster).await?;

    // The schedule would back up, copy and drill each restored database.
    sql.run("PAUSE BACKUP SCHEDULE rare").await?;
    for (database, time, orders, prices, events) in [
        ("oldest", FIRST_MOMENT, FIRST_ORDERS, "1 2 3 5", "5"),
        ("past", MOMENT, "11test 22test 99open", "1 2 3 5", "1"),
        ("newest", changed.as_str(), "21new 99paid", "1 2 5 6 7", "1"),
    ] {
        let statement = format!("RESTORE DATABASE live AS {database} FROM offsite AS OF '{time}'");
        restore_with_late_records(&mut sql, database, &statement).await?;
        check_live(&mut sql, database, "", orders, prices).await?;
        assert_eq!(sql.scalar(&format!("SELECT count(*) FROM {database}.events")).await?, events, "{database}");
    }
    assert_eq!(sql.table("SELECT body, tags FROM past.again").await?, [[r#"{"a":1}"#, "[1, 2]"]]);

    sql.run("RESTORE SNAPSHOT wide.layered FROM spare").await?;
    sql.job_finished("SHOW RESTORE FROM wide").await?;
    assert_eq!(sql.table("SELECT length(note) FROM wide.t ORDER BY id").await?, [["20000"], ["5"]]);
    let refusal = sql.error("DROP SNAPSHOT middle ON safe").await?;
    assert!(refusal.message.contains("frozen"), "{refusal:?}");

    // A job uses one recovery point, and only the oldest has the tablet of `a`.
    for (table, id) in [("b", "2"), ("a", "1")] {
        let steps = cells(&mut sql, "RESTORE LOST TABLETS FROM offsite", &["Action", "Table"]).await?;
        assert!(steps.contains(&format!("REBUILD|{table}")), "{steps:?}");
        sql.job_finished("SHOW RESTORE FROM broken").await?;
        assert_eq!(sql.table(&format!("SELECT id FROM broken.{table}")).await?, [[id]]);
    }
    continue_follower(&cluster).await?;
    use_shop(&cluster).await?;
    let plan = format!("{:?}", sql.query("EXPLAIN RESTORE ALL DATABASES FROM offsite").await?);
    assert!(plan.contains("rare__global_20261228"), "{plan}");
    Ok(())
}

/// With a later snapshot's info destroyed, only the index can tell a restore that it is another database's.
async fn read_index(sql: &mut Sql) -> Outcome {
    // Not a copy of the live folder, which the cluster may be writing to.
    std::fs::create_dir(format!("{ROOT}/repos/twin"))?;
    let mut tar = Command::new("tar");
    tar.arg("-xzmf").arg(archive());
    execute(tar, "-C repos/twin --no-same-owner --strip-components=2 repos/safe").await?;
    let info = files("twin/__coffer_repository_safe/__ss_filler_1", "__info_")?.pop_first().context("no info")?;
    std::fs::write(&info, vec![0_u8; std::fs::read(&info)?.len()])?;

    // Each new repository starts with an empty cache.
    let place = format!("WITH LOCAL ON LOCATION 'file://{ROOT}/repos/twin'");
    sql.run(&format!("CREATE READ ONLY REPOSITORY indexed {place}")).await?;
    sql.run("EXPLAIN RESTORE DATABASE wide FROM indexed").await?;
    std::fs::remove_dir_all(format!("{ROOT}/repos/twin/{INDEX}"))?;
    sql.run(&format!("CREATE READ ONLY REPOSITORY plain {place}")).await?;
    let refusal = sql.error("EXPLAIN RESTORE DATABASE wide FROM plain").await?;
    assert!(refusal.message.contains("filler_1"), "{refusal:?}");
    Ok(())
}

/// An update keeps the old batch, and adds only what that lacks.
async fn continue_index(sql: &mut Sql) -> Outcome {
    let folder = format!("safe/{INDEX}");
    let old = files(&folder, "")?;
    let labels: Vec<String> = (0..SNAPSHOTS_PER_UPDATE).map(|n| format!("new_{n}")).collect();
    for label in &labels {
        sql.run(&format!("BACKUP SNAPSHOT notes.{label} TO safe PROPERTIES ('type' = 'incremental')")).await?;
        assert_eq!(sql.job_finished("SHOW BACKUP FROM notes").await?.get("NewBytes"), "0");
    }
    let added = eventually("the index is updated", JOB_LIMIT, || async {
        files(&folder, "")?.into_iter().find(|batch| !old.contains(batch)).context("no new batch")
    })
    .await?;
    let batch: Value = serde_json::from_slice(&std::fs::read(added)?)?;
    let expected: BTreeSet<&str> = labels.iter().map(String::as_str).chain(["unindexed"]).collect();
    assert_eq!(BTreeSet::from_iter(each(&batch["snapshots"], "/snapshot/label")), expected);
    assert_eq!(batch["segments"], json!([]));
    assert!(files(&folder, "")?.is_superset(&old));
    Ok(())
}

/// Shorten the retention, and check which of the runs of 27, 28 and 29 December stay. This must precede any new run,
/// because what such a run displaces depends on today's date.
async fn expire_snapshots(cluster: &Cluster) -> Outcome {
    // The fixture's `continuous_retention` would keep every database's first snapshot.
    let policy = "'keep_last' = '1', 'keep_daily' = '1', 'copy_keep_daily' = '2', 'continuous_retention' = ''";
    cluster.sql().run(&format!("ALTER BACKUP SCHEDULE rare SET ({policy})")).await?;
    let kept = [
        // RESUME took no global snapshot on the 29th.
        ("_global", "28", "27 28"),
        // That of the 28th is held.
        ("shop", "28 29", "28 29"),
        // That of the 27th precedes a sudden loss of rows.
        ("live", "27 29", "27 28 29"),
        // That of the 27th is the last with all tablets.
        ("broken", "27 29", "27 28 29"),
        // The database has a later snapshot of the same day under its new name.
        ("draft", "", ""),
    ];
    eventually("retention ends", READY_LIMIT, || async {
        let mut sql = cluster.sql();
        let schedules = sql.query("SHOW BACKUP SCHEDULES").await?;
        ensure!(schedules[0].get("Activity") == "IDLE", "{schedules:?}");
        for (database, originals, copies) in kept {
            for (repository, expected) in [("safe", originals), ("offsite", copies)] {
                let show = format!("SHOW SNAPSHOT ON {repository} LIKE 'rare_{database}_2%'");
                let rows = sql.query(&show).await?;
                let days: Vec<&str> = rows.iter().filter_map(|row| row.get("Timestamp").split('-').nth(2)).collect();
                ensure!(days.join(" ") == expected, "{show}: {days:?}, expected {expected}");
            }
        }
        Ok(())
    })
    .await
}

/// The log has the history's entries and those of [`expire_snapshots`], each once.
async fn check_log(cluster: &Cluster) -> Outcome {
    let mut sql = cluster.sql();
    let rows = sql.query("SHOW BACKUP LOG ON safe").await?;
    ensure!(rows.iter().all(|row| row.get("Stored") == "true" && row.get("Kind") != "GAP"), "{rows:?}");
    let ids: BTreeSet<&str> = rows.iter().map(|row| row.get("EntryId")).collect();
    ensure!(ids.len() == rows.len(), "an id is used twice: {rows:?}");

    let columns = ["Kind", "Database", "Schedule", "Weakens"];
    let by_root = cells(&mut sql, "SHOW BACKUP LOG ON safe WHERE User = 'root'", &columns).await?;
    let expected = [
        "DROP|wide||true",
        "POLICY||rare|false",
        "HOLD|shop||false",
        "POLICY||rare|false",
        "POLICY|notes|relocated|false",
        "POLICY|notes|relocated|false",
        // The release left this one waiting in the metadata.
        "HOLD|wide||false",
        "POLICY||rare|true",
    ];
    ensure!(by_root == expected, "{by_root:?}");
    let mut expired = cells(&mut sql, "SHOW BACKUP LOG ON safe WHERE Kind = 'EXPIRE'", &["Database"]).await?;
    expired.sort();
    ensure!(expired == ["", "broken", "draft", "live", "shop"], "{expired:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_retention_and_log_continue() -> Outcome {
    let (_fixture, cluster) = open(RELEASE).await?;
    let mut sql = cluster.sql();
    finish_paused_jobs(&mut sql).await?;
    read_index(&mut sql).await?;
    continue_index(&mut sql).await?;
    expire_snapshots(&cluster).await?;
    eventually("the repository has the whole log", READY_LIMIT, || check_log(&cluster)).await?;
    for repository in ["safe", "offsite"] {
        sql.run(&format!("VERIFY REPOSITORY {repository}")).await?;
        assert_eq!(sql.job_finished(&format!("SHOW VERIFY ON {repository}")).await?.get("Status"), "[OK]");
    }

    run_schedule(&cluster).await?;
    eventually("the schedule copies its new snapshot", READY_LIMIT, || async {
        let rows = cluster.sql().query("SHOW SNAPSHOT ON offsite LIKE 'rare_live_%'").await?;
        ensure!(rows.iter().any(|row| row.get("Timestamp") > "2026-12-30" && row.get("State") == "OK"), "{rows:?}");
        Ok(())
    })
    .await?;
    // The new run carries the loss forward, so the snapshot before it and its records are still there.
    sql.run("PAUSE BACKUP SCHEDULE rare").await?;
    let statement = format!("RESTORE DATABASE live AS oldest FROM safe AS OF '{FIRST_MOMENT}'");
    restore_with_late_records(&mut sql, "oldest", &statement).await?;
    check_live(&mut sql, "oldest", "", FIRST_ORDERS, "1 2 3 5").await
}

#[tokio::test]
async fn the_vault_continues_and_writes_back_the_original_bytes() -> Outcome {
    let _fixture = Fixture::unpack(&archive())?;
    let vault = format!("{ROOT}/repos/vault");
    let write_back = |label: &str| format!("native restore --location {vault} --snapshot {label} --to {ROOT}/back");
    ctl(&write_back("snap_2")).await?;

    let store = format!("native vault --location {ROOT}/native --to {vault}");
    let stored = ctl(&store).await?;
    assert_eq!(each(&stored["snapshots"], "/action"), ["present", "present", "stored"]);
    // In the source, `snap_3` has 5,482 bytes, of which 1,599 are in files that `snap_2` has too.
    assert_eq!(stored["stored_bytes"], 5_482 - 1_599);

    // `snap_1` is held, and `snap_3` needs files that `snap_2` stored.
    ctl(&format!("{store} --keep-last 1")).await?;
    let listed = ctl(&format!("repository list --location {vault}")).await?;
    assert_eq!(each(&listed["snapshots"], "/snapshot"), ["snap_1", "snap_3"]);
    for label in ["snap_1", "snap_3"] {
        ctl(&write_back(label)).await?;
    }
    execute(Command::new("diff"), "-r native back").await?;
    ctl(&format!("repository verify --location {vault}")).await?;
    Ok(())
}

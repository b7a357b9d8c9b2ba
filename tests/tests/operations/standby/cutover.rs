//! Tests of `--cutover`: waiting for loads, rolling back, being killed, and finding a difference.

use super::pair::{FIRST_ROWS, Pair, TIMEOUT, definition, is_writable, job_reaches, load, wait_for_exit};
use anyhow::{Context, ensure};
use coffer_tests::data::{csv, fingerprint};
use coffer_tests::http::end_load;
use coffer_tests::{Outcome, eventually};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

/// Precommit a two-phase load. A cutover waits for the load, with the source read-only, until it is committed.
pub(super) async fn precommit(pair: &Pair, label: &str, first: u64) -> Outcome {
    load(pair.source.frontend(), label)
        .header("two_phase_commit", "true")
        .must_succeed(csv(1, first, 10))
        .await
        .map(drop)
}

pub(super) async fn commit(pair: &Pair, label: &str) -> Outcome {
    let headers = [("label", label), ("txn_operation", "commit")];
    let (_, answer) = end_load(pair.source.frontend(), "shop/_stream_load_2pc", "root", &headers).await?;
    ensure!(answer["status"] == "Success", "{answer}");
    Ok(())
}

/// Starts a cutover, and returns when it has made the source read-only.
async fn start_paused_cutover(pair: &Pair) -> anyhow::Result<Child> {
    let before = definition(&pair.source).await?;
    let child = pair.spawn(&["--cutover"])?;
    eventually("the source is paused", TIMEOUT, || async {
        let now = definition(&pair.source).await?;
        ensure!(now != before && now.contains("\"paused "), "{now}");
        Ok(())
    })
    .await?;
    Ok(child)
}

fn signal(child: &Child, signal: Signal) -> Outcome {
    Ok(kill_process(Pid::from_raw(child.id().context("no process")?.try_into()?).context("pid")?, signal)?)
}

async fn writable(pair: &Pair) -> anyhow::Result<[bool; 2]> {
    Ok([is_writable(&pair.source).await?, is_writable(&pair.target).await?])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_waits_for_open_loads_and_rolls_back_when_it_cannot_finish() -> Outcome {
    let pair = Pair::local().await?;
    precommit(&pair, "open", FIRST_ROWS).await?;
    let said = pair.run(&["--cutover", "--max-pause", "1s"], 1).await?;
    assert!(said.contains("ROLLED BACK") && said.contains("load open, which is PRECOMMITTED"), "{said}");
    assert_eq!(writable(&pair).await?, [true, false]);

    let child = start_paused_cutover(&pair).await?;
    signal(&child, Signal::TERM)?;
    assert!(wait_for_exit(child, 1).await?.contains("ROLLED BACK: terminated"));
    assert_eq!(writable(&pair).await?, [true, false]);

    let child = start_paused_cutover(&pair).await?;
    let refused = load(pair.source.frontend(), "new").send(csv(1, 0, 1)).await?;
    assert!(refused["Status"] == "Fail" && refused["Message"].to_string().contains("read-only"), "{refused}");
    commit(&pair, "open").await?;
    wait_for_exit(child, 0).await?;
    assert_eq!(writable(&pair).await?, [false, true]);
    let report = pair.file("report.json")?;
    let passes = report["passes"].as_array().context("passes")?;
    let compared: Vec<u64> = passes.iter().filter_map(|pass| pass["verified"]["rows_read"].as_u64()).collect();
    assert_eq!(
        (compared[0], compared[compared.len() - 1]),
        (0, 10),
        "a repeated attempt and the pause read only new rows: {report}"
    );
    assert_eq!(
        load(pair.target.frontend(), "open").send(csv(1, FIRST_ROWS, 10)).await?["Status"],
        "Label Already Exists"
    );
    assert_eq!(pair.source.sql().query("SHOW SNAPSHOT ON r").await?.len(), 1);
    assert!(pair.run(&["--cutover"], 0).await?.contains("an earlier run"));
    assert_eq!(pair.file("report.json")?, report);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_cutover_is_finished_by_the_next_run() -> Outcome {
    let pair = Pair::local().await?;
    let jobs = [("source", &pair.source, "BACKUP", "UPLOADING"), ("target", &pair.target, "RESTORE", "DOWNLOADING")];
    for (number, (side, cluster, kind, state)) in (0..).zip(jobs) {
        for in_pause in [false, true] {
            let label = format!("open_{number}");
            let (mut child, hold);
            if in_pause {
                precommit(&pair, &label, FIRST_ROWS + 10 * number).await?;
                child = start_paused_cutover(&pair).await?;
                hold = pair.hold(side, state)?;
                commit(&pair, &label).await?;
            } else {
                hold = pair.hold(side, state)?;
                child = pair.spawn(&["--cutover"])?;
            }
            job_reaches(cluster, kind, state).await?;
            child.kill().await?;
            assert_eq!(is_writable(&pair.source).await?, !in_pause);
            let health = pair.source.sql().query("SHOW PROC '/protection'").await?.remove(0);
            let is_reported =
                health.get("Verdict") == "AT_RISK" && health.get("Detail").contains("--max-pause 60s --database shop");
            assert_eq!(is_reported, in_pause, "{health:?}");
            let problems = pair.source.sql().query("SHOW PROC '/problems'").await?;
            let step = problems.iter().find(|row| row.get("Kind") == "CUTOVER").map(|row| row.get("Steps"));
            assert_eq!(step.map(|step| step.ends_with("--max-pause 60s --database shop")), in_pause.then_some(true));
            assert!(definition(&pair.target).await?.contains("\"standby\" = \"true\""));
            std::fs::remove_file(hold)?;
            cluster.sql().job_finished(&format!("SHOW {kind} FROM shop")).await?;
        }
    }
    pair.run(&["--cutover"], 0).await?;
    assert_eq!(writable(&pair).await?, [false, true]);
    let rows = fingerprint(&mut pair.target.sql(), "shop.sales").await?;
    assert_eq!(rows, fingerprint(&mut pair.source.sql(), "shop.sales").await?);
    assert_eq!(rows[0], (FIRST_ROWS + 20).to_string());
    assert_eq!(verdict_and_step(&pair).await?, ("MOVED".to_owned(), None));

    // What a kill leaves on the source between the commit and the confirmation that the target is open.
    pair.source.sql().run("ALTER DATABASE shop SET PROPERTIES ('cofferctl.moved_options' = '--max-pause 9s')").await?;
    let (verdict, step) = verdict_and_step(&pair).await?;
    assert_eq!(verdict, "AT_RISK");
    assert!(step.as_ref().is_some_and(|step| step.ends_with("--max-pause 9s --database shop")), "{step:?}");
    pair.run(&["--cutover"], 0).await?;
    assert_eq!(verdict_and_step(&pair).await?, ("MOVED".to_owned(), None));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_is_verified_by_its_whole_partition_and_a_changed_target_is_not_opened() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    source.run("DELETE FROM shop.sales PARTITION p01 WHERE id < 100").await?;
    let count = |hints: &str| format!("SELECT count(*) FROM shop.sales PARTITION (p01) WITH ({hints})");
    assert!(source.error(&count("after_version = 2")).await?.message.contains("is a DELETE"));
    assert_ne!(source.scalar(&count("version = 2")).await?, source.scalar(&count("version = 3")).await?);

    // Modify the standby between the last restore and its verification, by making it writable briefly.
    precommit(&pair, "open", FIRST_ROWS).await?;
    let child = start_paused_cutover(&pair).await?;
    let hold = pair.hold("target", "COMMITTING")?;
    commit(&pair, "open").await?;
    job_reaches(&pair.target, "RESTORE", "COMMITTING").await?;
    target.run("ALTER DATABASE shop SET PROPERTIES (\"standby\" = \"false\")").await?;
    target.run("CREATE VIEW shop.stray AS SELECT 1 AS n").await?;
    target.run("ALTER DATABASE shop SET PROPERTIES (\"standby\" = \"true\")").await?;
    std::fs::remove_file(hold)?;
    assert!(wait_for_exit(child, 1).await?.contains("ROLLED BACK: stray has another definition"));
    assert_eq!(writable(&pair).await?, [true, false]);

    // Run a DELETE after the cutover's first snapshot, so that the second comparison reads the whole partition.
    let hold = pair.hold("target", "DOWNLOADING")?;
    let child = pair.spawn(&["--cutover"])?;
    job_reaches(&pair.target, "RESTORE", "DOWNLOADING").await?;
    source.run("DELETE FROM shop.sales PARTITION p01 WHERE id < 200").await?;
    std::fs::remove_file(hold)?;
    wait_for_exit(child, 0).await?;
    let left: u64 = target.scalar("SELECT count(*) FROM shop.sales PARTITION (p01)").await?.parse()?;
    assert_eq!(pair.file("report.json")?["passes"][1]["verified"]["rows_read"], left);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_with_the_same_versions_and_other_rows_is_not_opened() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    let insert = |ids: &[u64]| {
        let rows = Vec::from_iter(ids.iter().map(|id| format!("({id}, '2024-01-01')")));
        format!("INSERT INTO shop.sales (id, day) VALUES {}", rows.join(", "))
    };
    let truncate = "TRUNCATE TABLE shop.sales PARTITION (p01)";
    source.run(truncate).await?;
    source.run(&insert(&[1, 2])).await?;

    // Between the restore and its verification, the target gets a wrong value, loses a row, or has one twice.
    for (ids, differing) in [(&[1, 3][..], "id"), (&[1], "rows"), (&[1, 2, 2], "rows")] {
        let hold = pair.hold("target", "DOWNLOADING")?;
        let child = pair.spawn(&["--cutover"])?;
        job_reaches(&pair.target, "RESTORE", "DOWNLOADING").await?;
        signal(&child, Signal::STOP)?;
        std::fs::remove_file(hold)?;
        target.job_finished("SHOW RESTORE FROM shop").await?;
        let standby = |value: bool| format!("ALTER DATABASE shop SET PROPERTIES (\"standby\" = \"{value}\")");
        for statement in [&standby(false), truncate, &insert(ids), &standby(true)] {
            target.run(statement).await?;
        }
        signal(&child, Signal::CONT)?;
        let said = wait_for_exit(child, 1).await?;
        assert!(said.contains("ROLLED BACK") && said.contains(&format!("on the target in: {differing}")), "{said}");
        assert_eq!(writable(&pair).await?, [true, false]);
    }

    pair.run(&["--cutover"], 0).await?;
    assert_eq!(target.scalar("SELECT sum(id) FROM shop.sales PARTITION (p01)").await?, "3");
    Ok(())
}

/// The rows that a cutover's passes have compared.
fn rows_read(pair: &Pair) -> anyhow::Result<u64> {
    let report = pair.file("report.json")?;
    Ok(report["passes"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|pass| pass["verified"]["rows_read"].as_u64())
        .sum())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_reads_only_what_no_follower_has_found_equal() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    let mut follower = pair.follow(&[])?;
    assert_eq!(pair.next_pass().await?["verified"]["pending"], 0);
    follower.kill().await?;
    target.job_end("SHOW RESTORE FROM shop").await?;

    // A difference is reported, and only a new comparison clears it.
    let partitions = target.query("SHOW PROC '/standbys/shop'").await?;
    let [id, key] = ["PartitionId", "Key"].map(|column| partitions[1].get(column));
    assert_eq!([partitions[1].get("PartitionName"), partitions[1].get("EqualVersion")], ["p02", "2"]);
    target.run(&format!("ADMIN CONFIRM COMPARISON FOR DATABASE shop ({id}, '{key}', 1, 'rows')")).await?;
    let health = target.query("SHOW PROC '/protection'").await?.remove(0);
    assert!(health.get("Verdict") == "AT_RISK" && health.get("Detail").contains("sales.p02"), "{health:?}");
    assert!(pair.promote(&["--dry-run"]).await?.contains("sales.p02 differs"));

    source.run("INSERT INTO shop.sales (id, day) VALUES (-1, '2024-01-01')").await?;
    assert!(
        pair.run(&["--cutover"], 0).await?.contains("partition(s) have rows that only an earlier run has compared")
    );
    let doubted: u64 = source.scalar("SELECT count(*) FROM shop.sales PARTITION (p02)").await?.parse()?;
    assert_eq!(rows_read(&pair)?, doubted + 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_does_not_rely_on_comparisons_of_changed_files_or_columns() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    for table in ["rotten", "missing", "altered"] {
        source.run(&format!("CREATE TABLE shop.{table} (k INT, w INT) DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '1')")).await?;
        source.run(&format!("INSERT INTO shop.{table} VALUES (1, 2)")).await?;
    }
    let mut follower = pair.follow(&[])?;
    pair.next_pass().await?;
    follower.kill().await?;
    target.job_end("SHOW RESTORE FROM shop").await?;
    source.job_end("SHOW BACKUP FROM shop").await?;
    source.run("ALTER TABLE shop.altered DROP COLUMN w").await?;
    source.run("ALTER TABLE shop.altered ADD COLUMN w INT").await?;
    for table in ["rotten", "missing"] {
        let tablet = target.query(&format!("SHOW TABLETS FROM shop.{table}")).await?.remove(0);
        let mut files = std::fs::read_dir(tablet.get("Path"))?.flatten().map(|entry| entry.path());
        let file = files.find(|path| path.extension().is_some_and(|end| end == "parquet")).context("no file")?;
        match table {
            "rotten" => std::fs::write(&file, vec![0; std::fs::read(&file)?.len()])?,
            _ => std::fs::remove_file(file)?,
        }
    }
    pair.run(&["--cutover"], 0).await?;
    assert_eq!(rows_read(&pair)?, 3);
    assert_eq!(
        target.scalar("SELECT sum(w) FROM (SELECT w FROM shop.rotten UNION ALL SELECT w FROM shop.missing) t").await?,
        "4"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_not_promoted_while_another_cluster_takes_its_writes() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target, address) = (pair.source.sql(), pair.target.sql(), &pair.target.frontend().mysql);
    for statement in [
        "CREATE DATABASE stays",
        "CREATE VIEW stays.one AS SELECT 1 AS n",
        "CREATE VIEW shop.across AS SELECT n FROM stays.one",
        "ALTER DATABASE shop SET PROPERTIES ('cofferctl.standby.m' = '2020-01-01-00-00-00 far:9030')",
    ] {
        source.run(statement).await?;
    }
    let said = pair.run(&["--cutover"], 0).await?;
    assert!(said.contains("the standby at far:9030") && said.contains("fail on the target: across"), "{said}");
    let refusal = source.error("DELETE FROM shop.sales WHERE id = 1").await?.to_string();
    assert!(refusal.contains(&format!("it was cut over to {address}")), "{refusal}");
    let refusal = source.error("DROP DATABASE shop").await?.to_string();
    assert!(refusal.contains("To drop the old copy in this cluster"), "{refusal}");

    // Simulate the target's state after a later cutover to a third cluster.
    target.run("ALTER DATABASE shop SET PROPERTIES (\"read_only\" = \"true\")").await?;
    assert!(pair.run(&["--promote"], 2).await?.contains("no standby"));

    // Make the target look like a second standby of the source, other than the one that the source was cut over to.
    let second = "\"read_only\" = \"\", \"standby\" = \"true\", \"cofferctl.migration\" = \"second\"";
    target.run(&format!("ALTER DATABASE shop SET PROPERTIES ({second})")).await?;
    let said = pair.run(&["--promote"], 2).await?;
    assert!(said.contains("cut over to another cluster"), "{said}");
    assert!(pair.run(&["--cutover"], 1).await?.contains("cut over to another target"));
    assert!(pair.run(&["--follow"], 2).await?.contains(&format!("with --from {address}")));
    assert_eq!(writable(&pair).await?, [false, false]);

    // A follower that is already running notices too.
    source.run("ALTER DATABASE shop SET PROPERTIES ('read_only' = 'false')").await?;
    let warnings = source.table("SHOW WARNINGS").await?.concat().join(" ");
    assert!(warnings.contains(&format!("was cut over to {address}")), "{warnings}");
    let follower = pair.follow(&[])?;
    pair.next_pass().await?;
    source.run(warnings.split_once("run here: ").context("no advice")?.1).await?;
    let fails = |pointer: &'static str| {
        eventually("a pass fails", TIMEOUT, || async {
            let status = pair.file("status.json")?;
            ensure!(status.pointer(pointer).is_some_and(|state| state == "failed"), "{status}");
            ensure!(status.to_string().contains(&format!("cut over to {address}")), "{status}");
            Ok(())
        })
    };
    fails("/state").await?;

    // One that is started for all databases follows the others, and does not hide this one.
    drop(follower);
    let _follower = pair.follow(&["--all-databases"])?;
    fails("/databases/shop/state").await?;
    eventually("the other database has a standby", TIMEOUT, || async {
        ensure!(pair.file("status.json")?["databases"]["stays"]["state"] == "passed");
        Ok(())
    })
    .await
}

/// The source's verdict, and the command that it prints for an unfinished cutover.
async fn verdict_and_step(pair: &Pair) -> anyhow::Result<(String, Option<String>)> {
    let verdict = pair.source.sql().query("SHOW PROC '/protection'").await?.remove(0).get("Verdict").to_owned();
    let problems = pair.source.sql().query("SHOW PROC '/problems'").await?;
    Ok((verdict, problems.iter().find(|row| row.get("Kind") == "CUTOVER").map(|row| row.get("Steps").to_owned())))
}

//! Power loss: acknowledged data must survive the loss of all unsynced writes, which kill -9 alone does not test.
//! `tests/powercut/powercut.c` describes the disk model, and the first test checks it.
//!
//! `COFFER_POWER_ROUNDS` sets the number of random power cuts; `COFFER_POWER_SEED` seeds their timing and victims.

use anyhow::{Context, ensure};
use coffer_tests::data::{create, fingerprint};
use coffer_tests::loads::{compare, load};
use coffer_tests::mysql::Row;
use coffer_tests::power::{Loss, Power};
use coffer_tests::{Cluster, Outcome, Sql, eventually};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const ALL: [&str; 5] = ["fe-1", "be-1", "be-2", "be-3", "broker-1"];
const BACKUP: &str = "SHOW BACKUP FROM d";
const RESTORE: &str = "SHOW RESTORE FROM d";

/// The files below a directory as sorted `name=content` strings.
fn files(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        if entry.file_type()?.is_dir() {
            found.push(format!("{name}/"));
            found.extend(files(&entry.path())?.into_iter().map(|file| format!("{name}/{file}")));
        } else {
            found.push(format!("{name}={}", std::fs::read_to_string(entry.path())?.trim_end()));
        }
    }
    found.sort();
    Ok(found)
}

#[test]
fn a_disk_without_power_has_what_was_synced_and_no_more() -> Outcome {
    let dir = tempfile::tempdir()?;
    let disk = dir.path().join("disk");
    std::fs::create_dir(&disk)?;
    let power = Power::new(dir.path())?;
    // Each case starts with a file `a` and a directory `d` that contains `b`. It lists the commands, then what survives
    // if unsynced directory entries reached the disk, and what survives if they did not.
    for (commands, names, neither) in [
        ("echo 2 > new", "a=1 d/ d/b=1 new=", "a=1 d/ d/b=1"),
        ("echo 2 > new; sync new", "a=1 d/ d/b=1 new=2", "a=1 d/ d/b=1 new=2"),
        ("echo 2 > new; sync -d new", "a=1 d/ d/b=1 new=2", "a=1 d/ d/b=1 new=2"),
        ("echo 2 > new; sync .", "a=1 d/ d/b=1 new=", "a=1 d/ d/b=1 new="),
        ("echo 2 >> a", "a=1 d/ d/b=1", "a=1 d/ d/b=1"),
        ("echo 2 > a; sync a; echo 3 > a", "a=2 d/ d/b=1", "a=2 d/ d/b=1"),
        ("echo 2 > t; sync t; mv t a", "a=2 d/ d/b=1", "a=1 d/ d/b=1 t=2"),
        ("echo 2 > t; sync t; mv t a; sync .", "a=2 d/ d/b=1", "a=2 d/ d/b=1"),
        ("echo 2 > t; sync t; mv t a; sync a", "a=2 d/ d/b=1", "a=2 d/ d/b=1"),
        ("echo 2 > t; mv t a; sync .", "a= d/ d/b=1", "a= d/ d/b=1"),
        ("rm a d/b", "d/", "a=1 d/ d/b=1"),
        ("rm a d/b; sync d", "d/", "a=1 d/"),
        ("ln a d/c; rm a; sync d", "d/ d/b=1 d/c=1", "d/ d/b=1 d/c=1"),
        ("mv a d/a; sync d", "d/ d/a=1 d/b=1", "d/ d/a=1 d/b=1"),
        ("mkdir -p e/f; echo 2 > e/f/g", "a=1 d/ d/b=1 e/ e/f/ e/f/g=", "a=1 d/ d/b=1"),
        ("mkdir -p e/f; echo 2 > e/f/g; sync e/f/g", "a=1 d/ d/b=1 e/ e/f/ e/f/g=2", "a=1 d/ d/b=1 e/ e/f/ e/f/g=2"),
        ("mv d e; echo 2 > e/c; sync e/c", "a=1 e/ e/b=1 e/c=2", "a=1 d/ d/b=1 d/c=2"),
        ("mv d e; echo 2 > a; echo 2 > e/b; sync -f a", "a=2 e/ e/b=2", "a=2 e/ e/b=2"),
    ] {
        for (loss, left) in [(Loss::Bytes, names), (Loss::All, neither)] {
            power.shell("disk", "rm -rf ./*; mkdir d; echo 1 > a; echo 1 > d/b; sync -f .")?;
            power.shell("disk", commands)?;
            power.cut(&["disk"], loss, || ())?;
            assert_eq!(files(&disk)?.join(" "), left, "{commands}, {loss:?}");
        }
    }
    Ok(())
}

/// Three backends with `d.t` on all of them, and repository `r` behind a broker.
async fn started(frontend: &str) -> anyhow::Result<Cluster> {
    let cluster = Cluster::builder().backends(3).brokers(1).power_cuts().config("fe", frontend).start().await?;
    cluster.sql().run("CREATE DATABASE d").await?;
    cluster.sql().run(&create("d.t", 2, 3)).await?;
    Ok(cluster)
}

async fn create_repository(cluster: &Cluster) -> Outcome {
    let location = cluster.location("r");
    cluster.sql().run(&format!("CREATE REPOSITORY r WITH BROKER local_broker ON LOCATION \"{location}\"")).await
}

/// Restore `d.t` from a backup under another name, and wait until that is done.
async fn restore(sql: &mut Sql, label: &str, table: &str) -> Outcome {
    let timestamp = sql.timestamp("r", label).await?;
    let properties = format!("PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")");
    sql.run(&format!("RESTORE SNAPSHOT d.{label} FROM r ON (t AS {table}) {properties}")).await?;
    sql.job_finished(RESTORE).await.map(|_| ())
}

/// Wait until no replica of `d.t` is reported bad and all have the same version.
async fn until_replicas_are_healthy(cluster: &Cluster) -> Outcome {
    eventually("all replicas are at one version", LIMIT, || async {
        let rows = cluster.sql().query("SHOW TABLETS FROM d.t").await?;
        let version = |row: &Row| row.get("Version").to_owned();
        for row in &rows {
            let same = |other: &&Row| other.get("TabletId") == row.get("TabletId") && version(other) == version(row);
            ensure!(row.get("State") == "NORMAL" && rows.iter().filter(same).count() == 3, "{row:?}");
        }
        ensure!(!rows.is_empty(), "no tablets");
        Ok(())
    })
    .await?;
    for backend in cluster.of("be-") {
        let log = std::fs::read_to_string(&backend.log)?;
        // A link to a process without power is bad too, and rightly so.
        let mut lines = log.lines().filter(|line| !line.contains("a link is bad"));
        let bad = lines.find(|line| ["is bad", "damaged", "corrupt"].iter().any(|word| line.contains(word)));
        ensure!(bad.is_none(), "{}: {bad:?}", backend.name);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_acknowledged_change_survives_a_cluster_wide_power_loss() -> Outcome {
    let cluster = started("").await?;
    load(&cluster, "t", 0).await?;
    cluster.cut_power(&ALL, Loss::All).await?;
    compare(&cluster, "d.t", 1).await?;

    let mut sql = cluster.sql();
    sql.run("CREATE TABLE d.k (k INT) DISTRIBUTED BY HASH(k) PROPERTIES (\"replication_num\" = \"3\")").await?;
    sql.run("INSERT INTO d.k VALUES (1), (2)").await?;
    cluster.cut_power(&ALL, Loss::Bytes).await?;
    assert_eq!(cluster.sql().scalar("SELECT sum(k) FROM d.k").await?, "3");

    let mut sql = cluster.sql();
    sql.run("CREATE USER u IDENTIFIED BY 'Hidden-u'").await?;
    sql.run("GRANT SELECT_PRIV ON d.k TO u").await?;
    cluster.cut_power(&ALL, Loss::All).await?;
    let mut user = cluster.sql().as_user("u", "Hidden-u");
    assert_eq!(user.scalar("SELECT count(*) FROM d.k").await?, "2");

    create_repository(&cluster).await?;
    cluster.cut_power(&ALL, Loss::All).await?;
    let mut sql = cluster.sql();
    sql.run("BACKUP SNAPSHOT d.s TO r").await?;
    sql.job_finished(BACKUP).await?;
    cluster.cut_power(&ALL, Loss::All).await?;
    let mut sql = cluster.sql();
    let before = fingerprint(&mut sql, "d.t").await?;
    restore(&mut sql, "s", "u").await?;
    cluster.cut_power(&ALL, Loss::All).await?;
    assert_eq!(fingerprint(&mut cluster.sql(), "d.u").await?, before);
    compare(&cluster, "d.t", 1).await?;
    until_replicas_are_healthy(&cluster).await
}

/// Each load takes another way: it creates its tablets, adds to them, overwrites them, or has too many for single syncs.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_load_is_durable_without_syncing_the_files_of_others() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(0).power_cuts().start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    for (table, buckets) in [("few", 3), ("many", 70)] {
        let layout = format!("DISTRIBUTED BY HASH(k) BUCKETS {buckets} PROPERTIES ('replication_num' = '1')");
        sql.run(&format!("CREATE TABLE d.{table} (k INT) {layout}")).await?;
    }
    let values = (1..=500).map(|k| format!("({k})")).collect::<Vec<_>>().join(", ");
    for (verb, table, loss, sum) in [
        ("INTO", "few", Loss::All, "125250"),
        ("INTO", "few", Loss::Bytes, "250500"),
        ("INTO", "few", Loss::All, "375750"),
        ("OVERWRITE TABLE", "few", Loss::All, "125250"),
        ("INTO", "many", Loss::All, "125250"),
    ] {
        let foreign = cluster.node("be-1").data.join("foreign");
        std::fs::write(&foreign, "unsynced")?;
        cluster.sql().run(&format!("INSERT {verb} d.{table} VALUES {values}")).await?;
        cluster.cut_power(&["fe-1", "be-1"], loss).await?;
        assert_eq!(cluster.sql().scalar(&format!("SELECT sum(k) FROM d.{table}")).await?, sum);
        assert_eq!(std::fs::read(&foreign).is_ok_and(|bytes| !bytes.is_empty()), table == "many", "{verb} {table}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_committed_load_is_published_from_its_staged_rows_after_a_power_loss() -> Outcome {
    let cluster = Cluster::builder().backends(1).brokers(0).power_cuts().start().await?;
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run("CREATE TABLE d.t (k INT) DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '1')").await?;
    let tablet = sql.query("SHOW TABLETS FROM d.t").await?.pop().context("no tablet")?.get("TabletId").to_owned();
    // A directory in the place of the new meta makes every publish fail. It is not synced, so the cut removes it.
    std::fs::create_dir_all(cluster.node("be-1").data.join(format!("data/{tablet}/meta.tmp")))?;
    let publish_failed = eventually("the publish fails", LIMIT, || async {
        ensure!(cluster.logs().contains("meta.tmp"), "{}", cluster.logs());
        Ok(())
    });
    tokio::select! {
        failed = publish_failed => failed?,
        inserted = sql.run("INSERT INTO d.t VALUES (1), (2)") => inserted?,
    }
    cluster.cut_power(&["be-1"], Loss::All).await?;
    eventually("the load is published", LIMIT, || async {
        let sum = cluster.sql().scalar("SELECT sum(k) FROM d.t").await?;
        ensure!(sum == "3", "{sum}");
        Ok(())
    })
    .await
}

fn number(name: &str, default: u64) -> anyhow::Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().with_context(|| format!("{name} is no number")))
}

/// Pick a pseudo-random element and advance the seed.
fn pick<'a, T: ?Sized>(seed: &mut u64, from: &[&'a T]) -> &'a T {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    from[(*seed >> 33) as usize % from.len()]
}

/// Cut the power during loads, with a job in a random state. The job must finish, and no acknowledged data may be lost.
#[allow(clippy::print_stdout, reason = "what a test shows that is run with --nocapture")]
async fn round(cluster: &Arc<Cluster>, holds: &Path, seed: &mut u64, round: u64, loads: &Arc<AtomicU64>) -> Outcome {
    let backup =
        ["PENDING", "SNAPSHOTING.begun", "UPLOADING.begun", "SAVE_META.begun", "UPLOAD_INFO", "UPLOAD_INFO.begun"];
    let from_backup = ["PENDING", "SNAPSHOTING.begun", "DOWNLOADING.begun", "COMMIT", "COMMIT.begun", "COMMITTING"];
    let (is_backup, when) = match round % 2 {
        0 => (true, pick(seed, &backup)),
        _ => (false, pick(seed, &from_backup)),
    };
    let victims: &[&str] = pick(seed, &[&ALL, &ALL[1..2], &ALL[..1], &ALL[1..4]]);
    let loss = *pick(seed, &[&Loss::All, &Loss::Bytes]);
    let story =
        format!("{victims:?} without power, {loss:?}, {} at {when}", if is_backup { "BACKUP" } else { "RESTORE" });
    println!("round {round}: {story}");

    let before = loads.load(Ordering::Relaxed);
    let stop = Arc::new(tokio::sync::Notify::new());
    let loader = {
        let (cluster, loads, stop) = (Arc::clone(cluster), Arc::clone(loads), Arc::clone(&stop));
        tokio::spawn(async move {
            let stopped = stop.notified();
            tokio::pin!(stopped);
            while futures::poll!(&mut stopped).is_pending() {
                load(&cluster, "t", loads.load(Ordering::Relaxed)).await?;
                loads.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        })
    };
    std::fs::write(holds.join(when), "")?;
    let (label, table, mut sql) = (format!("s{round}"), format!("r{round}"), cluster.sql());
    let (show, state) = (if is_backup { BACKUP } else { RESTORE }, when.trim_end_matches(".begun"));
    if is_backup {
        sql.run(&format!("BACKUP SNAPSHOT d.{label} TO r ON (t)")).await?;
    } else {
        let timestamp = sql.timestamp("r", "s").await?;
        let properties = format!("PROPERTIES ('force_download' = 'true', \"backup_timestamp\" = \"{timestamp}\")");
        sql.run(&format!("RESTORE SNAPSHOT d.s FROM r ON (t AS {table}) {properties}")).await?;
    }
    eventually("the job is held, and loads go on", LIMIT, || async {
        let row = cluster.sql().query(show).await?.pop().context("no job")?;
        ensure!(row.get("State") == state && loads.load(Ordering::Relaxed) > before, "{row:?}");
        Ok(())
    })
    .await?;
    cluster.cut_power(victims, loss).await.context(story)?;
    std::fs::remove_file(holds.join(when))?;
    let mut sql = cluster.sql();
    sql.job_finished(show).await?;
    stop.notify_one();
    loader.await??;
    let all = loads.load(Ordering::Relaxed);
    eventually("what was acknowledged is there", LIMIT, || compare(cluster, "d.t", all)).await?;
    if is_backup {
        restore(&mut sql, &label, &table).await?;
        let rows: u64 = sql.scalar(&format!("SELECT count(*) FROM d.{table}")).await?.parse()?;
        ensure!(rows >= before * coffer_tests::loads::ROWS, "{rows} rows of {before} loads");
    } else {
        compare(cluster, &format!("d.{table}"), 1).await?;
    }
    until_replicas_are_healthy(cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_and_loads_continue_after_a_power_loss_at_any_moment() -> Outcome {
    let (rounds, first_seed) = (number("COFFER_POWER_ROUNDS", 4)?, number("COFFER_POWER_SEED", 1)?);
    let holds = tempfile::tempdir()?;
    let cluster = Arc::new(started(&format!("job_hold_dir = {:?}", holds.path())).await?);
    load(&cluster, "t", 0).await?;
    create_repository(&cluster).await?;
    cluster.sql().run("BACKUP SNAPSHOT d.s TO r ON (t)").await?;
    cluster.sql().job_finished(BACKUP).await?;
    let (mut seed, loads) = (first_seed, Arc::new(AtomicU64::new(1)));
    for number in 0..rounds {
        let ended = round(&cluster, holds.path(), &mut seed, number, &loads).await;
        ended.with_context(|| format!("COFFER_POWER_SEED={first_seed}, round {number}"))?;
    }
    Ok(())
}

//! The metric of storage requests, and how the requests of the recommended schedule grow.

use crate::incremental_support::{Site, TIMEOUT};
use anyhow::{Context, Result, ensure};
use coffer_tests::cluster::BROKER;
use coffer_tests::{Cluster, Outcome, eventually, http};
use std::collections::BTreeMap;

const FRONTEND: &str = "coffer_fe_storage_requests_total";
const BACKEND: &str = "coffer_be_storage_requests_total";
/// Requests per activity that depend on timing, such as one more batch of the log.
const SLACK: u64 = 12;
/// Timing also decides how many jobs copy a run's snapshots. Each further one may make this many requests, and so may its
/// retention pass.
const PER_COPY_JOB: u64 = 90;
/// A statement hands the manifests that it has read to at most four waiting restores. So timing decides whether four of eight
/// open the repository and read theirs again, which never happens to two.
const REREAD_MANIFESTS: u64 = 4 * 8;
/// More runs than a repository needs for its first index.
const MAX_RUNS: u64 = 24;
/// Several times as many as a database has without them.
const MORE_PACKS: u64 = 24;

type Counts = BTreeMap<String, u64>;

/// Sums the series of `metrics` over all processes, by the value of `label`. Omits zeros.
async fn sum_by(cluster: &Cluster, metrics: &[&str], label: &str) -> Result<Counts> {
    let (mut counts, label) = (Counts::new(), format!("{label}=\""));
    for node in cluster.nodes() {
        let page = http::get(node, "/metrics").await?.1;
        for line in page.lines().filter(|line| metrics.iter().any(|name| line.starts_with(name))) {
            let (value, _) = line.split_once(&label).and_then(|(_, rest)| rest.split_once('"')).context("no label")?;
            *counts.entry(value.to_owned()).or_default() +=
                line.rsplit_once(' ').context("no count")?.1.parse::<u64>()?;
        }
    }
    counts.retain(|_, count| *count > 0);
    Ok(counts)
}

async fn by_activity(cluster: &Cluster) -> Result<Counts> {
    sum_by(cluster, &[FRONTEND, BACKEND], "activity").await
}

fn count(counts: &Counts, key: &str) -> u64 {
    counts.get(key).copied().unwrap_or(0)
}

async fn create_database(cluster: &Cluster, name: &str) -> Outcome {
    cluster.sql().run(&format!("CREATE DATABASE {name}")).await?;
    let mut sql = cluster.sql().in_database(name);
    let layout = "DUPLICATE KEY(k) DISTRIBUTED BY HASH(k) BUCKETS 1";
    sql.run(&format!("CREATE TABLE t (k INT) {layout} PROPERTIES ('replication_num' = '1')")).await?;
    sql.run("INSERT INTO t VALUES (0)").await
}

async fn settle(cluster: &Cluster) -> Outcome {
    eventually("the schedule is idle", TIMEOUT, || async {
        let row = cluster.sql().query("SHOW BACKUP SCHEDULES").await?.pop().context("no schedule")?;
        let state = ["ArchiveLag", "Activity", "LastError"].map(|column| row.get(column));
        ensure!(state == ["0", "IDLE", "NULL"] && ["0", "NULL"].contains(&row.get("CopyLag")), "{row:?}");
        Ok(())
    })
    .await
}

/// Adds a row to one database, and runs the schedule.
async fn run(cluster: &Cluster) -> Outcome {
    cluster.sql().run("INSERT INTO d0.t VALUES (1)").await?;
    cluster.sql().run("RUN BACKUP SCHEDULE s").await?;
    settle(cluster).await
}

/// The requests of one run, up to the end of its verifications in both repositories.
async fn count_run(cluster: &Cluster) -> Result<Counts> {
    let (before, verified) = (by_activity(cluster).await?, cluster.sql().query("SHOW VERIFY").await?);
    let copied = cluster.sql().query("SHOW COPY").await?;
    run(cluster).await?;
    eventually("both repositories are verified", TIMEOUT, || async {
        let mut jobs = cluster.sql().query("SHOW VERIFY").await?;
        jobs.retain(|job| verified.iter().all(|old| old.get("JobId") != job.get("JobId")));
        ensure!(jobs.len() >= 2 && jobs.iter().all(|job| job.get("State") == "FINISHED"), "{jobs:?}");
        Ok(())
    })
    .await?;
    settle(cluster).await?;
    let (mut after, mut copies) = (by_activity(cluster).await?, cluster.sql().query("SHOW COPY").await?);
    copies.retain(|job| copied.iter().all(|old| old.get("JobId") != job.get("JobId")));
    after.insert("copy jobs".to_owned(), copies.len() as u64);
    Ok(after.iter().map(|(activity, total)| (activity.clone(), total - count(&before, activity))).collect())
}

/// The requests of a new cluster that restores everything.
async fn count_recovery(site: &Site, databases: u64, runs: u64) -> Result<Counts> {
    let (peer, location) = (site.peer().await?, site.cluster.location("safe"));
    let mut sql = peer.cluster.sql();
    sql.run(&format!("CREATE READ ONLY REPOSITORY safe WITH LOCAL ON LOCATION '{location}'")).await?;
    sql.run("RESTORE ALL DATABASES FROM safe").await?;
    for number in 0..databases {
        let show = format!("SHOW RESTORE FROM d{number}");
        eventually("the database is restored", TIMEOUT, || async { peer.cluster.sql().job_finished(&show).await })
            .await?;
    }
    assert_eq!(sql.scalar("SELECT count(*) FROM d0.t").await?, (runs + 1).to_string());
    by_activity(&peer.cluster).await
}

#[derive(Clone, Copy, PartialEq)]
enum Age {
    TwoRuns,
    /// Until the first index is written, at 32 snapshots. Recovery relies on it, and the next one is a minute away.
    Indexed,
}

/// The requests of one run and of a recovery, by activity. Counts stand in for the recommended retention periods.
/// Manual backups give the first database `packs` further packs.
async fn measure(databases: u64, age: Age, packs: u64) -> Result<Counts> {
    let site = Site::small().await?;
    let (cluster, mut sql) = (&site.cluster, site.cluster.sql());
    for number in 0..databases {
        create_database(cluster, &format!("d{number}")).await?;
    }
    for name in ["safe", "offsite"] {
        sql.run(&format!("CREATE REPOSITORY {name} WITH LOCAL ON LOCATION '{}'", cluster.location(name))).await?;
    }
    for number in 0..packs {
        sql.run("INSERT INTO d0.t VALUES (2)").await?;
        sql.run(&format!("BACKUP SNAPSHOT d0.m{number} TO safe PROPERTIES ('type' = 'incremental', 'wait' = 'true')"))
            .await?;
    }
    sql.run(
        "CREATE BACKUP SCHEDULE s FOR ALL DATABASES TO safe EVERY 1 DAY
         PROPERTIES ('continuous' = '1 SECOND', 'continuous_retention' = '7 DAY', 'copy_to' = 'offsite')",
    )
    .await?;
    settle(cluster).await?;
    let (mut runs, index) = (0, cluster.location("safe") + "/__coffer_repository_safe/__coffer_repository_.index");
    while runs < 2 || (age == Age::Indexed && !std::path::Path::new(index.trim_start_matches("file://")).exists()) {
        ensure!(runs < MAX_RUNS, "no index after {runs} runs");
        run(cluster).await?;
        runs += 1;
    }
    ensure!(age == Age::TwoRuns || runs >= 8, "{runs} runs are too few to show growth");
    let recovery = if packs == 0 { count_recovery(&site, databases, runs).await? } else { Counts::new() };

    let rules = format!("'keep_last' = '{runs}', 'copy_keep_last' = '{runs}', 'verify_every' = '7 DAY'");
    sql.run(&format!("ALTER BACKUP SCHEDULE s SET ({rules})")).await?;
    // The first verification reads all metadata.
    count_run(cluster).await?;
    // Taking the cheaper of two runs leaves out the work that timers start.
    let (one, other) = (count_run(cluster).await?, count_run(cluster).await?);
    let of_run = one.iter().map(|(activity, made)| (format!("run: {activity}"), count(&other, activity).min(*made)));
    Ok(of_run.chain(recovery.iter().map(|(activity, made)| (format!("recovery: {activity}"), *made))).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_activity_grows_with_age_or_packs_or_faster_than_the_databases() -> Outcome {
    let (base, old, large, wide) = tokio::try_join!(
        Box::pin(measure(2, Age::TwoRuns, 0)),
        Box::pin(measure(2, Age::Indexed, 0)),
        Box::pin(measure(2, Age::TwoRuns, MORE_PACKS)),
        Box::pin(measure(8, Age::TwoRuns, 0))
    )?;
    for activity in ["backup", "archive", "archive_copy", "copy", "retention", "verify"] {
        assert!(count(&base, &format!("run: {activity}")) > 0, "nothing counts as {activity}: {base:#?}");
    }
    for (what, found, percent) in [("age", &old, 125), ("packs", &large, 110), ("4 times the databases", &wide, 440)] {
        let more_jobs = count(found, "run: copy jobs").saturating_sub(count(&base, "run: copy jobs"));
        let slack = |key: &str| match key {
            "run: copy" | "run: retention" => SLACK + more_jobs * PER_COPY_JOB,
            "recovery: restore" if *found == wide => SLACK + REREAD_MANIFESTS,
            _ => SLACK,
        };
        let grown =
            Vec::from_iter(found.iter().filter(|(key, made)| **made > count(&base, key) * percent / 100 + slack(key)));
        assert!(grown.is_empty(), "{grown:?} grew with {what}\nbase: {base:?}\nfound: {found:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metric_agrees_with_the_requests_that_a_broker_serves() -> Outcome {
    let cluster = Cluster::builder().start().await?;
    create_database(&cluster, "d").await?;
    let mut sql = cluster.sql().in_database("d");
    sql.run(&format!("CREATE REPOSITORY r WITH BROKER {BROKER} ON LOCATION '{}'", cluster.location("r"))).await?;
    for (statement, show) in [
        ("BACKUP SNAPSHOT s TO r", "SHOW BACKUP"),
        ("RESTORE SNAPSHOT s FROM r ON (t AS u) PROPERTIES ('force_download' = 'true')", "SHOW RESTORE"),
        ("VERIFY REPOSITORY r", "SHOW VERIFY"),
    ] {
        sql.run(statement).await?;
        sql.job_finished(show).await?;
    }
    eventually("the counts agree", TIMEOUT, || async {
        let asked = sum_by(&cluster, &[FRONTEND, BACKEND], "kind").await?;
        let served = sum_by(&cluster, &["coffer_broker_requests_total"], "operation").await?;
        let of = |operation| count(&served, operation);
        let expected = [of("read"), of("stat"), of("write") + of("rename"), of("delete") + of("purge")];
        ensure!(["get", "head", "put", "delete"].map(|kind| count(&asked, kind)) == expected, "{asked:?} {served:?}");
        // One request to a broker can list several folders.
        ensure!((of("list")..2 * of("list")).contains(&count(&asked, "list")), "{asked:?} {served:?}");
        Ok(())
    })
    .await?;
    assert_eq!(Vec::from_iter(sum_by(&cluster, &[FRONTEND, BACKEND], "repository").await?.into_keys()), ["r"]);
    assert_eq!(
        Vec::from_iter(sum_by(&cluster, &[BACKEND], "activity").await?.into_keys()),
        ["backup", "restore", "verify"]
    );
    Ok(())
}

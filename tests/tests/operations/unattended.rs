//! Stalled, paused and yielding jobs, as SHOW, the metrics and `cofferctl doctor` report them.

use coffer_tests::data::{create, csv, fingerprint};
use coffer_tests::http::{self, StreamLoad};
use coffer_tests::mysql::Row;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, Sql, advice, eventually};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const SLOW: &str = "SET PROPERTIES ('max_bytes_per_second' = '1K')";
const UNLIMITED: &str = "SET PROPERTIES ('max_bytes_per_second' = '0')";
const PROTECTION: &str = "SHOW PROC '/protection'";

/// Database `d` with table `t`, repositories `near` and `far`, and snapshot `first` in `near`.
async fn backed_up(cluster: &Cluster) -> anyhow::Result<Sql> {
    let mut sql = cluster.sql();
    sql.run("CREATE DATABASE d").await?;
    sql.run(&create("d.t", 2, 1)).await?;
    StreamLoad::new(cluster.frontend(), "d", "t").must_succeed(csv(1, 0, 20_000)).await?;
    for name in ["near", "far"] {
        sql.run(&format!("CREATE REPOSITORY {name} WITH LOCAL ON LOCATION '{}'", cluster.location(name))).await?;
    }
    sql.run("BACKUP SNAPSHOT d.first TO near").await?;
    sql.job_finished("SHOW BACKUP FROM d").await?;
    Ok(sql)
}

/// Waits until `column` of the last row of `show` contains `text`.
async fn until(cluster: &Cluster, show: &str, column: &str, text: &str) -> anyhow::Result<Row> {
    eventually(&format!("{show}: {column} has '{text}'"), LIMIT, || async {
        let row = cluster.sql().query(show).await?.pop().ok_or_else(|| anyhow::anyhow!("no row"))?;
        anyhow::ensure!(row.get(column).contains(text), "{row:?}");
        Ok(row)
    })
    .await
}

async fn doctor(cluster: &Cluster) -> anyhow::Result<String> {
    let mut command = tokio::process::Command::new(program("cofferctl")?);
    command.args(["doctor", "--mysql", &cluster.frontend().mysql, "--config-dir"]).arg(cluster.dir().join("none"));
    let text = String::from_utf8(command.output().await?.stdout)?;
    Ok(text
        .lines()
        .filter(|line| {
            ["PROBLEM  backups", "PROBLEM  brokers", "PROBLEM  jobs"].iter().any(|start| line.starts_with(start))
        })
        .collect::<Vec<_>>()
        .join("\n"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_schedule_is_reported_everywhere_and_gives_way() -> Outcome {
    let cluster = Cluster::builder().brokers(0).timeout_ms("COFFER_STALL_AFTER_MS", 3_000).start().await?;
    let mut sql = backed_up(&cluster).await?;
    assert_eq!(doctor(&cluster).await?, "");
    sql.run(&format!("ALTER REPOSITORY far {SLOW}")).await?;
    sql.run("CREATE BACKUP SCHEDULE offsite FOR DATABASE d TO far EVERY 1 DAY").await?;
    sql.run("RUN BACKUP SCHEDULE offsite").await?;
    until(&cluster, "SHOW BACKUP FROM d WHERE SnapshotName LIKE 'offsite%'", "State", "UPLOADING").await?;

    // An empty directory takes the repository's place, as when its file system is unmounted.
    let (mount, away) = (cluster.repos().join("far"), cluster.repos().join("away"));
    std::fs::rename(&mount, &away)?;
    std::fs::create_dir(&mount)?;
    sql.run(&format!("ALTER REPOSITORY far {UNLIMITED}")).await?;
    let job = until(&cluster, "SHOW BACKUP FROM d", "Activity", "STALLED").await?;
    assert!(job.get("Cause").starts_with("No progress since"), "{job:?}");
    let offsite = "SHOW BACKUP SCHEDULES LIKE 'offsite'";
    assert_eq!(until(&cluster, offsite, "LastError", "is stalled").await?.get("Activity"), "RUNNING");
    assert_eq!(until(&cluster, PROTECTION, "Cause", "STALLED").await?.get("Status"), "WARNING");
    let (_, metrics) = http::get(cluster.frontend(), "/metrics").await?;
    for line in ["backup_health{cause=\"stalled\",database=\"d\"} 1", "backup_schedule_failed{schedule=\"offsite\"} 1"]
    {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }
    let screen = advice::reported(&cluster, "STALLED").await?;
    let said = doctor(&cluster).await?;
    assert!(said.lines().count() == 1 && said.contains("repository far"), "{said}");

    sql.run("CREATE BACKUP SCHEDULE onsite FOR DATABASE d TO near EVERY 1 DAY").await?;
    sql.run("RUN BACKUP SCHEDULE onsite").await?;
    until(&cluster, "SHOW BACKUP SCHEDULES LIKE 'onsite'", "LastSnapshot", "onsite").await?;
    let stalled = format!("SHOW BACKUP FROM d WHERE SnapshotName = '{}'", job.get("SnapshotName"));
    assert_eq!(until(&cluster, &stalled, "Activity", "YIELDED").await?.get("State"), "CANCELLED");
    assert_eq!(sql.query(PROTECTION).await?[0].get("Status"), "WARNING", "the other schedule still fails");

    // A write that had already checked the repository may have landed in its place. A remount would hide that.
    std::fs::remove_dir_all(&mount)?;
    std::fs::rename(&away, &mount)?;
    assert_eq!(until(&cluster, offsite, "LastSnapshot", "offsite").await?.get("LastError"), "NULL");
    advice::clears(&cluster, &screen, "STALLED").await?;
    assert_eq!(until(&cluster, PROTECTION, "Status", "OK").await?.get("Cause"), "");
    assert_eq!(doctor(&cluster).await?, "");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_jobs_survive_a_restart_and_a_pause_expires() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = backed_up(&cluster).await?;
    let restore = "RESTORE SNAPSHOT d.s FROM far ON (t AS u) PROPERTIES ('force_download' = 'true')";
    for (kind, statement, state) in
        [("BACKUP", "BACKUP SNAPSHOT d.s TO far", "UPLOADING"), ("RESTORE", restore, "DOWNLOADING")]
    {
        let show = format!("SHOW {kind} FROM d");
        sql.run("ALTER REPOSITORY far SET PROPERTIES ('max_bytes_per_second' = '20K')").await?;
        sql.run(statement).await?;
        let job = until(&cluster, &show, "State", state).await?;
        if kind == "RESTORE" {
            let staged = cluster.of("be-").next().unwrap().data.join("restore").join(job.get("JobId"));
            eventually("a tablet is complete before the task ends, so that the pause keeps it", LIMIT, || async {
                let mut names = std::fs::read_dir(&staged)?.flatten().map(|entry| entry.file_name());
                anyhow::ensure!(names.any(|name| name.to_string_lossy().parse::<u64>().is_ok()), "none yet");
                Ok(())
            })
            .await?;
        }
        sql.run(&format!("PAUSE {kind} FROM d")).await?;
        let before = until(&cluster, &show, "Activity", "PAUSED").await?;
        sql.run(&format!("ALTER REPOSITORY far {UNLIMITED}")).await?;
        cluster.crash(&cluster.frontend().name).await?;
        cluster.until_alive().await?;
        sql = cluster.sql();
        // A job in another database runs from start to end, while the paused one stands still.
        sql.run(&format!("RESTORE DATABASE d AS beside_{kind} FROM near")).await?;
        sql.job_finished(&format!("SHOW RESTORE FROM beside_{kind}")).await?;
        let after = until(&cluster, &show, "Activity", "PAUSED").await?;
        assert_eq!((after.get("State"), after.get("BytesDone")), (state, before.get("BytesDone")));
        assert!(
            sql.query(PROTECTION)
                .await?
                .iter()
                .any(|row| row.get("DbName") == "d" && row.get("Cause").contains("PAUSED"))
        );
        sql.run(if kind == "BACKUP" { "RESUME BACKUP FROM d" } else { "PAUSE RESTORE FROM d FOR 1 SECOND" }).await?;
        assert_eq!(sql.job_finished(&show).await?.get("Activity"), "FINISHED");
    }
    assert_eq!(fingerprint(&mut sql, "d.u").await?, fingerprint(&mut sql, "d.t").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_interrupts_a_scheduled_backup_which_repeats() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = backed_up(&cluster).await?;
    sql.run(&format!("ALTER REPOSITORY far {SLOW}")).await?;
    sql.run("CREATE BACKUP SCHEDULE offsite FOR DATABASE d TO far EVERY 1 DAY").await?;
    sql.run("RUN BACKUP SCHEDULE offsite").await?;
    let runs = "SHOW BACKUP FROM d WHERE SnapshotName LIKE 'offsite%'";
    until(&cluster, runs, "State", "UPLOADING").await?;
    sql.run("RESTORE SNAPSHOT d.first FROM near ON (t AS u)").await?;
    sql.job_finished("SHOW RESTORE FROM d").await?;
    assert_eq!(sql.query(runs).await?[0].get("Activity"), "YIELDED");
    assert_eq!(sql.query("SHOW BACKUP SCHEDULES").await?[0].get("LastError"), "NULL");

    // The repeated run is slow too, until the limit is confined to an hour that is half a day away.
    until(&cluster, runs, "Activity", "RUNNING").await?;
    let hour = (std::time::UNIX_EPOCH.elapsed()?.as_secs() / 3_600 + 12) % 24;
    sql.run(&format!("ALTER REPOSITORY far SET PROPERTIES ('rate_limit_hours' = '{hour}-{}')", hour + 1)).await?;
    until(&cluster, "SHOW BACKUP SCHEDULES", "LastSnapshot", "offsite").await?;
    assert!(
        until(&cluster, "SHOW REPOSITORIES", "RateLimitHours", "UTC").await?.get("MaxUploadBytesPerSecond") == "1024"
    );
    assert_eq!(sql.query(PROTECTION).await?[0].get("Status"), "OK");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lowered_keep_count_does_not_rely_on_a_broken_snapshot() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = backed_up(&cluster).await?;
    sql.run(
        "CREATE BACKUP SCHEDULE s FOR DATABASE d TO far EVERY 1 DAY PROPERTIES ('type' = 'full', 'keep_last' = '5')",
    )
    .await?;
    let (schedules, packs) = ("SHOW BACKUP SCHEDULES", cluster.repos().join("far/__coffer_repository_far/packs"));
    let folders =
        || -> Vec<_> { std::fs::read_dir(&packs).into_iter().flatten().flatten().map(|entry| entry.path()).collect() };
    let mut older = Vec::new();
    for _ in 0..2 {
        older = folders();
        sql.run("RUN BACKUP SCHEDULE s").await?;
        until(&cluster, schedules, "Activity", "IDLE").await?;
    }
    let (newest, aside) =
        (folders().into_iter().find(|folder| !older.contains(folder)).unwrap(), cluster.dir().join("aside"));
    std::fs::rename(&newest, &aside)?;
    sql.run("ALTER BACKUP SCHEDULE s SET ('keep_last' = '1')").await?;
    until(&cluster, schedules, "LastError", "older snapshots were kept").await?;
    assert_eq!(sql.query("SHOW SNAPSHOT ON far").await?.len(), 2);

    std::fs::rename(&aside, &newest)?;
    sql.run("ALTER BACKUP SCHEDULE s SET ('keep_daily' = '1')").await?;
    assert_eq!(until(&cluster, schedules, "Activity", "IDLE").await?.get("LastError"), "NULL");
    assert_eq!(sql.query("SHOW SNAPSHOT ON far").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_reuses_a_damaged_pack_expires_nothing() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let (mut sql, schedules) = (backed_up(&cluster).await?, "SHOW BACKUP SCHEDULES");
    sql.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO far EVERY 1 DAY PROPERTIES ('keep_last' = '1')").await?;
    sql.run("RUN BACKUP SCHEDULE s").await?;
    until(&cluster, schedules, "Activity", "IDLE").await?;
    let mut pack = cluster.repos().join("far/__coffer_repository_far/packs");
    while pack.is_dir() {
        pack = std::fs::read_dir(&pack)?.next().unwrap()?.path();
    }
    let mut bytes = std::fs::read(&pack)?;
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&pack, bytes)?;
    sql.run("RUN BACKUP SCHEDULE s").await?;
    until(&cluster, schedules, "LastError", &pack.file_name().unwrap().to_string_lossy()).await?;
    assert_eq!(sql.query("SHOW SNAPSHOT ON far").await?.len(), 2);

    // Follow the error's advice.
    sql.run("VERIFY REPOSITORY far").await?;
    until(&cluster, "SHOW VERIFY", "State", "FINISHED").await?;
    sql.run("RUN BACKUP SCHEDULE s").await?;
    assert_eq!(until(&cluster, schedules, "Activity", "IDLE").await?.get("LastError"), "NULL");
    assert_eq!(sql.query("SHOW SNAPSHOT ON far").await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_found_by_database_and_pattern() -> Outcome {
    let cluster = Cluster::builder().brokers(0).start().await?;
    let mut sql = backed_up(&cluster).await?;
    sql.run("CREATE DATABASE e").await?;
    sql.run("BACKUP SNAPSHOT e.fifth TO near").await?;
    sql.job_finished("SHOW BACKUP FROM e").await?;
    for (filter, labels) in [
        ("WHERE DATABASE = 'e'", "fifth"),
        ("WHERE SNAPSHOT LIKE 'fi%'", "fifth first"),
        ("LIKE 'fi%' WHERE Database = 'd'", "first"),
        ("WHERE SNAPSHOT = 'first' AND DATABASE LIKE 'e%'", ""),
    ] {
        let rows = sql.query(&format!("SHOW SNAPSHOT ON near {filter}")).await?;
        assert_eq!(rows.iter().map(|row| row.get("Snapshot")).collect::<Vec<_>>().join(" "), labels, "{filter}");
    }
    Ok(())
}

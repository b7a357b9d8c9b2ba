//! What health, the log and a recovery say about a database that has a standby, is one, or has moved.

use super::pair::{Pair, READ_ONLY, attach, is_writable, wait_for_schedules};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, advice};

async fn health(cluster: &Cluster) -> anyhow::Result<Row> {
    Ok(cluster.sql().query("SHOW PROC '/protection/shop'").await?.remove(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_protect_nothing_clear_no_warning_and_weaken_nothing() -> Outcome {
    let pair = Pair::local().await?;
    let (mut source, mut target) = (pair.source.sql(), pair.target.sql());
    source.run("ALTER DATABASE shop SET PROPERTIES ('cofferctl.for_migration' = '0')").await?;
    source.run("BACKUP SNAPSHOT shop.migrate_shop_1_2 TO r").await?;
    source.job_finished("SHOW BACKUP FROM shop").await?;
    let hold = pair.hold("source", "UPLOADING")?;
    source.run("BACKUP SNAPSHOT shop.cancelled TO r").await?;
    source.run("CANCEL BACKUP FROM shop").await?;
    std::fs::remove_file(hold)?;

    let mut follower = pair.follow(&["--accounts"])?;
    // More than the cluster remembers of jobs and backups.
    while source.query("SHOW BACKUP LOG ON r WHERE Kind = 'DROP'").await?.len() < 20 {
        pair.next_pass().await?;
    }
    follower.kill().await?;
    let (here, there) = (health(&pair.source).await?, health(&pair.target).await?);
    assert_eq!((here.get("Snapshot"), here.get("Cause")), ("migrate_shop_1_2", "CANCELLED"));
    assert!(
        here.get("Detail").contains(&format!("standby at {}, with a lag", pair.target.frontend().mysql)),
        "{here:?}"
    );
    assert!(
        there.get("Detail").contains(&format!("standby of {}, with a lag", pair.source.frontend().mysql)),
        "{there:?}"
    );

    source.job_end("SHOW BACKUP FROM shop").await?;
    source.run("DROP SNAPSHOT migrate_shop_1_2 ON r").await?;
    assert_eq!(health(&pair.source).await?.get("Verdict"), "UNPROTECTED");
    let drops = source.query("SHOW BACKUP LOG ON r WHERE Kind = 'DROP'").await?;
    let weakening =
        Vec::from_iter(drops.iter().filter(|row| row.get("Weakens") == "true").map(|row| row.get("Snapshot")));
    assert!(drops.len() > 20 && weakening == ["migrate_shop_1_2"], "{drops:?}");
    let snapshots = source.query("SHOW SNAPSHOT ON r").await?;
    assert!(snapshots.iter().all(|row| row.get("State") != "OK" || row.get("Purpose") == "MIGRATION"), "{snapshots:?}");
    source.run("RESTORE DATABASE shop AS again FROM r").await?;
    source.job_finished("SHOW RESTORE FROM again").await?;

    target.job_end("SHOW RESTORE FROM shop").await?;
    source.run("ALTER DATABASE shop SET PROPERTIES ('cofferctl.standby.m' = '2020-01-01-00-00-00 far:9030')").await?;
    target.run("ALTER DATABASE shop SET PROPERTIES ('standby_timestamp' = '2020-01-01-00-00-00')").await?;
    for cluster in [&pair.source, &pair.target] {
        assert!(health(cluster).await?.get("Cause").contains("STANDBY_BEHIND"));
    }
    let screen = advice::reported(&pair.target, "STANDBY_BEHIND").await?;
    assert!(screen.contains("Start cofferctl migrate --follow"), "{screen}");
    let mut follower = pair.follow(&["--accounts"])?;
    advice::clears(&pair.target, &screen, "STANDBY_BEHIND").await?;
    follower.kill().await?;
    Ok(())
}

/// Recovers the cluster that wrote to `repository`. Returns the plan, and whether `shop` then takes writes.
async fn recover(pair: &Pair, repository: &str, clause: &str) -> anyhow::Result<(String, bool)> {
    let root = pair.location("").replace("file://", "");
    let cluster = Cluster::builder().config("broker", &format!("local_roots = [{root:?}]")).start().await?;
    let mut sql = cluster.sql();
    sql.run(&attach("READ ONLY", repository, &pair.location(repository))).await?;
    let plan = sql.table(&format!("RESTORE ALL DATABASES FROM {repository} {clause}")).await?.concat().join(" ");
    sql.job_finished("SHOW RESTORE FROM shop").await?;
    Ok((plan, is_writable(&cluster).await?))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_database_stays_moved_until_it_fails_back() -> Outcome {
    let mut pair = Pair::local().await?;
    let (mut old, mut new, address) = (pair.source.sql(), pair.target.sql(), pair.target.frontend().mysql.clone());
    old.run(&attach("", "own", &pair.location("own"))).await?;
    old.run("CREATE BACKUP SCHEDULE s FOR ALL DATABASES TO own EVERY 1 WEEK").await?;
    old.run("RUN BACKUP SCHEDULE s").await?;
    wait_for_schedules(&pair.source).await?;
    let before = format!("AS OF '{}'", old.scalar("SELECT now(3)").await?);
    pair.run(&["--cutover"], 0).await?;
    wait_for_schedules(&pair.source).await?;
    let moved = health(&pair.source).await?;
    assert!(moved.get("Verdict") == "MOVED" && moved.get("Detail").contains(&address), "{moved:?}");
    // Repository `r` has only the snapshot from the write pause.
    for (repository, clause) in [("own", ""), ("own", before.as_str()), ("r", "")] {
        let (plan, is_open) = recover(&pair, repository, clause).await?;
        assert!(!is_open && plan.contains(&format!("cut over to {address}")), "{repository} {clause}: {plan}");
    }
    old.run(&format!("RESTORE SNAPSHOT plain.{} FROM own", moved.get("Snapshot"))).await?;
    assert!(old.job_finished("SHOW RESTORE FROM plain").await?.get("Warnings").contains(&address));
    old.run("DROP DATABASE plain FORCE").await?;

    old.run("ALTER DATABASE shop SET PROPERTIES ('standby' = 'true')").await?;
    old.run("RUN BACKUP SCHEDULE s").await?;
    wait_for_schedules(&pair.source).await?;
    let (plan, is_open) = recover(&pair, "own", "").await?;
    assert!(!is_open && plan.contains("was a standby"), "{plan}");

    new.run("DROP REPOSITORY r").await?;
    new.run(&attach("", "r", &pair.location("r"))).await?;
    pair.reverse()?;
    pair.run(&["--cutover"], 0).await?;
    wait_for_schedules(&pair.target).await?;
    assert_eq!(
        (health(&pair.target).await?.get("Verdict"), new.error("DROP TABLE shop.sales").await?.code),
        ("SAFE", READ_ONLY)
    );
    let (plan, is_open) = recover(&pair, "own", "").await?;
    assert!(is_open && !plan.contains("read-only"), "{plan}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_to_an_earlier_time_knows_of_every_later_role() -> Outcome {
    let pair = Pair::local().await?;
    let mut old = pair.source.sql();
    for statement in [
        &attach("", "own", &pair.location("own")),
        "CREATE DATABASE vacant",
        "CREATE DATABASE renamed",
        "CREATE BACKUP SCHEDULE s FOR ALL DATABASES TO own EVERY 1 WEEK",
        "CREATE BACKUP SCHEDULE idle FOR DATABASE shop TO r EVERY 1 WEEK",
        "PAUSE BACKUP SCHEDULE idle",
        "RUN BACKUP SCHEDULE idle",
        "RUN BACKUP SCHEDULE s",
    ] {
        old.run(statement).await?;
    }
    wait_for_schedules(&pair.source).await?;
    let before = format!("AS OF '{}'", old.scalar("SELECT now(3)").await?);
    let mut follower = pair.follow(&["--all-databases"])?;
    pair.next_pass().await?;
    follower.kill().await?;
    old.job_end("SHOW BACKUP FROM renamed").await?;
    old.run("ALTER DATABASE renamed RENAME other").await?;
    let said = pair.run(&["--all-databases", "--cutover"], 0).await?;
    assert!(said.contains("standby renamed and its snapshots"), "{said}");
    assert_eq!(pair.file("report.json")?["protection"]["on_source_now"][0], "RUN BACKUP SCHEDULE `idle`");
    wait_for_schedules(&pair.source).await?;
    for (change, warning, is_open) in
        [("'read_only' = 'false'", "it was later cut over", true), ("'standby' = 'true'", "it was a standby", false)]
    {
        old.run(&format!("ALTER DATABASE shop SET PROPERTIES ({change})")).await?;
        wait_for_schedules(&pair.source).await?;
        let (plan, takes_writes) = recover(&pair, "own", &before).await?;
        assert!(
            takes_writes == is_open && plan.contains(warning) && plan.contains("ALTER DATABASE `vacant`"),
            "{plan}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_schedule_before_its_copy_has_the_last_run_warns() -> Outcome {
    let pair = Pair::local().await?;
    let mut sql = pair.source.sql();
    sql.run(&attach("", "own", &pair.location("own"))).await?;
    for (rate, warns) in [("0", false), ("1K", true)] {
        sql.run(&format!("ALTER REPOSITORY r SET PROPERTIES ('max_bytes_per_second' = '{rate}')")).await?;
        sql.run("CREATE BACKUP SCHEDULE s FOR DATABASE shop TO r EVERY 1 WEEK PROPERTIES ('copy_to' = 'own', 'full_every' = '1')").await?;
        sql.run("RUN BACKUP SCHEDULE s").await?;
        if !warns {
            wait_for_schedules(&pair.source).await?;
        }
        sql.run("DROP BACKUP SCHEDULE s").await?;
        let warnings = sql.table("SHOW WARNINGS").await?.concat().join(" ");
        assert_eq!(warnings.contains("The schedule's"), warns, "{warnings}");
    }
    Ok(())
}

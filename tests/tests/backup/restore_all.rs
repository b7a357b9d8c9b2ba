//! RESTORE ALL DATABASES.

use crate::incremental_support::{Database, Site, TIMEOUT, contents};
use anyhow::{Result, ensure};
use coffer_tests::{Outcome, eventually};

const RESTORE: &str = "RESTORE ALL DATABASES FROM d";
const SCHEDULE: &str = "CREATE BACKUP SCHEDULE d FOR ALL DATABASES TO d EVERY 1 DAY";

/// Runs the statement on `site`, waits for its jobs, and returns "ACTION name" for each database.
async fn recover(site: &Site, statement: &str) -> Result<Vec<String>> {
    let (mut sql, mut done) = (site.cluster.sql(), Vec::new());
    for row in sql.query(statement).await?.iter().filter(|row| row.get("Type") == "DATABASE") {
        if row.get("Action") == "RESTORE" && !statement.starts_with("EXPLAIN") {
            sql.job_finished(&format!("SHOW RESTORE FROM {}", row.get("Name"))).await?;
        }
        done.push(format!("{} {}", row.get("Action"), row.get("Name")));
    }
    Ok(done)
}

async fn attach<'a>(db: &Database<'a>, site: &'a Site) -> Result<Database<'a>> {
    let mut there = db.clone();
    there.site = site;
    site.cluster.sql().run(&db.create_repository).await.map(|()| there)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_databases_of_that_time_come_back_with_their_accounts() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.load("t", 1).await?;
    for name in ["dropped", "emptied", "old_name"] {
        db.moments(&[&format!("CREATE DATABASE {name}"), &format!("CREATE TABLE {name}.t LIKE d.t")]).await?;
    }
    db.moments(&["CREATE USER app IDENTIFIED BY 'pw'", "GRANT SELECT_PRIV ON d.* TO app", SCHEDULE]).await?;
    db.run_schedule().await?;
    let earlier = db.moment().await?;
    db.moments(&[
        "DROP DATABASE dropped",
        "DROP TABLE emptied.t",
        "ALTER DATABASE old_name RENAME renamed",
        "CREATE DATABASE unused",
    ])
    .await?;
    db.load("t", 1).await?;
    db.run_schedule().await?;
    db.moments(&["CREATE DATABASE missed", "CREATE TABLE missed.t LIKE d.t", "BACKUP GLOBAL SNAPSHOT g TO d"]).await?;

    let there = attach(&db, &other).await?;
    let explained = recover(&other, &format!("EXPLAIN {RESTORE} AS OF '{}'", earlier.time)).await?;
    assert_eq!(explained, ["RESTORE d", "RESTORE dropped", "RESTORE emptied", "RESTORE old_name"]);
    let refusal = other.cluster.sql().error(RESTORE).await?.message;
    assert!(refusal.contains("database 'missed'") && refusal.contains("allow_partial"), "{refusal}");
    assert_eq!(other.cluster.sql().table("SHOW DATABASES").await?, [["information_schema"]]);

    let partial = format!("{RESTORE} PROPERTIES ('allow_partial' = 'true')");
    assert_eq!(
        recover(&other, &partial).await?,
        ["RESTORE d", "CREATE emptied", "RESTORE renamed", "CREATE unused", "FAIL missed"]
    );
    assert_eq!(contents(there.sql().as_user("app", "pw")).await?, contents(db.sql()).await?);
    assert_eq!(
        recover(&other, &partial).await?,
        ["KEEP d", "UNCHANGED emptied", "KEEP renamed", "UNCHANGED unused", "FAIL missed"]
    );
    assert!(format!("{:?}", there.sql().query(&partial).await?).contains("root is left without a password"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_for_many_databases_leaves_an_index_and_each_comes_back_with_its_own_rows() -> Outcome {
    let site = Site::small().await?;
    let (db, other) = (site.database("d").await?, site.peer().await?);
    let mut sql = db.sql();
    for number in 0..33 {
        sql.run(&format!("CREATE DATABASE d{number}")).await?;
        sql.run(&format!(
            "CREATE TABLE d{number}.t (k INT) DISTRIBUTED BY HASH(k) BUCKETS 1 PROPERTIES ('replication_num' = '1')"
        ))
        .await?;
        sql.run(&format!("INSERT INTO d{number}.t VALUES ({number})")).await?;
    }
    db.run(SCHEDULE).await?;
    db.run_schedule().await?;
    eventually("the index", TIMEOUT, || async {
        ensure!(!db.files("__coffer_repository_.index").is_empty(), "it has no batch");
        Ok(())
    })
    .await?;
    let mut there = attach(&db, &other).await?.site.cluster.sql();
    there.run("RESTORE DATABASE d7 FROM d").await?;
    there.job_finished("SHOW RESTORE FROM d7").await?;
    assert_eq!(recover(&other, RESTORE).await?.iter().filter(|done| done.starts_with("RESTORE")).count(), 33);
    for number in 0..33 {
        assert_eq!(there.table(&format!("SELECT k FROM d{number}.t")).await?, [[number.to_string()]]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_and_old_snapshots_expire_only_once_the_schedule_is_resumed() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    let table = |name: &str, properties: &str| {
        format!(
        "CREATE TABLE {name} (day DATE) PARTITION BY RANGE(day) (PARTITION p1 VALUES [('2001-01-01'), ('2001-01-02')),
         PARTITION p2 VALUES [('2001-01-02'), ('2001-01-03'))) DISTRIBUTED BY HASH(day) BUCKETS 1
         PROPERTIES ('replication_num' = '1', 'colocate_with' = 'g', {properties})")
    };
    let dynamic =
        "'dynamic_partition.enable' = 'true', 'dynamic_partition.time_unit' = 'DAY', 'dynamic_partition.start' = '-3',
         'dynamic_partition.end' = '1', 'dynamic_partition.prefix' = 'p'";
    db.run("ALTER DATABASE d SET PROPERTIES ('pause_partition_drops' = 'true')").await?;
    db.moments(&[
        &table("a", "'partition_live_number' = '1'"),
        &table("b", dynamic),
        "INSERT INTO a VALUES ('2001-01-01')",
        "INSERT INTO b VALUES ('2001-01-01')",
    ])
    .await?;
    db.run(&format!("{SCHEDULE} PROPERTIES ('keep_last' = '1')")).await?;
    db.load("t", 1).await?;
    let old = db.run_schedule().await?;

    let there = attach(&db, &other).await?;
    recover(&other, RESTORE).await?;
    eventually("the partitions were checked", TIMEOUT, || async {
        let tables = format!("{:?}", there.sql().query("SHOW DYNAMIC PARTITION TABLES").await?);
        ensure!(tables.contains("old partitions are kept"), "{tables}");
        Ok(())
    })
    .await?;
    assert_eq!(contents(there.sql()).await?, contents(db.sql()).await?);
    assert_eq!(there.sql().table("SHOW CREATE TABLE a").await?, db.sql().table("SHOW CREATE TABLE a").await?);
    there.wait_for_schedule(|row| row.get("State") == "PAUSED").await?;
    there.run_schedule().await?;
    assert!(there.labels_in("d").await?.contains(&old));
    assert_eq!(
        recover(&other, &format!("EXPLAIN {RESTORE}")).await?,
        ["KEEP d"],
        "two clusters, but one replaced the other"
    );

    there.run("RESUME BACKUP SCHEDULE d").await?;
    there.run_schedule().await?;
    assert_eq!(there.labels_in("d").await?.len(), 2, "one snapshot of the database and a global one");
    eventually("the old partitions expire", TIMEOUT, || async {
        ensure!(there.sql().query("SELECT * FROM a UNION ALL SELECT * FROM b").await?.is_empty());
        Ok(())
    })
    .await?;

    // The first cluster turns out to be alive.
    let alive = db.run_schedule().await?;
    there.run_schedule().await?;
    assert!(there.labels_in("d").await?.contains(&alive));
    there.check_refused(RESTORE, "cluster_id").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_changes_are_restored_without_a_global_snapshot() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.start_archive("1 SECOND").await?;
    db.load("t", 1).await?;
    let before = db.moment().await?;
    db.run("DELETE FROM t WHERE k >= 0").await?;
    db.wait_for_archive().await?;
    let there = attach(&db, &other).await?;
    let newest = format!("{:?}", other.cluster.sql().query(&format!("EXPLAIN {RESTORE}")).await?);
    assert!(newest.contains("as of 2") && !newest.contains("last record"), "{newest}");
    assert_eq!(recover(&other, &format!("{RESTORE} AS OF '{}'", before.time)).await?, ["RESTORE d"]);
    assert_eq!(contents(there.sql()).await?, before.rows);
    assert!(format!("{:?}", there.sql().query(RESTORE).await?).contains("no global snapshot"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_schedule_keeps_the_snapshots_whose_rows_were_not_restored() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.run(SCHEDULE).await?;
    let namesake = db.run_schedule().await?;
    db.run("DROP DATABASE d").await?;
    site.cluster.sql().run("CREATE DATABASE d").await?;
    db.create_table("t", "DUPLICATE").await?;
    db.load("t", 1).await?;
    let (restored, then) = (db.run_schedule().await?, db.moment().await?);
    db.load("t", 1).await?;
    let later = db.run_schedule().await?;

    let there = attach(&db, &other).await?;
    recover(&other, &format!("{RESTORE} AS OF '{}'", then.time)).await?;
    there.moments(&["ALTER BACKUP SCHEDULE d SET ('keep_last' = '1')", "RESUME BACKUP SCHEDULE d"]).await?;
    there.run_schedule().await?;
    let labels = there.labels_in("d").await?;
    assert_eq!([namesake, restored, later].map(|label| labels.contains(&label)), [true, false, true]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_failed_to_come_back_is_reported_and_can_be_found() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.load("t", 1).await?;
    db.incremental("s").await?;
    db.moments(&["BACKUP GLOBAL SNAPSHOT g1 TO d", "BACKUP GLOBAL SNAPSHOT g2 TO d"]).await?;
    db.files("packs").iter().try_for_each(|pack| crate::copies::rot(pack))?;

    let there = attach(&db, &other).await?;
    assert!(format!("{:?}", other.cluster.sql().query(RESTORE).await?).contains("older than the accounts"));
    assert_eq!(there.sql().job_end("SHOW RESTORE").await?.get("State"), "CANCELLED");
    assert_eq!(there.sql().query("SHOW PROC '/protection'").await?[0].get("Cause"), "FAILING");
    there.run("BACKUP GLOBAL SNAPSHOT g3 TO d").await?;
    there.check_refused(RESTORE, "only an earlier cluster").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_continuous_schedule_saves_the_accounts_before_its_first_run() -> Outcome {
    let site = Site::small().await?;
    let db = site.database("d").await?;
    db.run(&format!("{SCHEDULE} PROPERTIES ('continuous' = '1 SECOND')")).await?;
    eventually("there is a global snapshot", TIMEOUT, || async {
        ensure!(db.labels_in("d").await?.iter().any(|label| label.contains("_global")));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshots_of_a_schedule_with_exclude_win_over_an_archive_that_has_ended() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.run("CREATE TABLE scratch LIKE t").await?;
    db.start_archive("1 SECOND").await?;
    db.run("BACKUP GLOBAL SNAPSHOT g TO d").await?;
    db.run("DROP BACKUP SCHEDULE d").await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EXCLUDE (scratch) EVERY 1 DAY").await?;
    db.load("t", 1).await?;
    db.run_schedule().await?;
    db.run("DROP TABLE scratch").await?;
    let there = attach(&db, &other).await?;
    assert_eq!(recover(&other, RESTORE).await?, ["RESTORE d"]);
    assert_eq!(contents(there.sql()).await?, contents(db.sql()).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_falls_short_of_its_time_warns_and_exact_refuses_it() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.load_and_back_up("manual").await?;
    db.load("t", 1).await?;
    let (unarchived, there) = (db.moment().await?.time, attach(&db, &other).await?);
    let restore = |time: &str, exact| {
        format!("EXPLAIN RESTORE DATABASE d AS past FROM d AS OF '{time}' PROPERTIES ('exact' = '{exact}')")
    };
    for mut sql in [site.cluster.sql(), other.cluster.sql()] {
        assert!(sql.table(&restore(&unarchived, false)).await?.concat().concat().contains("without later changes"));
        let refusal = sql.error(&restore(&unarchived, true)).await?.message;
        let (_, named) = refusal.split_once("AS OF \"").unwrap();
        sql.table(&restore(named.split('"').next().unwrap(), true)).await?;
    }
    let all = format!("EXPLAIN {RESTORE} AS OF '{unarchived}' PROPERTIES ('exact' = 'true')");
    assert_eq!(recover(there.site, &all).await?, ["FAIL d"]);
    db.check_refused("RESTORE DATABASE d FROM d PROPERTIES ('exact' = 'true')", "AS OF").await?;

    db.start_archive("1 SECOND").await?;
    let moments = db.moments(&["DELETE FROM t WHERE k < 3", "DELETE FROM t WHERE k < 6"]).await?;
    // Only the source knows that nothing has changed since the last record.
    let [within, after] = [&moments[0].time, &db.moment().await?.time].map(|time| restore(time, true));
    db.check_refused(&restore("2200-01-01", true), "in the future when it is read in the session's time zone, UTC")
        .await?;
    assert!(db.sql().table(&restore("2200-01-01", false)).await?.concat().concat().contains("in the future"));
    db.sql().table(&after).await?;
    other.cluster.sql().table(&within).await?;
    assert!(other.cluster.sql().error(&after).await?.message.contains("exactly"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_meets_damage_records_it_and_names_a_point_that_does_not_share_it() -> Outcome {
    let site = Site::small().await?;
    let (mut db, other) = (site.database("d").await?, site.peer().await?);
    db.load_and_back_up("intact").await?;
    let before = db.files("packs");
    db.load_and_back_up("shares").await?;
    let shared = &db.files("packs") - &before;
    db.load_and_back_up("newest").await?;
    db.start_archive("1 SECOND").await?;
    db.run("PAUSE BACKUP SCHEDULE d").await?;
    for pack in shared {
        std::fs::write(&pack, vec![0; std::fs::read(&pack)?.len()])?;
    }
    let mut sql = other.cluster.sql();
    for (create, state) in [("CREATE READ ONLY", "RESTORABLE"), ("CREATE", "DAMAGED")] {
        sql.run("DROP REPOSITORY IF EXISTS d").await?;
        sql.run(&db.create_repository.replacen("CREATE", create, 1)).await?;
        sql.run("CREATE DATABASE IF NOT EXISTS d").await?;
        sql.run("RESTORE SNAPSHOT d.newest FROM d").await?;
        let job = sql.job_end("SHOW RESTORE FROM d").await?;
        assert!(job.get("Status").contains("without known damage is snapshot intact"), "{job:?}");
        assert_eq!(db.sql().query("SHOW RECOVERY POINTS ON d WHERE Snapshot = 'shares'").await?[0].get("State"), state);
        assert_eq!(sql.query("SHOW ARCHIVE ON d").await?[0].get("State"), "DAMAGED", "the restoring cluster remembers");
    }
    db.check_restore("intact").await
}

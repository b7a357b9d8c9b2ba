//! The loss of a site or a disk, the log, and erasure.

use crate::incremental_support::{Database, Site, TIMEOUT, contents, files, number};
use crate::undo_support::sorted;
use anyhow::{Result, ensure};
use coffer_tests::mysql::Row;
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, Sql, eventually};

async fn wait_until(sql: impl Fn() -> Sql, show: &str, is_ready: impl Fn(&Row) -> bool) -> Outcome {
    eventually(show, TIMEOUT, || async {
        let rows = sql().query(show).await?;
        ensure!(rows.iter().any(&is_ready), "{rows:?}");
        Ok(())
    })
    .await
}

fn create_repository(site: &Site, name: &str) -> String {
    format!("CREATE REPOSITORY {name} WITH LOCAL ON LOCATION '{}'", site.cluster.location(name))
}

fn is_copied(row: &Row) -> bool {
    ["ArchiveLag", "CopyLag", "Activity"].map(|column| row.get(column)) == ["0", "0", "IDLE"]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_alone_recovers_every_row_and_moves_to_another_provider() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.run(&create_repository(&site, "b")).await?;
    db.load("t", 1).await?;
    db.run(
        "CREATE BACKUP SCHEDULE d FOR ALL DATABASES TO d EVERY 1 DAY
         PROPERTIES ('continuous' = '1 SECOND', 'keep_last' = '1', 'copy_to' = 'b', 'copy_keep_last' = '9')",
    )
    .await?;
    db.wait_for_schedule(is_copied).await?;
    db.load("t", 2).await?;
    let moments = db.moments(&["DELETE FROM t WHERE k < 15", "INSERT INTO t VALUES (1, 2, 3, 4)"]).await?;
    db.wait_for_schedule(is_copied).await?;
    let copies = db.labels_in("b").await?;
    site.cluster.nodes().iter().for_each(|node| node.kill());
    std::fs::remove_dir_all(site.cluster.repos().join("d"))?;

    let other = site.peer().await?;
    let mut sql = other.cluster.sql();
    sql.run(&create_repository(&site, "b")).await?;
    let plan = format!("{:?}", sql.query("RESTORE ALL DATABASES FROM b").await?);
    assert!(plan.contains("ALTER BACKUP SCHEDULE `d` SET"), "{plan}");
    sql.job_finished("SHOW RESTORE FROM d").await?;
    db.site = &other;
    assert_eq!(contents(db.sql()).await?, moments[1].rows);

    // `keep_last` does not expire what `copy_keep_last` has kept.
    db.run("ALTER BACKUP SCHEDULE d SET ('repository' = 'b')").await?;
    db.run("RESUME BACKUP SCHEDULE d").await?;
    db.wait_for_archive().await?;
    db.run_schedule().await?;
    assert!(db.labels_in("b").await?.is_superset(&copies));

    db.run(&create_repository(&site, "c")).await?;
    db.run("COPY REPOSITORY b TO c").await?;
    sql.job_finished("SHOW COPY").await?;
    db.run("ALTER BACKUP SCHEDULE d SET ('repository' = 'c')").await?;
    db.load("t", 1).await?;
    db.wait_for_archive().await?;
    let now = db.moment().await?;
    std::fs::remove_dir_all(site.cluster.repos().join("b"))?;
    db.repository = "c".to_owned();
    db.check_moments(&other, &[now]).await
}

/// The rows of `t` whose keys are below 1000, which is the partition `p1`, and the others.
async fn halves(db: &Database<'_>) -> Result<[Vec<Vec<String>>; 2]> {
    let mut sql = db.sql();
    Ok([
        sorted(&mut sql, "SELECT * FROM t PARTITION (p1)").await?,
        sorted(&mut sql, "SELECT * FROM t PARTITION (p2)").await?,
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_tablets_are_rebuilt_or_rolled_back_and_the_others_keep_their_rows() -> Outcome {
    let site = Site::start(Cluster::builder().brokers(0).config("fe", "tablet_repair_delay_factor_second = 1")).await?;
    let mut db = site.database("d").await?;
    db.create_table("idle", "UNIQUE").await?;
    db.load("idle", 1).await?;
    db.load("t", 1).await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('keep_last' = '1')").await?;
    let (whole, [old, _]) = (db.run_schedule().await?, halves(&db).await?);
    db.load("t", 1).await?;
    let all = sorted(&mut db.sql(), "SELECT * FROM t").await?;
    let ([_, new], idle) = (halves(&db).await?, sorted(&mut db.sql(), "SELECT * FROM idle").await?);

    // The disk loses the tablet of `p1` in both tables.
    let (backend, mut folders) = (site.cluster.node("be-1"), Vec::new());
    for table in ["t", "idle"] {
        let tablet = db.sql().query(&format!("SHOW TABLETS FROM {table} PARTITION (p1)")).await?.remove(0);
        folders.push(
            [backend.data.join("data"), site.cluster.dir().to_owned()].map(|dir| dir.join(tablet.get("TabletId"))),
        );
    }
    backend.kill();
    folders.iter().try_for_each(|[here, away]| std::fs::rename(here, away))?;
    backend.start()?;
    wait_until(|| db.sql(), "SHOW RESTORE", |row| row.get("State") == "FINISHED").await?;
    assert_eq!(sorted(&mut db.sql(), "SELECT * FROM idle").await?, idle);
    assert!(db.protection().await?.get("Detail").contains("RESTORE LOST TABLETS"));

    db.wait_for_schedule(|row| row.get("Activity") == "IDLE").await?;
    let partial = db.run_schedule().await?;
    assert_eq!(db.show_snapshot(&partial).await?.get("State"), "LACKS_TABLETS");
    assert!(db.labels_in("d").await?.contains(&whole));
    db.check_refused(&format!("RESTORE SNAPSHOT {partial} FROM d"), "as if it were whole").await?;
    let mut export = tokio::process::Command::new(program("cofferctl")?);
    export.args(["repository", "export", "--location", &site.cluster.location("d"), "--snapshot", &partial, "--to"]);
    assert_eq!(export.arg(site.cluster.dir().join("export")).output().await?.status.code(), Some(4));
    db.run(&format!("RESTORE SNAPSHOT {partial} FROM d ON (idle AS again)")).await?;
    db.sql().job_finished("SHOW RESTORE").await?;

    db.set_hold(&whole, true).await?;
    let steps = db.sql().query("RESTORE LOST TABLETS FROM d").await?;
    assert_eq!(
        ["Action", "Table", "Tablets", "Snapshot"].map(|name| steps[0].get(name)),
        ["ROLL BACK", "t", "1", &whole]
    );
    db.sql().job_finished("SHOW RESTORE").await?;
    assert_eq!(halves(&db).await?, [old.clone(), new.clone()]);

    let [here, away] = &folders[0];
    let returned = files(away).len();
    backend.kill();
    std::fs::rename(away, here)?;
    backend.start()?;
    eventually("the old replica is set aside", TIMEOUT, || async {
        ensure!(files(&backend.data.join("set_aside")).len() >= returned && !here.exists());
        Ok(())
    })
    .await?;
    assert!(db.protection().await?.get("Detail").contains("set_aside"));
    assert_eq!(db.sql().query("RECOVER SET ASIDE ROWS").await?[0].get("NewTable"), "d.t_set_aside");
    assert_eq!(sorted(&mut db.sql(), "SELECT * FROM t UNION ALL SELECT * FROM t_set_aside").await?, all);
    assert!(!db.protection().await?.get("Detail").contains("SET ASIDE"));
    assert_eq!(halves(&db).await?, [old, new]);
    db.wait_for_schedule(|row| row.get("Activity") == "IDLE").await?;
    db.incremental("after").await?;
    db.check_restore("after").await?;

    // It is lost again, and only the first backup is left. The loads that the leader knows must not bring it back empty.
    for label in db.labels_in("d").await?.iter().filter(|label| **label != whole) {
        db.drop_snapshot(label).await?;
    }
    let (rows, tablet) = (halves(&db).await?, db.sql().query("SHOW TABLETS FROM t PARTITION (p1)").await?.remove(0));
    backend.kill();
    std::fs::remove_dir_all(backend.data.join("data").join(tablet.get("TabletId")))?;
    backend.start()?;
    wait_until(|| db.sql(), "RESTORE LOST TABLETS FROM d", |row| row.get("Action") == "ROLL BACK").await?;
    db.sql().job_finished("SHOW RESTORE").await?;
    assert_eq!(halves(&db).await?, rows);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_leaves_no_deleted_row_and_is_in_the_log() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.run("DELETE FROM t WHERE k = 7").await?;
    let (mut sql, mut jobs) = (db.sql(), Vec::new());
    for (label, deleted) in [("before", 1), ("after", 0)] {
        assert_eq!(number(&sql.query("SHOW DELETED ROWS FROM t PARTITION (p1)").await?[0], "DeletedRows")?, deleted);
        sql.run(&format!("BACKUP SNAPSHOT {label} TO d")).await?;
        assert_eq!(sql.query("SHOW WARNINGS").await?.len() as u64, deleted);
        jobs.push(sql.job_finished("SHOW BACKUP").await?.get("JobId").to_owned());
        sql.run("ADMIN COMPACT TABLE t").await?;
    }
    db.set_hold("before", true).await?;
    db.check_drop_refused("before", "on hold").await?;
    db.set_hold("before", false).await?;
    db.drop_snapshot("before").await?;

    let mut report = tokio::process::Command::new(program("cofferctl")?);
    report.args(["report", "--from", "2020-01-01", "--to", "2040-01-01", "--output", "json", "--mysql"]);
    let output = report.arg(&site.cluster.frontend().mysql).output().await?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let counts =
        ["/backups/ok", "/dropped", "/holds_released"].map(|path| report["databases"]["d"].pointer(path)?.as_u64());
    assert_eq!((counts, output.status.code()), ([2, 1, 1].map(Some), Some(0)), "{report}");

    let other = site.peer().await?;
    other.cluster.sql().run(&db.create_repository.replace("CREATE", "CREATE READ ONLY")).await?;
    let log = other.cluster.sql().query("SHOW BACKUP LOG ON d").await?;
    let shown = log.iter().map(|row| ["Kind", "Snapshot", "JobId", "Weakens"].map(|column| row.get(column)));
    let expected = [
        ["BACKUP", "before", &jobs[0], "false"],
        ["BACKUP", "after", &jobs[1], "false"],
        ["HOLD", "before", "", "false"],
        ["RELEASE", "before", "", "true"],
        ["DROP", "before", "", "true"],
    ];
    assert!(shown.eq(expected) && log[2..].iter().all(|row| row.get("User").contains("root")), "{log:?}");

    sql.run("DROP SNAPSHOT after ON d WITHOUT PRUNE").await?;
    let log = sql.query("SHOW BACKUP LOG ON d").await?;
    assert_eq!(["Kind", "Snapshot", "User"].map(|column| log[5].get(column)), ["DROP", "after", "root"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_tablet_is_emptied_only_if_every_repository_is_known_to_lack_it() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.moments(&["SET GLOBAL rebuild_lost_tablets = false", &create_repository(&site, "b")]).await?;
    db.load_and_back_up("s").await?;
    db.moments(&["CREATE TABLE other LIKE t", "DROP TABLE t"]).await?;
    db.run("BACKUP SNAPSHOT without TO d").await?;
    db.sql().job_finished("SHOW BACKUP").await?;
    db.run("RECOVER TABLE t").await?;
    let (backend, away) = (site.cluster.node("be-1"), site.cluster.dir().join("away"));
    std::fs::rename(&backend.data, site.cluster.dir().join("dead"))?;
    let explain = "EXPLAIN RESTORE LOST TABLETS FROM b";
    wait_until(|| db.sql(), explain, |row| row.get("Detail").contains("its disks have failed")).await?;
    backend.kill();
    std::fs::create_dir_all(&backend.data)?;
    backend.start()?;
    wait_until(|| db.sql(), explain, |row| row.get("Detail").contains("allow_empty")).await?;

    let empty = "RESTORE LOST TABLETS FROM b PROPERTIES ('allow_empty' = 'true')";
    db.check_refused(empty, "Repository d has them").await?;
    db.drop_snapshot("s").await?;
    std::fs::rename(db.root(), &away)?;
    db.check_refused(empty, "Repository d may have them").await?;
    std::fs::rename(&away, db.root())?;
    assert_eq!(db.sql().query(empty).await?[0].get("Action"), "EMPTY");
    db.sql().job_finished("SHOW RESTORE").await?;
    db.run("INSERT INTO t (k) VALUES (1)").await?;
    assert_eq!(db.sql().table("SELECT k FROM t").await?, [["1"]]);
    Ok(())
}

//! Takes every kind of job through a stall, a pause, a fail-over, cancellation and a timeout.

use crate::incremental_support::{Database, FORCE_DOWNLOAD, Site, TIMEOUT, contents};
use anyhow::{Context, Result, ensure};
use coffer_tests::mysql::Row;
use coffer_tests::{Cluster, Outcome, Sql, eventually, http};

/// A kind of job that needs repository `d`. In statements, `#` stands for the round's number and `@` for the job's id.
struct Kind {
    /// In the filter of `/jobs/list`, and in the metrics.
    name: &'static str,
    submit: &'static str,
    /// What follows CANCEL, PAUSE and RESUME.
    job: &'static str,
    show: &'static str,
}

const KINDS: [Kind; 5] = [
    Kind { name: "backup", submit: "BACKUP SNAPSHOT d.s# TO d", job: "BACKUP FROM d", show: "SHOW BACKUP FROM d" },
    Kind {
        name: "restore",
        submit: "RESTORE SNAPSHOT r#.s FROM d FORCE_DOWNLOAD",
        job: "RESTORE FROM r#",
        show: "SHOW RESTORE FROM r#",
    },
    Kind { name: "verify", submit: "VERIFY SNAPSHOT s ON d", job: "VERIFY WHERE JobId = @", show: "SHOW VERIFY" },
    Kind {
        name: "drill",
        submit: "VERIFY SNAPSHOT s ON d PROPERTIES ('mode' = 'restore')",
        job: "VERIFY ON d WHERE JobId = @",
        show: "SHOW VERIFY",
    },
    Kind { name: "copy", submit: "COPY SNAPSHOT s FROM d TO b", job: "COPY ON b", show: "SHOW COPY" },
];

/// One job of each kind.
struct Round<'a> {
    site: &'a Site,
    number: u32,
    ids: Vec<String>,
}

impl<'a> Round<'a> {
    /// Submits the jobs, and takes their repository away before they can use it.
    async fn start(site: &'a Site, number: u32) -> Result<Round<'a>> {
        let mut round = Round { site, number, ids: Vec::new() };
        let mut sql = round.sql().await?;
        sql.run(&format!("CREATE DATABASE r{number}")).await?;
        site.pause_at("PENDING")?;
        for kind in &KINDS {
            sql.run(&round.fill(kind.submit, "").replace("FORCE_DOWNLOAD", FORCE_DOWNLOAD)).await?;
            let listed = sql.query(&format!("SHOW PROC '/jobs/list/kind={}/activity=RUNNING'", kind.name)).await?;
            round.ids.push(listed.first().context(kind.name)?.get("JobId").to_owned());
        }
        std::fs::rename(site.cluster.repos().join("d"), site.cluster.repos().join("away"))?;
        site.resume().map(|()| round)
    }

    fn bring_repository_back(&self) -> Outcome {
        let there = self.site.cluster.repos().join("d");
        // A write in flight may have created the folder again.
        if there.exists() {
            std::fs::remove_dir_all(&there)?;
        }
        Ok(std::fs::rename(self.site.cluster.repos().join("away"), there)?)
    }

    async fn sql(&self) -> Result<Sql> {
        Ok(Sql::new(&self.site.cluster.leader().await?.mysql))
    }

    fn fill(&self, statement: &str, id: &str) -> String {
        statement.replace('#', &self.number.to_string()).replace('@', id)
    }

    async fn tell_all(&self, verb: &str) -> Outcome {
        for (kind, id) in KINDS.iter().zip(&self.ids) {
            self.sql().await?.run(&format!("{verb} {}", self.fill(kind.job, id))).await?;
        }
        Ok(())
    }

    /// Waits until the job list and each kind's SHOW report `activity`, with a cause that contains `cause`.
    async fn wait_for(&self, activity: &str, cause: &str) -> Outcome {
        let is_there = |row: &Row| row.get("Activity") == activity && row.get("Cause").contains(cause);
        for (kind, id) in KINDS.iter().zip(&self.ids) {
            for show in [format!("SHOW PROC '/jobs/list/id={id}'"), self.fill(kind.show, id)] {
                eventually(&format!("the {} is {activity} in {show}", kind.name), TIMEOUT, || async {
                    let rows = self.sql().await?.query(&show).await?;
                    ensure!(rows.iter().any(|row| row.get("JobId") == id && is_there(row)), "{rows:?}");
                    Ok(())
                })
                .await?;
            }
        }
        Ok(())
    }

    async fn check_metrics(&self, activity: &str, count: u32) -> Outcome {
        let (_, page) = http::get(self.site.cluster.leader().await?, "/metrics").await?;
        for kind in &KINDS {
            let line = format!("coffer_fe_jobs{{activity=\"{activity}\",kind=\"{}\"}} {count}", kind.name);
            ensure!(page.contains(&line), "{line} is not in {page}");
        }
        Ok(())
    }
}

async fn check_nothing_is_left(db: &Database<'_>) -> Outcome {
    eventually("the drill's database is gone", TIMEOUT, || async {
        let all = db.sql().query("SHOW PROC '/dbs'").await?;
        ensure!(all.iter().all(|row| !row.get("DbName").starts_with("__drill_")), "{all:?}");
        Ok(())
    })
    .await?;
    db.wait_for_leases(0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_job_has_the_same_life_cycle() -> Outcome {
    let site =
        Site::start(Cluster::builder().frontends(3).brokers(0).timeout_ms("COFFER_STALL_AFTER_MS", 1_500)).await?;
    let mut db = site.database("d").await?;
    db.run(&format!("CREATE REPOSITORY b WITH LOCAL ON LOCATION '{}'", site.cluster.location("b"))).await?;
    db.load_and_back_up("s").await?;
    db.load("t", 1).await?;

    let round = Round::start(&site, 1).await?;
    round.wait_for("STALLED", "No progress since").await?;
    round.tell_all("PAUSE").await?;
    round.wait_for("PAUSED", "Paused until").await?;
    let leader = site.cluster.leader().await?;
    leader.kill();
    round.bring_repository_back()?;
    // The time of a whole job shows that the new leader lets the paused ones wait.
    eventually("the new leader verifies", TIMEOUT, || async { round.sql().await?.run("VERIFY REPOSITORY b").await })
        .await?;
    round.sql().await?.job_finished("SHOW VERIFY ON b").await?;
    leader.start()?;
    site.cluster.until_alive().await?;
    round.wait_for("PAUSED", "Paused until").await?;
    round.check_metrics("paused", 1).await?;
    db.check_drop_refused("s", "in use").await?;
    let listed = db.sql().query("SHOW PROC '/jobs/list'").await?;
    assert!(listed.iter().all(|row| row.get("Kind") != "COPY"), "copies are listed only on request: {listed:?}");
    round.tell_all("RESUME").await?;
    round.wait_for("FINISHED", "").await?;
    round.check_metrics("paused", 0).await?;
    assert_eq!(contents(site.cluster.sql().in_database("r1")).await?, db.snapshots["s"]);
    let drill = db.sql().query(&format!("SHOW VERIFY WHERE JobId = {}", round.ids[3])).await?;
    assert_eq!(["Status", "RowsCompared"].map(|name| drill[0].get(name)), ["[OK]", "40"]);
    assert_eq!(db.labels_in("b").await?, ["s".to_owned()].into());
    check_nothing_is_left(&db).await?;

    let round = Round::start(&site, 2).await?;
    round.wait_for("STALLED", "No progress since").await?;
    round.tell_all("CANCEL").await?;
    round.wait_for("CANCELLED", "user cancelled").await?;
    round.bring_repository_back()?;

    round.sql().await?.run("ADMIN SET FRONTEND CONFIG ('job_timeout_s' = '3')").await?;
    let round = Round::start(&site, 3).await?;
    round.wait_for("FAILED", "did not end within 3 s").await?;
    round.bring_repository_back()?;
    check_nothing_is_left(&db).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_drill_holds_its_restore_and_goes_on_when_the_pause_expires() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("s").await?;
    site.pause_at("DOWNLOAD")?;
    db.run("VERIFY SNAPSHOT s ON d PROPERTIES ('mode' = 'restore')").await?;
    db.wait_for_leases(1).await?;
    db.run("PAUSE VERIFY").await?;
    site.resume()?;
    db.check_restore("s").await?;
    let all = db.sql().query("SHOW PROC '/dbs'").await?;
    let hidden = all.iter().find(|row| row.get("DbName").starts_with("__drill_")).context("no hidden database")?;
    assert_eq!(hidden.get("TableNum"), "0", "the drill's restore went on during the pause");
    db.run("PAUSE VERIFY FOR 1 SECOND").await?;
    assert_eq!(db.sql().job_finished("SHOW VERIFY").await?.get("RowsCompared"), "40");
    check_nothing_is_left(&db).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_whose_snapshot_is_dropped_does_not_pass() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("s").await?;
    site.pause_at("VERIFYING")?;
    db.run("VERIFY SNAPSHOT s ON d").await?;
    db.wait_for_state("SHOW VERIFY", "VERIFYING").await?;
    db.drop_snapshot("s").await?;
    site.resume()?;
    let job = db.sql().job_end("SHOW VERIFY").await?;
    assert!(job.get("Activity") == "FAILED" && job.get("Cause").contains("was dropped"), "{job:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn health_reports_the_paused_copy_and_drill_of_a_schedule() -> Outcome {
    let site = Site::small().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.run(&format!("CREATE REPOSITORY b WITH LOCAL ON LOCATION '{}'", site.cluster.location("b"))).await?;
    db.run("CREATE BACKUP SCHEDULE d FOR DATABASE d TO d EVERY 1 DAY PROPERTIES ('copy_to' = 'b', 'drill_every' = '1 DAY')").await?;
    ["COPYING", "COMPARING"].into_iter().try_for_each(|state| site.pause_at(state))?;
    db.run("RUN BACKUP SCHEDULE d").await?;
    for (statement, kind) in [("PAUSE COPY", "copy"), ("PAUSE VERIFY", "drill")] {
        eventually(statement, TIMEOUT, || db.run(statement)).await?;
        let health = db.protection().await?;
        assert!(
            health.get("Cause").contains("PAUSED") && health.get("Detail").contains(&format!("The scheduled {kind}")),
            "{health:?}"
        );
    }
    site.resume()?;
    for kind in ["COPY", "VERIFY"] {
        db.run(&format!("RESUME {kind}")).await?;
        db.sql().job_finished(&format!("SHOW {kind}")).await?;
    }
    assert_eq!(db.protection().await?.get("Cause"), "");
    Ok(())
}

//! Restores by time after the cluster's clock has stepped.

use crate::every_day::cofferctl;
use crate::incremental_support::{Database, Site, TIMEOUT};
use crate::undo_support::Moment;
use anyhow::{Context, Result, ensure};
use coffer_tests::node::program;
use coffer_tests::{Cluster, Outcome, eventually};
use tempfile::NamedTempFile;

/// The wall clock of all processes of a cluster.
pub(crate) struct FakeClock(NamedTempFile);

impl FakeClock {
    pub(crate) async fn start() -> Result<(FakeClock, Site)> {
        let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        ensure!(std::fs::exists(&library)?, "{library} is missing: run tests/install");
        let clock = FakeClock(NamedTempFile::new()?);
        clock.set("+0d")?;
        let builder =
            Cluster::builder().brokers(0).variable("LD_PRELOAD", library).variable("DONT_FAKE_MONOTONIC", "1");
        let builder =
            builder.variable("FAKETIME_TIMESTAMP_FILE", clock.0.path()).variable("FAKETIME_CACHE_DURATION", "1");
        Ok((clock, Site::start(builder).await?))
    }

    /// The processes notice an offset such as `+40d` within a second.
    pub(crate) fn set(&self, offset: &str) -> Outcome {
        Ok(coffer_stdx::fsx::write_durably(self.0.path(), offset.as_bytes())?)
    }

    /// Returns once the frontend's clock is this far ahead, or behind if that is negative.
    async fn lead_by(&self, site: &Site, seconds: i64) -> Outcome {
        self.set(&format!("{seconds:+}"))?;
        eventually("the clock has stepped", TIMEOUT, || async {
            let shown: u64 = site.cluster.sql().scalar("SELECT unix_timestamp()").await?.parse()?;
            ensure!(
                shown.abs_diff((coffer_stdx::time::now_ms() / 1_000).saturating_add_signed(seconds)) < 20,
                "it shows {shown}"
            );
            Ok(())
        })
        .await
    }
}

const WENT_BACK: &str = "the clock went back";

/// The time that a message about a clock advises.
fn advised(message: &str) -> Result<String> {
    let (_, advice) = message.split_once(WENT_BACK).with_context(|| format!("no advice in '{message}'"))?;
    Ok(advice.split('"').nth(1).context("the time to use")?.to_owned())
}

/// Checks that a restore to `moment` on `site` is not exact and warns, and that the time which it names has the moment's rows.
async fn check_restore_warns(db: &Database<'_>, site: &Site, moment: &Moment) -> Outcome {
    let (mut sql, restore) = (site.cluster.sql(), db.restore_to(&moment.time));
    sql.run("DROP DATABASE IF EXISTS past FORCE").await?;
    let refusal = sql.error(&restore.replace("PROPERTIES (", "PROPERTIES ('exact' = 'true', ")).await?.message;
    sql.run(&restore).await?;
    let time = advised(&sql.table("SHOW WARNINGS").await?.concat().concat())?;
    sql.job_finished("SHOW RESTORE FROM past").await?;
    assert_eq!(advised(&refusal)?, time);
    db.check_moments(site, &[Moment { time, rows: moment.rows.clone() }]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn any_cluster_names_the_commits_that_a_clock_dated_later_also_after_it_has_caught_up() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.start_archive("1 SECOND").await?;
    clock.lead_by(&site, 240).await?;
    db.load("t", 1).await?;
    clock.lead_by(&site, 0).await?;
    db.load("t", 1).await?;
    let (moment, count) = (db.moment().await?, db.sql().scalar("SELECT count(*) FROM t").await?);
    db.wait_for_archive().await?;
    db.check_refused(&db.restore_to(&moment.time), WENT_BACK).await?;

    clock.lead_by(&site, 300).await?;
    let count_at = |time: &str| format!("SELECT count(*) FROM t FOR TIME AS OF '{time}'");
    let refusal = db.check_refused(&count_at(&moment.time), WENT_BACK).await?;
    assert_eq!(db.sql().scalar(&count_at(&advised(&refusal)?)).await?, count);

    db.run("ALTER DATABASE d SET PROPERTIES ('history_retention' = '0')").await?;
    db.wait_for_archive().await?;
    check_restore_warns(&db, &site, &moment).await?;

    let other = site.peer().await?;
    other.cluster.sql().run(&db.create_repository.replace("CREATE ", "CREATE READ ONLY ")).await?;
    check_restore_warns(&db, &other, &moment).await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_cluster_learns_of_a_small_step_back_after_the_only_database_was_dropped() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.start_archive("1 SECOND").await?;
    let time = db.moment().await?.time;
    clock.lead_by(&site, 50).await?;
    db.load("t", 1).await?;
    let moment = Moment { time, rows: db.moment().await?.rows };
    db.wait_for_archive().await?;
    db.run("DROP DATABASE d").await?;
    clock.lead_by(&site, 0).await?;

    let other = site.peer().await?;
    other.cluster.sql().run(&db.create_repository.replace("CREATE ", "CREATE READ ONLY ")).await?;
    eventually("the repository has the lag", TIMEOUT, || async {
        let mut sql = other.cluster.sql();
        sql.run("DROP DATABASE IF EXISTS past FORCE").await?;
        let exact = db.restore_to(&moment.time).replace("PROPERTIES (", "PROPERTIES ('exact' = 'true', ");
        advised(&sql.error(&exact).await?.message)
    })
    .await?;
    let plan =
        other.cluster.sql().table(&format!("EXPLAIN RESTORE ALL DATABASES FROM d AS OF '{}'", moment.time)).await?;
    let is_doubt = |row: &Vec<String>| row.contains(&"CLUSTER".to_owned()) && row.concat().contains(WENT_BACK);
    assert!(plan.iter().any(is_doubt), "{plan:?}");
    check_restore_warns(&db, &other, &moment).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_warns_of_wrong_times_that_had_passed_when_a_large_error_was_corrected() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.start_archive("1 SECOND").await?;
    let time = db.moment().await?.time;
    clock.lead_by(&site, 720).await?;
    db.load("t", 1).await?;
    let moment = Moment { time, rows: db.moment().await?.rows };
    // Steps of under ten minutes stand for the time that passes.
    for seconds in [1_000, 1_500, 1_900] {
        clock.lead_by(&site, seconds).await?;
        db.load("t", 1).await?;
    }
    db.wait_for_archive().await?;
    clock.lead_by(&site, 1_900 - 720).await?;
    db.load("t", 1).await?;
    check_restore_warns(&db, &site, &moment).await?;
    eventually("the repository has the lag", TIMEOUT, || async {
        ensure!(!db.files("archive/misdated/lags").is_empty(), "it has none");
        Ok(())
    })
    .await
}

/// Waits until the statement does, or does not, report that a marker is missing.
async fn check_reports(site: &Site, show: &str, is_expected: bool) -> Outcome {
    eventually(show, TIMEOUT, || async {
        let text = site.cluster.sql().table(show).await?.concat().concat();
        ensure!(text.contains("cannot record that the leader's clock") == is_expected, "{text}");
        Ok(())
    })
    .await
}

/// Creates the repository, which cannot store its markers. It is reported at once, even before the first attempt has failed.
async fn check_new_repository_is_reported(db: &Database<'_>, site: &Site) -> Outcome {
    let mut sql = site.cluster.sql();
    sql.run(&db.create_repository).await?;
    let problems = sql.table("SHOW PROC '/problems'").await?;
    let is_about_clock = |row: &Vec<String>| row.contains(&"repository d".to_owned()) && row.concat().contains("clock");
    assert!(problems.iter().any(is_about_clock), "{problems:?}");
    check_reports(site, "SHOW PROC '/problems'", true).await
}

/// Waits until the snapshots with these labels have a marker each, and no others.
async fn check_markers(db: &Database<'_>, expected: &[&str]) -> Outcome {
    eventually("the backups under the wrong clock have markers", TIMEOUT, || async {
        let markers = db.files("archive/misdated/snapshots");
        let labels = Vec::from_iter(markers.iter().filter_map(|path| path.parent()?.file_name()));
        ensure!(labels == expected, "{markers:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misdated_backup_is_reported_until_it_is_marked_even_days_later() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("right").await?;
    let obstacles = ["corrections", "snapshots"].map(|name| db.root().join("archive/misdated").join(name));
    std::fs::create_dir_all(db.root().join("archive/misdated"))?;
    obstacles.iter().try_for_each(|path| std::fs::write(path, ""))?;
    clock.lead_by(&site, 7_200).await?;
    db.load_and_back_up("ahead").await?;
    db.run("BACKUP GLOBAL SNAPSHOT global_ahead TO d").await?;
    let sees_lead = async || Ok::<_, anyhow::Error>(cofferctl(&site.cluster, "doctor").await?.1.contains("ahead of"));
    assert!(sees_lead().await?);
    clock.lead_by(&site, 0).await?;
    check_reports(&site, "SHOW PROC '/problems'", true).await?;
    eventually("the backend's clock has stepped too", TIMEOUT, || async {
        ensure!(!sees_lead().await?, "the doctor sees a lead");
        Ok(())
    })
    .await?;

    clock.lead_by(&site, 3_600).await?;
    db.run("BACKUP GLOBAL SNAPSHOT global_later TO d").await?;
    db.load_and_back_up("later").await?;
    clock.lead_by(&site, 3 * 86_400).await?;
    db.load("t", 1).await?;
    site.cluster.crash(&site.cluster.frontend().name).await?;
    check_reports(&site, "SHOW PROC '/problems'", true).await?;
    db.check_refused("DISMISS MISDATED MARKERS ON d", "Cannot dismiss markers").await?;
    let mut sql = db.sql();
    sql.run("DROP REPOSITORY d").await?;
    assert!(sql.table("SHOW WARNINGS").await?.concat().concat().contains("cannot record that the leader's clock"));
    check_new_repository_is_reported(&db, &site).await?;

    obstacles.iter().try_for_each(std::fs::remove_file)?;
    check_reports(&site, "SHOW PROC '/problems'", false).await?;
    check_markers(&db, &["ahead", "global_ahead"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn any_cluster_knows_a_misdated_backup_that_arrives_without_its_marker_days_after_the_correction() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    let copy = async |from: &str, to: &str| {
        let mut command = tokio::process::Command::new(program("cofferctl")?);
        command.args(["repository", "copy", "--location", &site.cluster.location(from)]);
        let output = command.args(["--to", &site.cluster.location(to), "--to-repository", to]).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    };
    clock.lead_by(&site, 7_200).await?;
    db.load_and_back_up("ahead").await?;
    // The cluster does not know this repository, so it never gets a marker.
    copy("d", "outside").await?;
    clock.lead_by(&site, 0).await?;
    check_markers(&db, &["ahead"]).await?;
    clock.lead_by(&site, 3 * 86_400).await?;
    let mut late = site.database("late").await?;
    late.load_and_back_up("right").await?;
    eventually("status is content", TIMEOUT, || async {
        let mut rows = site.cluster.sql().table("SHOW PROC '/problems'").await?;
        rows.retain(|row| row.contains(&"repository late".to_owned()) && row.concat().contains("clock"));
        ensure!(rows.is_empty(), "{rows:?}");
        Ok(())
    })
    .await?;
    copy("outside", "late").await?;
    copy("late", "onward").await?;

    let other = site.peer().await?;
    for (reader, name, snapshots) in [(&other, "late", 2), (&other, "onward", 2), (&site, "outside", 1)] {
        let (mut sql, location) = (reader.cluster.sql(), site.cluster.location(name));
        sql.run(&format!("CREATE READ ONLY REPOSITORY {name} WITH LOCAL ON LOCATION '{location}'")).await?;
        let points = sql.query(&format!("SHOW RECOVERY POINTS ON {name}")).await?;
        let states = Vec::from_iter(points.iter().map(|point| point.get("State")));
        assert_eq!(states, ["MISDATED", "RESTORABLE"][..snapshots], "{name}");
    }
    // Coffer 0.4.0 needs the backup's own marker, which the next listing of a writer adds.
    db.run("SHOW RECOVERY POINTS ON late").await?;
    check_markers(&late, &["ahead"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misdated_backup_bars_only_a_restore_that_names_no_snapshot_and_one_dismissal_covers_all_corrections()
-> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("right").await?;
    clock.lead_by(&site, 7_200).await?;
    db.load_and_back_up("ahead").await?;
    for seconds in [0, 3_600, 0] {
        clock.lead_by(&site, seconds).await?;
        db.load("t", 1).await?;
        check_markers(&db, &["ahead"]).await?;
    }
    db.check_refused("RESTORE DATABASE d AS past FROM d", "a wrong clock dated the best point").await?;
    db.run("RESTORE DATABASE d AS past FROM d PROPERTIES ('from_snapshot' = 'right', 'replication_num' = '1')").await?;
    db.run("DISMISS MISDATED MARKERS ON d").await?;
    assert_eq!(db.sql().query("SHOW RECOVERY POINTS ON d").await?[1].get("State"), "RESTORABLE");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_that_was_exported_under_a_wrong_clock_tells_the_later_backups_apart() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    clock.lead_by(&site, -30 * 86_400).await?;
    db.load("t", 1).await?;
    site.cluster.metadata_tool("export", "behind").await?;
    site.cluster.until_alive().await?;
    db.load_and_back_up("wrong").await?;
    clock.lead_by(&site, 0).await?;
    db.load_and_back_up("right").await?;
    clock.lead_by(&site, 300).await?;
    site.cluster.metadata_tool("import", "behind").await?;
    eventually("the import counts as a second correction", TIMEOUT, || async {
        let markers = db.files("archive/misdated/corrections");
        ensure!(markers.len() == 2, "{markers:?}");
        Ok(())
    })
    .await?;
    let points = db.sql().query("SHOW RECOVERY POINTS ON d").await?;
    assert_eq!(Vec::from_iter(points.iter().map(|point| point.get("State"))), ["MISDATED", "RESTORABLE"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_later_backup_if_the_clock_went_back_for_good() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    db.load_and_back_up("ahead").await?;
    db.run("BACKUP GLOBAL SNAPSHOT global_ahead TO d").await?;
    // The log has seen no jump that this step undoes, so it cannot tell which of the two times is right.
    clock.lead_by(&site, -7_200).await?;
    for statement in ["DROP DATABASE d FORCE", "CREATE DATABASE d"] {
        site.cluster.sql().run(statement).await?;
    }
    db.create_table("t", "DUPLICATE").await?;
    db.run("BACKUP SNAPSHOT d.later TO d PROPERTIES ('wait' = 'true')").await?;
    db.run("BACKUP GLOBAL SNAPSHOT global_later TO d").await?;

    let other = site.peer().await?;
    let mut sql = other.cluster.sql();
    sql.run(&db.create_repository.replace("CREATE ", "CREATE READ ONLY ")).await?;
    let plan = sql.table("EXPLAIN RESTORE ALL DATABASES FROM d").await?;
    assert!(plan.iter().any(|row| row.concat().contains("global_laterit is skipped")), "{plan:?}");
    sql.run("RESTORE DATABASE d FROM d PROPERTIES ('replication_num' = '1')").await?;
    let warnings = sql.table("SHOW WARNINGS").await?.concat().concat();
    assert!(warnings.contains("snapshot later was taken after ahead"), "{warnings}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_that_cannot_be_stored_is_reported_also_without_a_schedule_or_a_database() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let mut db = site.database("d").await?;
    db.load("t", 1).await?;
    db.start_archive("1 SECOND").await?;
    let obstacle = db.root().join("archive/misdated/lags");
    std::fs::create_dir(db.root().join("archive/misdated"))?;
    std::fs::write(&obstacle, "")?;
    clock.lead_by(&site, 50).await?;
    db.load("t", 1).await?;
    clock.lead_by(&site, 0).await?;
    check_reports(&site, "SHOW PROC '/protection'", true).await?;
    db.run("DROP BACKUP SCHEDULE d").await?;
    db.run("DROP DATABASE d").await?;
    for show in ["SHOW PROC '/problems'", "SHOW REPOSITORIES"] {
        check_reports(&site, show, true).await?;
    }
    let (code, text) = cofferctl(&site.cluster, "status").await?;
    assert!(code == Some(1) && text.contains("PROBLEM repository d"), "{text}");
    // This step undoes the times of the lag in the log, but not in the repository.
    clock.lead_by(&site, -7_200).await?;
    site.cluster.sql().run("DROP REPOSITORY d").await?;
    check_new_repository_is_reported(&db, &site).await?;

    std::fs::remove_file(&obstacle)?;
    for show in ["SHOW PROC '/problems'", "SHOW REPOSITORIES"] {
        check_reports(&site, show, false).await?;
    }
    assert!(!db.files("archive/misdated/lags").is_empty());
    Ok(())
}

//! Provokes incidents, undoes their outside cause, and runs the steps that `cofferctl status` prints until it says Yes.

use crate::clock_steps::FakeClock;
use crate::every_day::cofferctl;
use crate::incremental_support::{Site, TIMEOUT};
use anyhow::{Result, ensure};
use coffer_tests::{Cluster, Outcome, advice, eventually};

const WAIT: &str = "PROPERTIES ('wait' = 'true')";

/// Waits until `status` has just one problem, which explains these causes. Returns its screen, which must fit a terminal.
async fn one_problem(cluster: &Cluster, subject: &str, causes: &[&str]) -> Result<String> {
    eventually(&format!("{subject} is the only problem"), TIMEOUT, || async {
        let all = advice::problems(cluster).await?;
        let [problem] = &all[..] else { anyhow::bail!("{all:?}") };
        ensure!(
            problem["about"] == subject && causes.iter().all(|cause| advice::explains(problem, cause)),
            "{problem}"
        );
        Ok(())
    })
    .await?;
    advice::screen(cluster).await
}

/// Runs the statements on the screen once, as they stand, and waits until all is well.
async fn follow(cluster: &Cluster, screen: &str) -> Outcome {
    advice::run_steps(cluster, screen).await?;
    eventually("status says Yes", TIMEOUT, || async {
        let (code, now) = cofferctl(cluster, "status").await?;
        ensure!(code == Some(0), "{now}\nafter the steps of\n{screen}");
        Ok(())
    })
    .await
}

async fn resolve(cluster: &Cluster, subject: &str, cause: &str) -> Outcome {
    follow(cluster, &one_problem(cluster, subject, &[cause]).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_steps_for_missing_cancelled_paused_and_damaged_backups_work() -> Outcome {
    let site = Site::small().await?;
    let (mut db, cluster) = (site.database("d").await?, &site.cluster);
    db.load("t", 1).await?;
    resolve(cluster, "database d", "UNPROTECTED").await?;

    db.create_table("u", "UNIQUE").await?;
    db.load("u", 1).await?;
    db.start_paused("cancelled", "UPLOADING").await?;
    db.run("CANCEL BACKUP FROM d").await?;
    site.resume()?;
    advice::reported(cluster, "CANCELLED").await?;
    let screen = advice::reported(cluster, "INCOMPLETE").await?;
    ensure!(screen.contains("did not finish") && screen.contains("not backed up since"), "{screen}");
    follow(cluster, &screen).await?;

    db.run("CREATE BACKUP SCHEDULE s FOR DATABASE d TO d EVERY 1 DAY").await?;
    db.run(&format!("RUN BACKUP SCHEDULE s {WAIT}")).await?;
    db.run("PAUSE BACKUP SCHEDULE s").await?;
    resolve(cluster, "schedule s", "PAUSED").await?;

    for row in db.sql().query("SHOW SNAPSHOT ON d").await? {
        db.sql().query(&format!("DROP SNAPSHOT {} ON d", row.get("Snapshot"))).await?;
    }
    resolve(cluster, "schedule s", "OVERDUE").await?;

    let label = db.protection().await?.get("Snapshot").to_owned();
    let holds_rows =
        |pack: &&std::path::PathBuf| !["fe", "ff"].iter().any(|name| pack.parent().unwrap().ends_with(name));
    db.files("packs").iter().filter(holds_rows).try_for_each(std::fs::remove_file)?;
    db.run("ALTER BACKUP SCHEDULE s SET ('drill_every' = '1 DAY')").await?;
    let screen = one_problem(cluster, "repository d", &["DAMAGED", "FAILING"]).await?;
    ensure!(screen.contains(&format!("{label} of database d")), "{screen}");
    assert_eq!(db.protection().await?.get("DamagedSnapshots"), "1");
    follow(cluster, &screen).await?;
    let drills = db.sql().query("SHOW PROC '/jobs/list/kind=drill/database=d'").await?;
    assert_eq!(drills.len(), 2, "{drills:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unmounted_repository_and_a_dead_backend_are_one_problem_each() -> Outcome {
    let site = Site::small().await?;
    let (mut db, mut other, cluster) = (site.database("d").await?, site.database("e").await?, &site.cluster);
    db.load("t", 1).await?;
    other.load("t", 1).await?;
    let properties = "'continuous' = '1 SECOND', 'keep_last' = '24', 'copy_to' = 'e'";
    db.run(&format!("CREATE BACKUP SCHEDULE d FOR ALL DATABASES TO d EVERY 1 DAY PROPERTIES ({properties})")).await?;
    db.run(&format!("RUN BACKUP SCHEDULE d {WAIT}")).await?;
    db.wait_for_schedule(|row| row.get("Activity") == "IDLE").await?;

    let (mount, away) = (cluster.repos().join("d"), cluster.repos().join("away"));
    std::fs::rename(&mount, &away)?;
    db.load("t", 1).await?;
    db.check_refused(&format!("RUN BACKUP SCHEDULE d {WAIT}"), "not at its location").await?;
    let screen = one_problem(cluster, "repository d", &["UNWRITABLE", "UNREADABLE", "FAILING"]).await?;
    ensure!(screen.contains(&format!("Mount {}", mount.display())) && screen.contains("databases d, e"), "{screen}");
    let doctor = cofferctl(cluster, "doctor").await?.1;
    assert_eq!(doctor.matches("not at its location").count(), 1, "{doctor}");
    std::fs::rename(&away, &mount)?;
    follow(cluster, &screen).await?;

    let backend = cluster.node("be-1");
    backend.kill();
    let screen = one_problem(cluster, &format!("backend {}", backend.grpc), &["UNAVAILABLE"]).await?;
    backend.start()?;
    follow(cluster, &screen).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_steps_for_a_wrong_clock_work() -> Outcome {
    let (clock, site) = FakeClock::start().await?;
    let (mut db, cluster) = (site.database("d").await?, &site.cluster);
    db.load("t", 1).await?;

    clock.set("+40d")?;
    ensure!(advice::reported(cluster, "CLOCK").await?.contains("Check the time on every frontend"));
    db.run(&format!("BACKUP SNAPSHOT d.misdated TO d {WAIT}")).await?;
    clock.set("+0d")?;
    let screen = eventually("the backup is known to be misdated", TIMEOUT, || async {
        let screen = advice::reported(cluster, "CLOCK").await?;
        ensure!(screen.contains("A wrong clock dated the newest backup"), "{screen}");
        Ok(screen)
    });
    follow(cluster, &screen.await?).await
}

//! The ends of seeds in which the operator meets damage, and follows `docs/verification.md`: the invariant `repair`.

use super::{Operator, Step, now};
use crate::checks::Check;
use crate::model::MAX_SKEW_MS;
use crate::model::history::has_rows;
use crate::model::snapshots::Snapshot;
use crate::os::{bucket, events};
use crate::sql::Row;
use crate::world::{REPOSITORIES, folder_of, other_repository};
use anyhow::{Context, Result, ensure};
use std::net::Ipv4Addr;

impl Operator<'_> {
    pub(super) async fn database_with_rows(&self) -> Result<usize> {
        self.until("a table has rows", async || Ok(self.insert().await?.is_none().then(String::new))).await?;
        self.settle().await?;
        let filled = self.databases().into_iter().filter(|at| has_rows(&self.model().databases[*at].current().tables));
        Ok(self.random.any(filled).expect("a database with rows"))
    }

    async fn drill(&self, Snapshot { label, repository, .. }: &Snapshot) -> Result<Row> {
        self.run_verification(&format!("VERIFY SNAPSHOT {label} ON {repository} PROPERTIES ('mode' = 'restore')")).await
    }

    /// A new backup is damaged. VERIFY must find that, health must report it, and REPAIR or COPY must heal it.
    pub(crate) async fn repair_damage(&self) -> Result<()> {
        let snapshot = self.back_up_in_calm(self.database_with_rows().await?, self.any_repository(), "full").await?;
        let (Snapshot { label, repository, .. }, is_in_pack) = (&snapshot, self.random.percent(70));
        self.drill(&snapshot).await?;
        if !is_in_pack || self.random.percent(30) {
            self.insist(&format!("COPY SNAPSHOT {label} FROM {repository} TO {}", other_repository(repository)))
                .await?;
        }
        self.wait_for_jobs().await?;
        let path = self.random.any(snapshot.needs.iter().filter(|path| path.starts_with("packs/") == is_in_pack));
        let path = path.expect("a snapshot with rows has packs");
        self.world.damage(repository, path, self.random.percent(30) && !path.contains("/__info_"));
        // Listings give the start of a job in whole seconds.
        events::sleep(1_100).await;
        let what =
            self.random.one_of([format!("SNAPSHOT {label} ON {repository}"), format!("REPOSITORY {repository}")]);
        let verify = format!("VERIFY {what} PROPERTIES ('mode' = 'full')");
        let job = self.run_verification(&verify).await?;
        ensure!(job["Status"] != "[OK]", "verification: {path:?} is damaged, but {job:?}");
        self.wait_for_jobs().await?;
        self.list_snapshots(repository).await?;
        for step in [
            Step::ReadHealth,
            Step::RestoreSnapshot,
            Step::RunSchedule,
            Step::RestoreToTime,
            Step::RestoreSnapshot,
            Step::RunSchedule,
        ] {
            self.attempt(step).await?;
            self.wait_for_jobs().await?;
        }
        self.insist(&match is_in_pack {
            true => format!("REPAIR SNAPSHOT {label} ON {repository}"),
            false => format!("COPY SNAPSHOT {label} FROM {} TO {repository}", other_repository(repository)),
        })
        .await?;
        self.wait_for_jobs().await?;
        let left = self.model().damage_of(&snapshot, now());
        ensure!(left.is_none(), "repair: {snapshot} still has {left:?}");
        // Two verifications at once each leave a record, and damage in either counts until the next one has read it again.
        if !is_in_pack || bucket::named(repository).list(&(folder_of(repository) + "verification")).len() > 1 {
            self.run_verification(&verify).await?;
        }
        let state = self.state_of(repository, label).await?;
        ensure!(state == "OK", "repair: {snapshot} is healed, but listed as {state}");
        let stale =
            self.health().await?.into_iter().find(|row| row["Snapshot"] == *label && row["Status"] == "DAMAGED");
        ensure!(stale.is_none(), "false alarm: {snapshot} is healed, but {stale:?}");
        if is_in_pack {
            Check::Repaired.passed()
        } else {
            Check::CopiedBack.passed()
        }
        self.restore_snapshot(&snapshot).await?;
        self.wait_for_jobs().await?;
        self.check_all_clear().await
    }

    /// The archive or its copy loses a pack that the recommended schedule has verified. Its next verification must report that.
    pub(crate) async fn lose_verified_pack(&self) -> Result<()> {
        let repository = self.random.one_of(REPOSITORIES);
        let packs = || {
            let archive = bucket::named(repository).list(&(folder_of(repository) + "archive"));
            Vec::from_iter(archive.into_iter().map(|object| object.path).filter(|path| path.contains("/packs/")))
        };
        let earlier = packs();
        self.database_with_rows().await?;
        // The archive is written every 10 seconds.
        events::sleep(11_000).await;
        self.run_schedules().await?;
        let Some(path) = self.random.any(packs().into_iter().filter(|path| !earlier.contains(path))) else {
            return Ok(());
        };
        let path = path.trim_start_matches(&folder_of(repository));
        let is_only_damage = REPOSITORIES.iter().all(|name| self.model().lasting_damage(name).is_none())
            && self.model().clock_error_ms <= MAX_SKEW_MS;
        self.world.damage(repository, path, true);
        // Listings give the start of a job in whole seconds.
        events::sleep(1_100).await;
        if !is_only_damage {
            return self.run_schedules().await;
        }
        let name = self.schedules().await?.first().context("the recommended schedule is gone")?["Name"].clone();
        self.run_to_end(&name).await?;
        self.wait_for_jobs().await?;
        // The model requires a finding only while the segment's own snapshot exists, and a copy keeps only one a day.
        let damage = self.model().damage_at(repository, path).clone();
        if damage.until_ms.is_none() {
            ensure!(!damage.reports.is_empty(), "verification: the schedule has not reported {damage}");
            Check::ScheduledVerification.passed();
        }
        Ok(())
    }

    /// A backup has right checksums and row counts, but a wrong value. Only a drill can find that.
    pub(crate) async fn drill_wrong_rows(&self) -> Result<()> {
        let database = self.database_with_rows().await?;
        let state = self.model().databases[database].current().clone();
        let table = state.tables.iter().find(|(_, rows)| !rows.is_empty()).expect("a table with rows").0;
        self.send(&format!("ALTER TABLE {}.{table} ADD COLUMN mark VARCHAR(9) DEFAULT 'genuine'", state.name)).await?;
        let repository = REPOSITORIES[usize::from(self.world.encrypted == Some(REPOSITORIES[0]))];
        let snapshot = self.back_up_in_calm(database, repository, "full").await?;
        let (old_meta, new_meta) = forge(&snapshot, "/__meta_", "genuine", "altered")?;
        forge(&snapshot, "/__info_", &old_meta, &new_meta)?;
        // The model goes on with the snapshot as Coffer wrote it.
        bucket::take_changes();
        self.model().has_other_damage = true;
        let job = self.drill(&snapshot).await?;
        if job["Warnings"].contains("the metadata was recovered") && self.model().time_has_jumped() {
            Check::WrongRows.excuse("a wrong clock has dated a metadata import");
            return Ok(());
        }
        ensure!(
            job["Status"] != "[OK]" && job["Damage"].contains(table),
            "drills: {table} has wrong values, but {job:?}"
        );
        let health = self.sql.rows(&format!("SHOW PROC '/protection/{}'", state.name)).await?;
        ensure!(health[0]["Cause"].contains("FAILING"), "health: a drill has found wrong rows, but {health:?}");
        Check::WrongRows.passed();
        Ok(())
    }
}

/// Replaces text in one of a snapshot's objects, and names it by its new hash. Returns the old and the new hash.
fn forge(snapshot: &Snapshot, kind: &str, old: &str, new: &str) -> Result<(String, String)> {
    let path = folder_of(snapshot.repository)
        + snapshot.needs.iter().find(|path| path.contains(kind)).context("no such object")?;
    let (bucket, (stem, old_hash)) = (bucket::named(snapshot.repository), path.rsplit_once('.').context("no hash")?);
    let content = String::from_utf8(bucket.get(&path, None)?)?.replace(old, new);
    let new_hash = blake3::hash(content.as_bytes()).to_string();
    bucket.lose(&path);
    bucket.put(&format!("{stem}.{new_hash}"), content.into(), Default::default(), Ipv4Addr::UNSPECIFIED)?;
    Ok((old_hash.to_owned(), new_hash))
}

//! A finished snapshot loses its `__info_` object. It must stay and be reported until the operator heals or drops it.

use crate::checks::Check;
use crate::model::DAY_MS;
use crate::model::snapshots::Snapshot;
use crate::operator::{Operator, now};
use crate::os::bucket;
use crate::world::other_repository;
use anyhow::{Context, Result, ensure};
use std::sync::atomic::Ordering;

/// PRUNE takes a job without a lease to be over after a week, and DROP SNAPSHOT then accepts its objects.
const ABANDONED_MS: u64 = 8 * DAY_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remedy {
    PutBack,
    Copy,
    Drop,
}

impl Operator<'_> {
    pub(super) async fn lose_info(&self) -> Result<()> {
        let plan = self.new_plan(&[("keep_last", "9")], false).await?;
        // The backup then cannot delete its lease, which must not explain the loss.
        let keeps_leases = &bucket::named(plan.repository).keeps_leases;
        keeps_leases.store(self.random.percent(40), Ordering::Relaxed);
        let snapshot = match self.random.percent(60) {
            true => self.back_up_in_calm(plan.database, plan.repository, "full").await?,
            false => self.run_plan(&plan).await?,
        };
        let (Snapshot { label, repository, .. }, source) = (&snapshot, other_repository(plan.repository));
        let remedy = self.random.one_of([Remedy::PutBack, Remedy::Copy, Remedy::Drop]);
        if remedy == Remedy::Copy {
            self.insist(&format!("COPY SNAPSHOT {label} FROM {repository} TO {source}")).await?;
            self.wait_for_jobs().await?;
        }
        if remedy != Remedy::Drop && self.random.percent(25) {
            self.set_hold(&snapshot).await?;
        }
        let info = snapshot.needs.iter().find(|path| path.contains("/__info_")).context("a snapshot has an info")?;
        let put_back = self.world.misplace(repository, info)?;
        self.world.skip(ABANDONED_MS);
        self.pass_rounding().await;
        if keeps_leases.load(Ordering::Relaxed) {
            self.run_verification(&format!("VERIFY REPOSITORY {repository}")).await?;
            self.wait_for_jobs().await?;
            let is_reported = !self.model().damage_at(repository, info).reports.is_empty();
            ensure!(is_reported, "verification: a leftover lease hides that {snapshot} has lost its info");
            keeps_leases.store(false, Ordering::Relaxed);
        }
        self.run_plan(&plan).await?;
        self.check_kept_and_reported(&snapshot, info).await?;
        match remedy {
            Remedy::PutBack => put_back()?,
            Remedy::Copy => self.insist(&format!("COPY SNAPSHOT {label} FROM {source} TO {repository}")).await?,
            Remedy::Drop => return self.drop_without_info(&snapshot).await,
        }
        self.wait_for_jobs().await?;
        let left = self.model().damage_of(&snapshot, u64::MAX);
        ensure!(left.is_none(), "repair: after {remedy:?}, {snapshot} still has {left:?}");
        self.confirm_healed(&snapshot, repository).await?;
        Check::LostInfoEnded.passed();
        self.restore_snapshot(&snapshot).await.map(drop)
    }

    async fn check_kept_and_reported(&self, snapshot: &Snapshot, info: &str) -> Result<()> {
        let repository = snapshot.repository;
        self.insist(&format!("PRUNE REPOSITORY {repository}")).await?;
        let deleted = self.reread(snapshot).deleted_need;
        ensure!(deleted.is_none(), "deletion: {deleted:?} was deleted, although {snapshot} has only lost its info");
        let mode = self.random.one_of(["quick", "full"]);
        let job =
            self.run_verification(&format!("VERIFY REPOSITORY {repository} PROPERTIES ('mode' = '{mode}')")).await?;
        self.wait_for_jobs().await?;
        let is_reported = !self.model().damage_at(repository, info).reports.is_empty();
        ensure!(is_reported, "verification: {snapshot} has lost its info, but {job:?}");
        self.list_snapshots(repository).await?;
        self.health().await?;
        Check::LostInfoKept.passed();
        Ok(())
    }

    async fn drop_without_info(&self, snapshot: &Snapshot) -> Result<()> {
        let dropped = self.drop_through(&self.sql, snapshot).await;
        dropped.with_context(|| format!("repair: {snapshot} has lost its info, and cannot be dropped"))?;
        let (model, folder) = (self.model(), format!("__ss_{}/", snapshot.label));
        let left = snapshot
            .needs
            .iter()
            .find(|path| path.starts_with(&folder) && model.has_had(snapshot.repository, path, now() + 1));
        ensure!(left.is_none(), "leftovers: {snapshot} was dropped, but {left:?} is still there");
        Check::LostInfoEnded.passed();
        Ok(())
    }
}

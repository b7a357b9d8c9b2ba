//! Finds damage in the vault, and repairs it from the source.

use super::state::Run;
use crate::native::vault::markers::Rotation;
use crate::native::vault::{Donor, Packs, Repair};
use coffer_stdx::Result;
use std::ops::RangeInclusive;

impl Run<'_> {
    /// Checks that the newest copy of each database still has its objects, while the source can supply them again.
    pub(super) async fn check_newest_copies(&mut self) -> Result<()> {
        for series in self.stored_series().into_values() {
            let stored = &self.catalog.stored;
            let in_source = |at: &usize| self.source.heads.iter().any(|head| stored[*at].is_copy_of(self.source, head));
            let mut series: Vec<usize> = series.into_iter().filter(|at| stored[*at].is_intact()).collect();
            series.sort_by_key(|at| stored[*at].info.backup_time_ms);
            if let Some(newest) = series.into_iter().rev().find(in_source) {
                self.check_copy(newest, Packs::None).await?;
            }
        }
        Ok(())
    }

    /// Tries to repair the vault if more than `known` of its snapshots are damaged.
    pub(super) async fn repair(&mut self, known: usize) -> Result<()> {
        if self.damaged_copies() <= known || self.options.dry_run {
            return Ok(());
        }
        self.examine(Repair::ONLY_SUSPECTS).await
    }

    pub(super) fn damaged_copies(&self) -> usize {
        self.catalog.stored.iter().filter(|one| one.damage.is_some()).count()
    }

    /// Reads the share of the vault that has become due since the last time.
    pub(super) async fn read_back_share(&mut self) -> Result<()> {
        let Some(period_ms) = self.options.read_back_ms.filter(|_| !self.options.dry_run) else { return Ok(()) };
        let now_ms = self.options.policy.now_ms;
        let mut state = Rotation::of(&self.markers, self.vault.info().created_ms, now_ms, period_ms);
        if !state.is_due(now_ms, period_ms) {
            return Ok(());
        }
        let mut outdated = Vec::from_iter(self.markers.iter().filter(|one| Rotation::parse(one).is_some()).cloned());
        while let Some((positions, after)) = state.turn(now_ms, period_ms) {
            self.examine(positions).await?;
            state = after;
            self.vault.set_vault_marker(&state.marker(), true).await?;
            for marker in std::mem::replace(&mut outdated, vec![state.marker()]) {
                self.vault.set_vault_marker(&marker, false).await?;
            }
        }
        Ok(())
    }

    async fn examine(&mut self, positions: RangeInclusive<u64>) -> Result<()> {
        let repair = Repair::new(self.vault, &self.catalog, Donor::Source(self.source), &self.source.reader.meter);
        let report = Box::pin(repair.run(positions)).await?;
        self.catalog.update_damage(self.vault, &report).await?;
        let is_marked =
            |label: &String| self.catalog.stored.iter().any(|one| one.damage.is_some() && one.id.label() == label);
        let others = report.findings.iter().filter(|found| !found.snapshots.iter().any(is_marked));
        self.read_back.other_damage = others.map(|found| format!("{}: {}", found.object, found.problem)).collect();
        self.report.read_back_bytes += report.checked_bytes;
        report.warnings.into_iter().for_each(|warning| self.report.warn(warning));
        Ok(())
    }
}

//! Damage to objects that retention has found intact. It remembers that, and must still notice before the next expiry.

use super::Plan;
use crate::checks::Check;
use crate::model::format::mirror_of;
use crate::model::snapshots::Snapshot;
use crate::operator::Operator;
use crate::os::events;
use anyhow::{Result, ensure};

const IN_COPY_PERCENT: u64 = 35;
/// A pack's check is remembered only if a later write would get another modification time.
const SETTLING_MS: u64 = 3_000;
/// The first layer in a pack begins after its header.
const FIRST_LAYER_BYTE: u64 = 16;

impl Operator<'_> {
    pub(super) async fn damage_checked_objects(&self) -> Result<()> {
        let has_layers = self.damage_checked_object(self.random.percent(IN_COPY_PERCENT), false).await?;
        // Few seeds have layers, so each of those damages one too.
        if has_layers {
            self.wait_for_jobs().await?;
            self.check_all_clear().await?;
            self.damage_checked_object(false, true).await?;
        }
        Ok(())
    }

    /// Returns whether the snapshots have layers.
    async fn damage_checked_object(&self, is_in_copy: bool, prefers_layers: bool) -> Result<bool> {
        let policy = [("keep_last", "2"), ("keep_after_loss", "0")];
        let plan = self.new_plan(&policy, is_in_copy).await?;
        self.run_plan(&plan).await?;
        let oldest = self.run_plan(&plan).await?;
        self.load_events(&plan).await?;
        let tolerance_ms = self.model().tolerance_ms();
        events::sleep(SETTLING_MS + tolerance_ms).await;
        // This run expires the first snapshot, so it checks its own.
        let successor = self.run_plan(&plan).await?;
        let own_layers = successor.sharing.layer_packs.difference(&oldest.sharing.layer_packs).next();
        let path = match own_layers.filter(|_| prefers_layers) {
            Some(pack) => self.decay_layers(&plan, &oldest, pack).await?,
            None => self.overwrite_pack(&plan, &oldest, &successor).await?,
        };
        let needs_it = |one: &&Snapshot| one.repository == plan.repository && one.exists() && one.needs.contains(&path);
        let damaged = Vec::from_iter(self.model().snapshots.iter().filter(needs_it).cloned());
        if self.model().damage_at(plan.repository, &path).until_ms.is_none() {
            for snapshot in damaged {
                self.drop_for_good(&snapshot).await?;
            }
            self.run_plan(&plan).await?;
        }
        Ok(!successor.sharing.layer_packs.is_empty())
    }

    /// Flips a bit in both copies of a layer, which no listing shows.
    async fn decay_layers(&self, plan: &Plan, oldest: &Snapshot, pack: &str) -> Result<String> {
        for path in [pack, &mirror_of(pack)] {
            self.world.flip(plan.repository, path, FIRST_LAYER_BYTE);
        }
        // An incremental backup would meet the damage in its base, before retention has to find it.
        let set_type = async |kind: &str| {
            self.insist(&format!("ALTER BACKUP SCHEDULE {} SET ('type' = '{kind}')", plan.name)).await
        };
        set_type("full").await?;
        self.run_plan(plan).await?;
        set_type("incremental").await?;
        ensure!(self.reread(oldest).is_whole(), "retention: {oldest} is gone although its successor has lost {pack}");
        Check::LayersRechecked.passed();
        Ok(pack.to_owned())
    }

    /// Overwrites a pack of all three snapshots with as many bytes, which lack the footer.
    async fn overwrite_pack(&self, plan: &Plan, oldest: &Snapshot, successor: &Snapshot) -> Result<String> {
        let is_data = |path: &&String| path.starts_with("packs/") && !oldest.sharing.layer_packs.contains(*path);
        let shared = Vec::from_iter(successor.needs.iter().filter(is_data).filter(|path| oldest.needs.contains(*path)));
        let path =
            self.random.any(shared).or(successor.needs.iter().find(is_data)).expect("the table has rows").clone();
        self.world.overwrite(plan.repository, &path)?;
        let newest = self.run_plan(plan).await?;
        let is_healed = self.model().damage_at(plan.repository, &path).until_ms.is_some();
        if newest.needs.contains(&path) {
            let stays = self.reread(oldest).is_whole();
            ensure!(stays || is_healed, "retention: {oldest} is gone although {newest} needs the overwritten {path}");
            Check::OverwriteNoticed.passed();
        } else {
            Check::OverwriteNoticed.excuse("the next backup does not use the pack");
        }
        Ok(path)
    }
}

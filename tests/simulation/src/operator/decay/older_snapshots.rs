//! Damage to a snapshot that is not its schedule's newest. Retention and scheduled verification must find it.

use super::{Plan, TIMING};
use crate::checks::Check;
use crate::model::damage::Report;
use crate::model::snapshots::Snapshot;
use crate::operator::schedules::properties;
use crate::operator::{Operator, now};
use anyhow::Result;

const IN_COPY_PERCENT: u64 = 35;

impl Operator<'_> {
    /// The meta or a manifest part, which no other snapshot needs.
    pub(in crate::operator) fn any_own_object(&self, snapshot: &Snapshot) -> String {
        let own = snapshot.needs.iter().filter(|path| path.contains("/__manifest_") || path.contains("/__meta_"));
        self.random.any(own).expect("every snapshot has a meta").clone()
    }

    /// A DELETE is the only change in four runs, so only the first uploads anything. The second snapshot is damaged,
    /// which leaves the first as the last with the deleted rows. The invariant `retention` requires that it stays.
    pub(super) async fn damage_successor(&self) -> Result<()> {
        let policy = [("keep_last", "3"), ("keep_after_loss", "0")];
        let plan = self.new_plan(&policy, self.random.percent(IN_COPY_PERCENT)).await?;
        let (first, successor) = (self.run_plan(&plan).await?, self.run_plan(&plan).await?);
        self.delete_from(self.events_of(&plan)).await?;
        self.wait_until_settled(&plan).await?;
        self.run_plan(&plan).await?;
        let path = self.any_own_object(&successor);
        self.world.damage(plan.repository, &path, self.random.percent(30));
        self.run_plan(&plan).await?;
        if self.reread(&first).is_whole() {
            Check::SuccessorChecked.passed();
            // Only its finding can have made the pass keep that snapshot.
            let report = Report { cluster: self.cluster.name, label: successor.label.clone(), seen_ms: now() };
            self.model().damage_at(plan.repository, &path).reports.push(report);
            self.list_snapshots(plan.repository).await?;
            self.health().await?;
        }
        self.drop_for_good(&successor).await
    }

    /// The damaged snapshot has the same files as the newest. Often a new schedule has adopted both.
    pub(super) async fn damage_idle_history(&self) -> Result<()> {
        let plan = self.new_plan(&[("keep_last", "9")], self.random.percent(IN_COPY_PERCENT)).await?;
        let (older, is_adopted) = (self.run_plan(&plan).await?, self.random.percent(60));
        if is_adopted {
            self.adopt_anew(&plan).await?;
        }
        let check = if is_adopted { Check::InheritedVerified } else { Check::OlderVerified };
        self.verify_damaged(&plan.name, &older, &self.any_own_object(&older), check).await?;
        self.wait_for_jobs().await?;
        self.list_snapshots(plan.repository).await?;
        self.health().await?;
        self.drop_for_good(&older).await
    }

    /// Drops the schedule, creates it again, and gives it its old snapshots.
    async fn adopt_anew(&self, plan: &Plan) -> Result<()> {
        let (repository, policy) = {
            let schedule = &self.model().schedules[&plan.name];
            (schedule.repository, schedule.policy().properties.clone())
        };
        self.drop_schedules().await?;
        self.create_named_schedule(&plan.name, &self.subject_of(plan), repository, TIMING, policy).await?;
        self.insist(&format!("ALTER BACKUP SCHEDULE {} ADOPT SNAPSHOTS", plan.name)).await
    }

    /// Damages an object of a schedule's snapshot or of its segment, and runs the schedule with a `verify_every` so short
    /// that each job reads everything. The invariant `verification` requires that such a job reports the damage.
    pub(in crate::operator) async fn verify_damaged(
        &self,
        name: &str,
        snapshot: &Snapshot,
        path: &str,
        check: Check,
    ) -> Result<()> {
        self.world.damage(snapshot.repository, path, false);
        self.pass_rounding().await;
        self.set_policy(name, properties(&[("verify_every", "1 SECOND")])).await?;
        self.run_to_end(name).await?;
        self.until("a scheduled verification reports the damage", async || {
            self.check_verifications().await?;
            let damage = self.model().damage_at(snapshot.repository, path).clone();
            if !damage.reports.is_empty() {
                check.passed();
            } else if damage.until_ms.is_some() || !self.reread(snapshot).is_whole() {
                check.excuse("the damaged object has expired or was copied again");
            } else {
                return Ok(Some(damage.to_string()));
            }
            Ok(None)
        })
        .await
    }
}

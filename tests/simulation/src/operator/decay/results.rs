//! A repository's verification results are damaged. Nothing may expire until a manual full VERIFY has replaced them.

use super::Plan;
use crate::checks::Check;
use crate::operator::Operator;
use crate::world::MINUTE_MS;
use anyhow::{Context, Result, ensure};

impl Operator<'_> {
    /// The invariant `retention` judges what expires meanwhile, and `surplus` what is left afterwards.
    pub(super) async fn damage_results(&self) -> Result<()> {
        let verify_every = self.random.one_of(["", "1 SECOND"]);
        let policy = [
            ("keep_last", "1"),
            ("continuous", "1 SECOND"),
            ("continuous_retention", "1 MINUTE"),
            ("verify_every", verify_every),
        ];
        let plan = self.new_plan(&policy, false).await?;
        let (first, repository) = (self.run_plan(&plan).await?, plan.repository);
        self.run_verification(&format!("VERIFY SNAPSHOT {} ON {repository}", first.label)).await?;
        let records = self.model().health_records(repository);
        let path = self.random.any(records).context("verification: a finished job has stored no results")?;
        self.world.damage(repository, &path, false);
        for _ in 0..2 {
            self.run_after_retention(&plan).await?;
        }
        // Only a pass that sees the last segment finds the first snapshot due.
        self.run_plan(&plan).await?;
        self.insist(&format!("PRUNE REPOSITORY {repository}")).await?;
        let is_replaced = || self.model().damage_at(repository, &path).until_ms.is_some();
        ensure!(!is_replaced(), "verification: the damaged {path} was replaced without a manual full VERIFY");
        let job =
            self.run_verification(&format!("VERIFY REPOSITORY {repository} PROPERTIES ('mode' = 'full')")).await?;
        ensure!(is_replaced(), "verification: the damaged {path} is still there after {job:?}");
        self.run_plan(&plan).await?;
        self.check_retention().await?;
        // Otherwise nothing may have been due.
        if !self.reread(&first).exists() {
            Check::ResultsReplaced.passed();
        }
        Ok(())
    }

    /// Changes the database, and runs the schedule once all earlier changes are older than `continuous_retention`.
    async fn run_after_retention(&self, plan: &Plan) -> Result<()> {
        self.load_events(plan).await?;
        self.world.skip(2 * MINUTE_MS);
        let label = self.run_plan(plan).await?.label;
        // A segment's age is measured to the start of the newest one, which is stored after its snapshot.
        self.until("the run has its segment", async || {
            let is_stored = self.model().segments(plan.repository).iter().any(|one| one.head.label == label);
            Ok((!is_stored).then(|| label.clone()))
        })
        .await
    }
}

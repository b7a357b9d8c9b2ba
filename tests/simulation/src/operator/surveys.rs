//! The invariant `surveys`: a restore that reads only what its time needs has the same plan, warnings and refusals as one
//! that reads the whole history.

use super::{Operator, now, time_text};
use crate::checks::Check;
use crate::os::bucket;
use crate::planted::{COMPARES_SURVEYS, READS_WHOLE_HISTORY};
use crate::world::REPOSITORIES;
use anyhow::{Result, ensure};
use std::pin::pin;
use std::sync::atomic::Ordering;

impl Operator<'_> {
    /// Compares both ways for the latest state and for times near snapshots. Call it after the faults have stopped.
    pub(crate) async fn compare_surveys(&self) -> Result<()> {
        for (repository, has_time) in
            REPOSITORIES.into_iter().flat_map(|name| [(name, true), (name, true), (name, false)])
        {
            let near = self
                .random
                .any(
                    self.model()
                        .snapshots
                        .iter()
                        .filter(|one| one.repository == repository && !one.info.database.is_empty()),
                )
                .map(|one| one.info.clone());
            let Some(near) = near else { continue };
            let time = time_text(now().min(near.taken_ms + self.random.scaled(1, 20_000)))?;
            let from =
                if has_time { format!("FROM {repository} AS OF '{time}'") } else { format!("FROM {repository}") };
            self.run_both_ways(&format!(
                "EXPLAIN RESTORE DATABASE {} AS compared {from} PROPERTIES ('replication_num' = '1')",
                near.database
            ))
            .await?;
            self.run_both_ways(&format!(
                "EXPLAIN RESTORE ALL DATABASES {from} PROPERTIES ('cluster_id' = '{}')",
                near.source.0
            ))
            .await?;
        }
        Ok(())
    }

    pub(super) async fn run_both_ways(&self, statement: &str) -> Result<()> {
        let (mut change, mut answers, sent_ms) = (pin!(bucket::after_changes(1)), Vec::new(), now());
        let is_watched = futures::poll!(&mut change).is_pending();
        for is_whole in [false, true] {
            COMPARES_SURVEYS.store(!is_whole, Ordering::Relaxed);
            READS_WHOLE_HISTORY.store(is_whole, Ordering::Relaxed);
            answers.push(self.sql.rows(statement).await.map_err(|failed| failed.message));
        }
        READS_WHOLE_HISTORY.store(false, Ordering::Relaxed);
        if answers[0] == answers[1] {
            Check::Surveys.passed();
            return Ok(());
        }
        let has_changed = is_watched && futures::poll!(change).is_ready() || self.world.disturbed_since(sent_ms);
        ensure!(
            has_changed,
            "surveys: {statement} gives {:?}, but with the whole history {:?}",
            answers[0],
            answers[1]
        );
        Check::Surveys.excuse("the repository or the cluster has changed in between");
        Ok(())
    }
}

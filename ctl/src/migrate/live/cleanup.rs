//! Removes the snapshots of a live migration's earlier backup-and-restore passes from the repository.

use super::link::Link;
use super::marks::{MIGRATION, Obstacle};
use crate::migrate::database::{Properties, STANDBY_SNAPSHOT, get};
use crate::screen;
use crate::sql::Row;
use coffer_proto::messages::NO_INFO_FILE;
use coffer_stdx::Result;

impl Link {
    /// Drops obsolete snapshots and, with `prune`, the leftovers of interrupted jobs. A failure is only a warning,
    /// because the next cleanup retries.
    pub(super) async fn clean_up(&mut self, prune: bool) {
        if let Err(error) = self.remove_obsolete(prune).await {
            screen::stderr_line(&format!("warning: old snapshots stay in the repository for now: {error}"));
        }
    }

    async fn remove_obsolete(&mut self, prune: bool) -> Result<()> {
        let repository = &self.request.repository;
        let listed = self.source.query(&format!("SHOW SNAPSHOT ON `{repository}`")).await?;
        // Check who owns the standby database only after listing. A newer `migrate` process takes ownership before its
        // first backup, so if this process is still the owner, no listed snapshot belongs to a newer one.
        let standby = self.target.properties(&self.request.database).await?;
        let is_taken = matches!(self.claim.obstacle(&standby), Some(Obstacle::Cutover | Obstacle::Superseded));
        // Drop nothing while the target runs a job: a restore from a READ ONLY repository cannot lease its snapshot.
        if is_taken || self.target.running_job(&self.request.database).await?.is_some() {
            return Ok(());
        }
        let mut outcome = Ok(());
        // Skip held snapshots, and incomplete ones (without an `__info_` object), which PRUNE removes.
        for row in listed.iter().filter(|row| !is_incomplete(row) && row.get("Hold") != "true") {
            if is_obsolete(row.get("Snapshot"), &standby, &self.latest_label) {
                outcome = outcome.and(self.source.drop_snapshot(repository, row.get("Snapshot")).await);
            }
        }
        if prune {
            self.source.query(&format!("PRUNE REPOSITORY `{repository}`")).await?;
        }
        outcome
    }
}

fn is_incomplete(row: &Row) -> bool {
    row.get("State").lines().next().map_or_else(|| legacy_is_incomplete(row), |state| state == "INCOMPLETE")
}

/// For a cluster up to 0.2.0, whose SHOW SNAPSHOT has no `State`.
fn legacy_is_incomplete(row: &Row) -> bool {
    row.get("Status").contains(NO_INFO_FILE)
}

/// Whether `label` is from this migration and is neither the standby's snapshot nor `latest`, the next backup's base.
fn is_obsolete(label: &str, standby: &Properties, latest: &str) -> bool {
    let is_ours = standby.get(MIGRATION).is_some_and(|id| label.rsplit('_').nth(1) == Some(id));
    is_ours && label != latest && label != get(standby, STANDBY_SNAPSHOT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::database::of;

    #[test]
    fn only_superseded_snapshots_of_this_migration_are_obsolete() {
        let standby = of(&[(MIGRATION, "id"), (STANDBY_SNAPSHOT, "m_id_2")]);
        let labels = ["m_id_1", "other_start_id_0", "m_id_2", "m_id_3", "m_other_1", "nightly", "m_id_1_copy"];
        let obsolete: Vec<&str> = labels.into_iter().filter(|label| is_obsolete(label, &standby, "m_id_3")).collect();
        assert_eq!(obsolete, ["m_id_1", "other_start_id_0"]);
        assert!(!is_obsolete("m__1", &Properties::new(), ""));
    }
}

//! Removes the snapshots of a live migration's earlier backup-and-restore passes from the repository.

use super::link::Link;
use super::marks::{MIGRATION, Obstacle};
use super::periodic::Periodic;
use crate::migrate::command::Command;
use crate::migrate::database::{Properties, STANDBY_SNAPSHOT, get};
use crate::screen;
use crate::sql::Row;
use coffer_proto::messages::NO_INFO_FILE;
use coffer_stdx::Result;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Mutex;

/// How often the whole repository is listed and pruned. In between, each database drops the labels that it knows.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
const MAX_KNOWN_LABELS: usize = 1_000;

/// A failure is only a warning, because the next listing finds what was left.
pub(super) struct Sweeper {
    listings: Periodic,
    prunes: Periodic,
    /// The labels of the last listing that no database has taken for its own yet.
    listed: Mutex<BTreeSet<String>>,
}

impl Default for Sweeper {
    fn default() -> Sweeper {
        Sweeper {
            listings: Periodic::new(SWEEP_INTERVAL),
            prunes: Periodic::new(SWEEP_INTERVAL),
            listed: Mutex::default(),
        }
    }
}

fn warn_of<T>(outcome: Result<T>) {
    if let Err(error) = outcome {
        screen::stderr_line(&format!("warning: old snapshots stay in the repository for now: {error}"));
    }
}

impl Sweeper {
    pub(super) async fn clean_up(&self, link: &mut Link) {
        warn_of(self.remove_obsolete(link).await);
    }

    /// Removes the leftovers of interrupted jobs, if that is due.
    pub(super) async fn prune(&self, command: &Command<'_>) {
        if self.prunes.take_turn() {
            warn_of(command.source.clone().query(&format!("PRUNE REPOSITORY `{}`", command.repository)).await);
        }
    }

    async fn remove_obsolete(&self, link: &mut Link) -> Result<()> {
        let Link { source, target, request, claim, latest_label, written, .. } = link;
        let (show, mut listed) = (format!("SHOW SNAPSHOT ON `{}`", request.repository), self.listed.lock().await);
        // A new listing has them again, and a long outage must not make this grow.
        if written.len() > MAX_KNOWN_LABELS {
            written.clear();
        }
        if self.listings.take_turn() {
            *listed = source
                .query(&show)
                .await?
                .iter()
                .filter(|row| is_droppable(row))
                .map(|row| row.get("Snapshot").to_owned())
                .collect();
        }
        // Check who owns the standby database only after listing. A newer `migrate` process takes ownership before its
        // first backup, so if this process is still the owner, no listed snapshot belongs to a newer one.
        let standby = target.properties(&request.database).await?;
        let is_taken = matches!(claim.obstacle(&standby), Some(Obstacle::Cutover | Obstacle::Superseded));
        written.extend(listed.extract_if(.., |label| is_obsolete(label, &standby, latest_label)));
        drop(listed);
        // Drop nothing while the target restores: a restore from a READ ONLY repository cannot lease its snapshot.
        if is_taken || target.running_job(&request.database).await?.is_some_and(|job| job.starts_with("RESTORE")) {
            return Ok(());
        }
        let mut outcome = Ok(());
        let obsolete = Vec::from_iter(written.extract_if(.., |label| is_obsolete(label, &standby, latest_label)));
        for label in obsolete {
            // The backup may have failed, or another process may have dropped it.
            if let Err(error) = source.drop_snapshot(&request.repository, &label).await
                && source.query(&format!("{show} WHERE SNAPSHOT = \"{label}\"")).await?.iter().any(is_droppable)
            {
                outcome = Err(error);
            }
        }
        outcome
    }
}

/// False for a held snapshot, and for an incomplete one (without an `__info_` object), which PRUNE removes.
fn is_droppable(row: &Row) -> bool {
    !is_incomplete(row) && row.get("Hold") != "true"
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

//! Removes the snapshots of a live migration's earlier backup-and-restore passes from the repository.
//!
//! Freeing space reads the whole repository. So the databases only queue their labels, and one sweep serves them all.

use super::link::Link;
use super::marks::{MIGRATION, Obstacle};
use super::periodic::Periodic;
use crate::migrate::command::{Command, in_parallel};
use crate::migrate::database::{Properties, STANDBY_SNAPSHOT, get};
use crate::migrate::side::TOO_OLD;
use crate::screen;
use crate::sql::Row;
use coffer_proto::messages::NO_INFO_FILE;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep};

/// How often the whole repository is listed and pruned. In between, each database queues the labels that it knows.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
const MAX_KNOWN_LABELS: usize = 1_000;
const MAX_QUEUED_LABELS: usize = 100_000;
/// The pause after a sweep, as a multiple of the time that it took to free the space.
const PAUSE_FACTOR: u32 = 10;

/// A failure is only a warning, because the next listing finds what was left.
pub(super) struct Sweeper {
    listings: Periodic,
    prunes: Periodic,
    /// The labels of the last listing that no database has taken for its own yet. Each says whether its snapshot is known
    /// to lack a migration's mark.
    listed: Mutex<BTreeMap<String, bool>>,
    /// The labels that the next sweep drops.
    queued: Mutex<BTreeSet<String>>,
    has_work: Notify,
}

impl Default for Sweeper {
    fn default() -> Sweeper {
        Sweeper {
            listings: Periodic::new(SWEEP_INTERVAL),
            prunes: Periodic::new(SWEEP_INTERVAL),
            listed: Mutex::default(),
            queued: Mutex::default(),
            has_work: Notify::new(),
        }
    }
}

fn warn_of<T>(outcome: Result<T>) {
    if let Err(error) = outcome {
        screen::stderr_line(&format!("warning: old snapshots stay in the repository for now: {error}"));
    }
}

impl Sweeper {
    /// Queues the database's obsolete snapshots for the next sweep.
    pub(super) async fn queue(&self, link: &mut Link) {
        warn_of(self.queue_obsolete(link).await);
        self.has_work.notify_one();
    }

    /// Never returns.
    pub(super) async fn keep_sweeping(&self, command: &Command<'_>) {
        loop {
            self.has_work.notified().await;
            let took = self.sweep(command).await;
            sleep(SWEEP_INTERVAL.min(took * PAUSE_FACTOR)).await;
        }
    }

    /// Drops the queued snapshots, and now and then the leftovers of interrupted jobs. Returns how long freeing the space took.
    pub(super) async fn sweep(&self, command: &Command<'_>) -> Duration {
        let labels = std::mem::take(&mut *self.queued.lock().await);
        let (prunes, mut begun) = (self.prunes.take_turn() || labels.len() > 1, Instant::now());
        let drops = labels.iter().map(|label| drop_label(command, label, prunes).boxed()).collect();
        warn_of(in_parallel(command.args, drops).await.into_iter().collect::<Result<()>>());
        if prunes {
            begun = Instant::now();
            warn_of(command.source.clone().query(&format!("PRUNE REPOSITORY `{}`", command.repository)).await);
        }
        begun.elapsed()
    }

    async fn queue_obsolete(&self, link: &mut Link) -> Result<()> {
        let Link { source, target, request, claim, latest_label, label_prefix, written, .. } = link;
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
                .map(|row| (row.get("Snapshot").to_owned(), row.cells().contains(&("Purpose".to_owned(), None))))
                .collect();
        }
        // Check who owns the standby database only after listing. A newer `migrate` process takes ownership before its
        // first backup, so if this process is still the owner, no listed snapshot belongs to a newer one.
        let standby = target.properties(&request.database).await?;
        let is_taken = matches!(claim.obstacle(&standby), Some(Obstacle::Cutover | Obstacle::Superseded));
        let own = listed.extract_if(.., |label, is_unmarked| {
            is_obsolete(label, &standby, latest_label) && (!*is_unmarked || is_generated(label, label_prefix))
        });
        written.extend(own.map(|(label, _)| label));
        drop(listed);
        // Drop nothing while the target restores: a restore from a READ ONLY repository cannot lease its snapshot.
        if is_taken || target.running_job(&request.database).await?.is_some_and(|job| job.starts_with("RESTORE")) {
            return Ok(());
        }
        let mut queued = self.queued.lock().await;
        if queued.len() < MAX_QUEUED_LABELS {
            queued.extend(written.extract_if(.., |label| is_obsolete(label, &standby, latest_label)));
        }
        Ok(())
    }
}

async fn drop_label(command: &Command<'_>, label: &str, prune_follows: bool) -> Result<()> {
    let (mut source, repository) = (command.source.clone(), &command.repository);
    let clause = if prune_follows { " WITHOUT PRUNE" } else { "" };
    let dropped = match source.query(&format!("DROP SNAPSHOT `{label}` ON `{repository}`{clause}")).await {
        Err(error) if TOO_OLD.contains(&error.number()) => source.drop_snapshot(repository, label).await,
        answer => answer.map(drop),
    };
    // The backup may have failed, or another process may have dropped it.
    let show = format!("SHOW SNAPSHOT ON `{repository}` WHERE SNAPSHOT = \"{label}\"");
    if dropped.is_err() && source.query(&show).await?.iter().any(is_droppable) { dropped } else { Ok(()) }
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

/// Whether a label has exactly the form that a pass gives it. Releases up to 0.3.0 did not mark their snapshots.
fn is_generated(label: &str, prefix: &str) -> bool {
    matches!(Vec::from_iter(label.rsplitn(3, '_'))[..], [end, id, start] if start == prefix && end.len() == id.len() && end.bytes().all(|digit| digit.is_ascii_hexdigit()))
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
        assert_eq!(
            ["m_0a_1b", "keep_m_0a_1b", "m_0a_my", "m_0a_1"].map(|label| is_generated(label, "m")),
            [true, false, false, false]
        );
    }
}

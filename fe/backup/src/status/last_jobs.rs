//! The outcome of each database's newest jobs, for metrics and alerts. Pure.

use coffer_fe_meta::catalog::job::{BackupState, RestoreState};
use coffer_fe_meta::catalog::job_condition::Activity;
use coffer_fe_meta::jobs::{JobKind, JobRef};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastJobs {
    /// When the newest BACKUP that was not metadata-only finished, in Unix milliseconds.
    pub backed_up_ms: Option<u64>,
    /// Whether the newest BACKUP was cancelled.
    pub backup_cancelled: Option<bool>,
    /// Whether the newest RESTORE was cancelled.
    pub restore_cancelled: Option<bool>,
}

impl LastJobs {
    /// Whether the newest job of this kind was cancelled; `None` if none has ended.
    pub fn cancelled(&self, kind: JobKind) -> Option<bool> {
        match kind {
            JobKind::Backup => self.backup_cancelled,
            JobKind::Restore => self.restore_cancelled,
            JobKind::Verify => None,
        }
    }
}

/// The last jobs of every database that had one, by database name.
pub fn last_jobs(state: &State) -> BTreeMap<String, LastJobs> {
    let mut last: BTreeMap<DbId, LastJobs> = BTreeMap::new();
    // Start from the history, because failed jobs can push the last successful one out of the job list.
    for db in state.backup_history.keys() {
        last.entry(*db).or_default().backed_up_ms =
            state.ordinary_backups(*db).and_then(|history| Some(history.newest()?.finished_ms));
    }
    // Ids grow, so the newest job comes last.
    let gave_way_to_restore =
        |job: JobRef<'_>| state.job_activity(job) == Activity::Yielded && state.stall(job.id()).is_none();
    let has_outcome =
        |job: &JobRef<'_>| !job.is_active() && !gave_way_to_restore(*job) && !state.summarize(*job).is_continued;
    for job in state.jobs().filter(has_outcome) {
        let Some(db) = job.database() else { continue };
        let last = last.entry(db).or_default();
        match job {
            JobRef::Backup(job) if job.is_for_migration() => {}
            JobRef::Backup(job) => {
                let finished = job.state == BackupState::Finished;
                last.backup_cancelled = Some(!finished);
                if finished && !job.metadata_only {
                    last.backed_up_ms = Some(job.times.finished);
                }
            }
            JobRef::Restore(job) => last.restore_cancelled = Some(job.state != RestoreState::Finished),
            JobRef::Verify(_) => {}
        }
    }
    last.into_iter()
        .filter_map(|(db, last)| {
            Some((state.databases.get(&db).filter(|found| !found.is_hidden())?.name.clone(), last))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::World;

    #[test]
    fn the_newest_job_of_each_kind_counts() {
        let mut world = World::backup();
        assert!(last_jobs(&world.state).is_empty(), "it has not ended");
        world.run();
        let finished = world.state.backups[&world.job].times.finished;
        let well = LastJobs { backed_up_ms: Some(finished), backup_cancelled: Some(false), restore_cancelled: None };
        assert_eq!(last_jobs(&world.state), BTreeMap::from([("d".to_owned(), well.clone())]));

        // A metadata-only or cancelled backup does not advance `backed_up_ms`.
        let mut job = world.state.backups[&world.job].clone();
        (job.id.0, job.metadata_only, job.times.finished) = (job.id.0 + 1, true, finished + 1);
        world.state.backups.insert(job.id, job.clone());
        assert_eq!(last_jobs(&world.state)["d"], well);
        (job.id.0, job.metadata_only, job.state) = (job.id.0 + 1, false, BackupState::Cancelled);
        world.state.backups.insert(job.id, job);
        assert_eq!(last_jobs(&world.state)["d"], LastJobs { backup_cancelled: Some(true), ..well });

        let mut world = World::restore(false);
        world.run();
        assert_eq!(last_jobs(&world.state)["d"], LastJobs { restore_cancelled: Some(false), ..LastJobs::default() });
        world.state.databases.clear();
        assert!(last_jobs(&world.state).is_empty(), "nobody needs an alarm for a database that is gone");
    }
}

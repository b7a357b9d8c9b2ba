//! How much of a database would be lost with the cluster. Pure.

use super::archive;
use super::cause::Cause;
use super::coverage::{self, Health, Status};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;

/// The changes that no repository has yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unsaved {
    /// None of them is older than this.
    pub age_ms: u64,
    /// The repository of the archive that has all earlier changes; `None` if only a snapshot has them.
    pub archive: Option<RepositoryId>,
}

/// `None` if the newest backup is missing, damaged or unreadable, because then no limit is known.
pub fn of(state: &State, database: &Database, health: &Health, now_ms: u64) -> Option<Unsaved> {
    let is_in_doubt = health.status() == Status::Damaged || health.causes().contains(&Cause::Unreadable);
    let listed = health.newest.as_ref().filter(|_| !is_in_doubt)?.listed.as_ref().ok()?;
    let archives = coverage::schedules(state, database).filter_map(|schedule| {
        let has_gap = matches!(archive::problem(state, schedule, database.id, now_ms), Some((Cause::Incomplete, _)));
        let age_ms = archive::lag_ms(state, schedule, database.id, now_ms).filter(|_| !has_gap)?;
        Some(Unsaved { age_ms, archive: Some(schedule.spec.repository) })
    });
    // A snapshot has the rows from the start of its job. One that is dated in the future sets no limit.
    let taken_ms = listed.summary.as_ref().map(|summary| summary.backup_time_ms);
    let age_ms =
        taken_ms.filter(|taken_ms| *taken_ms <= now_ms + 1_000).map(|taken_ms| now_ms.saturating_sub(taken_ms));
    archives.chain(age_ms.map(|age_ms| Unsaved { age_ms, archive: None })).min_by_key(|one| one.age_ms)
}

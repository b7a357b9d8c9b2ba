//! The backups, copies and schedules that the metadata has for a database. Pure.

use coffer_fe_meta::catalog::backup_history::PastBackup;
use coffer_fe_meta::catalog::copy::COPY_TO;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::BackupState;
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::state::State;
use coffer_proto::ids::RepositoryId;
use std::cmp::Reverse;

/// Maximum backups per database to look up in their repositories.
const MAX_CANDIDATES: usize = 8;

/// A finished backup, which may have been dropped since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub finished_ms: u64,
    pub repository: RepositoryId,
    pub label: String,
    pub timestamp: String,
}

impl Candidate {
    pub(super) fn of(past: &PastBackup) -> Candidate {
        let (label, timestamp) = (past.label.clone(), past.timestamp.clone());
        Candidate { finished_ms: past.finished_ms, repository: past.repository, label, timestamp }
    }
}

/// A database's recorded backups in the registered repositories, even in one that was dropped and created again.
pub(super) fn history<'a>(state: &'a State, database: &Database) -> impl Iterator<Item = PastBackup> + use<'a> {
    state.ordinary_backups(database.id).into_iter().flat_map(|history| {
        state.repositories.values().flat_map(|repository| {
            history.in_repository(repository).into_iter().map(|past| PastBackup { repository: repository.id, ..past })
        })
    })
}

/// The recent backups of a database in repositories that still exist, newest first. Job ids give the order, because the
/// clock may have gone back.
pub fn candidates(state: &State, database: &Database) -> Vec<Candidate> {
    let mut all = Vec::from_iter(history(state, database).map(|past| (past.job, Candidate::of(&past))));
    // Add the finished jobs too, because Coffer 0.1.0 recorded its backups only in the job list.
    let jobs = state.backups.values().filter(|job| job.db == database.id && !job.is_for_migration());
    all.extend(jobs.filter(|job| job.state == BackupState::Finished && !job.metadata_only).map(|job| {
        let (label, timestamp) = (job.label.clone(), job.timestamp.clone());
        (job.id, Candidate { finished_ms: job.times.finished, repository: job.repository, label, timestamp })
    }));
    all.retain(|(_, backup)| state.repositories.contains_key(&backup.repository));
    all.sort_by_key(|(job, backup)| Reverse((*job, backup.finished_ms)));
    all.dedup();
    all.into_iter().take(MAX_CANDIDATES).map(|(_, backup)| backup).collect()
}

/// The newest copy of a database by each of its schedules.
pub(super) fn copies(state: &State, database: &Database) -> Vec<Candidate> {
    let newest = |schedule: &Schedule| {
        let copies = state.extensions().schedule_copies.get(&schedule.id)?;
        let ((backup, timestamp), repository) =
            (copies.newest.get(&database.id)?.clone(), state.find_repository(&copies.target)?.id);
        Some(Candidate { finished_ms: backup.finished_ms, repository, label: backup.label, timestamp })
    };
    schedules(state, database).filter_map(newest).collect()
}

/// The repositories that a schedule writes to.
pub(super) fn repositories(state: &State, schedule: &Schedule) -> impl Iterator<Item = RepositoryId> + use<> {
    let second = schedule.spec.properties.get(COPY_TO).and_then(|name| state.find_repository(name));
    [schedule.spec.repository].into_iter().chain(second.map(|found| found.id))
}

/// The repositories of the database's recent backups.
pub fn recent_repositories(state: &State, database: &Database) -> Vec<RepositoryId> {
    candidates(state, database).into_iter().map(|backup| backup.repository).collect()
}

/// The schedules that cover a database, paused ones included.
pub fn schedules<'a>(state: &'a State, database: &'a Database) -> impl Iterator<Item = &'a Schedule> {
    let all = state.schedules.values().filter(|_| !state.is_transient(database));
    all.filter(|one| one.spec.database.as_ref().is_none_or(|name| *name == database.name))
}

//! This process's counts of storage requests, by repository, kind and activity. [`crate::metered`] adds to them.

use coffer_stdx::per_process::PerProcess;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Further repositories share the label [`OTHER_REPOSITORIES`].
const MAX_REPOSITORIES: usize = 256;
const OTHER_REPOSITORIES: &str = "(other)";

static REPOSITORIES: PerProcess<Repositories> = PerProcess::new(Repositories::default);

tokio::task_local! {
    static CURRENT: Activity;
}

/// The work for which a request is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activity {
    /// A client's statement, and any work without another activity.
    Statement,
    /// A backup job or its cleanup.
    Backup,
    /// A restore job, or the search for lost tablets.
    Restore,
    /// Writing a continuous archive.
    Archive,
    /// Copying an archive to a second repository.
    ArchiveCopy,
    /// Copying snapshots or packs between repositories.
    Copy,
    /// A schedule's expiry and pruning.
    Retention,
    /// A verification job.
    Verify,
    /// A restore drill, including its restore job.
    Drill,
    /// The search for gaps in archives.
    Audit,
    /// A check of a repository or of the newest backups.
    Health,
    /// Updating a repository's index.
    Index,
    /// Writing the backup log.
    Log,
}

const ACTIVITIES: [(Activity, &str); 13] = [
    (Activity::Statement, "statement"),
    (Activity::Backup, "backup"),
    (Activity::Restore, "restore"),
    (Activity::Archive, "archive"),
    (Activity::ArchiveCopy, "archive_copy"),
    (Activity::Copy, "copy"),
    (Activity::Retention, "retention"),
    (Activity::Verify, "verify"),
    (Activity::Drill, "drill"),
    (Activity::Audit, "audit"),
    (Activity::Health, "health"),
    (Activity::Index, "index"),
    (Activity::Log, "log"),
];

/// Ends the `task_id` of an upload for which users are waiting. Older backends ignore it.
pub const URGENT_TASK_SUFFIX: &str = "/urgent";

impl Activity {
    /// Makes this the [current](Activity::current) activity of `work`. Tasks that it spawns do not inherit it.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, Box::pin(work))
    }

    /// The activity of the innermost [`Activity::scope`].
    pub fn current() -> Activity {
        Activity::Statement.unless_scoped()
    }

    pub(crate) fn unless_scoped(self) -> Activity {
        CURRENT.try_with(|current| *current).unwrap_or(self)
    }

    /// The activity of a backend's work, from the `task_id` of its storage spec.
    pub fn of_task(id: &str) -> Activity {
        match id.split_once('/').unwrap_or((id, "")) {
            ("upload", _) => Activity::Backup,
            ("download", _) => Activity::Restore,
            ("check", _) => Activity::Verify,
            ("drill", _) => Activity::Drill,
            ("archive", _) => Activity::Archive,
            // An archive is copied without a job.
            ("copy", "0") => Activity::ArchiveCopy,
            ("copy", _) => Activity::Copy,
            _ => Activity::Statement,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Get,
    Head,
    Put,
    List,
    Delete,
}

const KINDS: [(Kind, &str); 5] =
    [(Kind::Get, "get"), (Kind::Head, "head"), (Kind::Put, "put"), (Kind::List, "list"), (Kind::Delete, "delete")];

/// The counts of one repository.
#[derive(Debug, Default)]
pub(crate) struct Counters([[AtomicU64; KINDS.len()]; ACTIVITIES.len()]);

impl Counters {
    pub(crate) fn of(repository: &str) -> Arc<Counters> {
        REPOSITORIES.counters(repository)
    }

    pub(crate) fn add(&self, activity: Activity, kind: Kind, count: u64) {
        self.0[activity as usize][kind as usize].fetch_add(count, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct Repositories(Mutex<BTreeMap<String, Arc<Counters>>>);

impl Repositories {
    fn counters(&self, name: &str) -> Arc<Counters> {
        // Nothing panics while it holds the lock.
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let name = if all.len() < MAX_REPOSITORIES || all.contains_key(name) { name } else { OTHER_REPOSITORIES };
        Arc::clone(all.entry(name.to_owned()).or_default())
    }
}

/// Calls `visit` with the repository, kind and activity of each counter, and its value. Includes those at 0, because a
/// rate needs an earlier sample.
pub fn for_each(mut visit: impl FnMut([&str; 3], u64)) {
    let all = REPOSITORIES.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
    for (repository, counters) in &all {
        for (activity, activity_name) in ACTIVITIES {
            for (kind, kind_name) in KINDS {
                let count = counters.0[activity as usize][kind as usize].load(Ordering::Relaxed);
                visit([repository, kind_name, activity_name], count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repositories_beyond_the_limit_share_a_label() {
        let all = Repositories::default();
        let counters = Vec::from_iter((0..300).map(|number| all.counters(&format!("r{number}"))));
        assert_eq!(all.0.lock().unwrap().len(), 257);
        assert!(Arc::ptr_eq(&counters[0], &all.counters("r0")) && Arc::ptr_eq(&counters[256], &counters[299]));
    }
}

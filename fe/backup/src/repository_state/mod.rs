//! What this frontend keeps in memory about each repository: its last open handle, caches and counters.

mod clock_markers;
pub(crate) mod foreign_bases;
pub(crate) mod windows;

pub(crate) use clock_markers::{ClockMarkers, WrongTimes};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, RepositoryId};
use coffer_repo::{PruneProgress, SummaryCache};
use coffer_stdx::Error;
use foreign_bases::ForeignBases;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A job or schedule step may reuse a handle that was opened up to this long before the job or step began.
const HANDLE_LIFETIME: Duration = Duration::from_secs(2);
/// Restore jobs that read manifests and archive records from one repository at once. Each may have 32 requests in flight,
/// and RESTORE ALL DATABASES starts a job per database.
const MANIFEST_READERS: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct RepositoryStates {
    by_id: Mutex<BTreeMap<RepositoryId, Arc<RepositoryState>>>,
    /// One cache serves all repositories, so that they share its memory limit.
    pub(crate) summaries: SummaryCache,
}

#[derive(Debug)]
pub(crate) struct RepositoryState {
    opened: Mutex<Option<Opened>>,
    prunes: Mutex<Vec<Weak<PruneProgress>>>,
    /// The ids of the schedules whose retention is planning or expiring.
    expiring: Mutex<Vec<Weak<str>>>,
    /// When the end of each database's archive was last checked.
    audited: Mutex<BTreeMap<DbId, Instant>>,
    /// Why the last attempt to store each kind of marker failed.
    marker_errors: Mutex<BTreeMap<ClockMarkers, Error>>,
    /// What this frontend has last stored markers for.
    stored_times: Mutex<WrongTimes>,
    /// The number of snapshots that this frontend has added since it last updated the index.
    pub(crate) unindexed: AtomicUsize,
    pub(crate) manifest_readers: Semaphore,
    pub(crate) foreign_bases: ForeignBases,
    pub(crate) windows: windows::Cache,
}

#[derive(Debug)]
struct Opened {
    at: Instant,
    record: Repository,
    handle: coffer_repo::Repository,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless, because every entry is replaced whole.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RepositoryStates {
    pub(crate) fn of(&self, id: RepositoryId) -> Arc<RepositoryState> {
        Arc::clone(lock(&self.by_id).entry(id).or_default())
    }

    /// Releases the connections and keys of the repositories that are no longer in the catalog.
    pub(crate) fn forget_dropped(&self, state: &State) {
        lock(&self.by_id).retain(|id, _| state.repositories.contains_key(id));
        self.summaries.retain_repositories(|id| state.repositories.contains_key(&RepositoryId(id)));
    }
}

impl Default for RepositoryState {
    fn default() -> RepositoryState {
        let (opened, prunes, expiring, unindexed, foreign_bases) = Default::default();
        RepositoryState {
            opened,
            prunes,
            expiring,
            audited: Mutex::default(),
            marker_errors: Mutex::default(),
            stored_times: Mutex::default(),
            windows: windows::Cache::default(),
            unindexed,
            manifest_readers: Semaphore::new(MANIFEST_READERS),
            foreign_bases,
        }
    }
}

impl RepositoryState {
    /// Keeps a handle that was just opened. A file system is opened anew every time, because only opening finds a broker
    /// that has it mounted.
    pub(crate) fn remember(&self, record: &Repository, handle: &coffer_repo::Repository) {
        if !handle.may_be_mount_point() {
            *lock(&self.opened) = Some(Opened { at: Instant::now(), record: record.clone(), handle: handle.clone() });
        }
    }

    /// The handle that work which `began` at this time may reuse. There is none after a change of the repository's properties.
    pub(crate) fn handle(&self, record: &Repository, began: Instant) -> Option<coffer_repo::Repository> {
        let is_usable = |one: &&Opened| one.record == *record && began < one.at + HANDLE_LIFETIME;
        lock(&self.opened).as_ref().filter(is_usable).map(|one| one.handle.clone())
    }

    /// Lists a prune in SHOW REPOSITORIES until the result is dropped.
    pub(crate) fn register_prune(&self) -> Arc<PruneProgress> {
        let (progress, mut prunes) = (Arc::default(), lock(&self.prunes));
        prunes.retain(|progress| progress.strong_count() > 0);
        prunes.push(Arc::downgrade(&progress));
        progress
    }

    /// Makes [`Self::is_expiring`] true for the schedule with this id until the result is dropped.
    pub(crate) fn register_expiry(&self, schedule: &str) -> Arc<str> {
        let (id, mut all) = (Arc::from(schedule), lock(&self.expiring));
        all.retain(|id| id.strong_count() > 0);
        all.push(Arc::downgrade(&id));
        id
    }

    pub(crate) fn is_expiring(&self, schedule: &str) -> bool {
        lock(&self.expiring).iter().filter_map(Weak::upgrade).any(|id| *id == *schedule)
    }

    pub(crate) fn record_audit(&self, state: &State, databases: impl Iterator<Item = DbId>) {
        let mut audited = lock(&self.audited);
        audited.extend(databases.map(|db| (db, Instant::now())));
        audited.retain(|db, _| state.databases.contains_key(db));
    }

    pub(crate) fn audit_age(&self, db: DbId) -> Option<Duration> {
        lock(&self.audited).get(&db).map(Instant::elapsed)
    }

    pub(crate) fn record_markers(&self, kind: ClockMarkers, error: Option<&Error>) {
        let mut errors = lock(&self.marker_errors);
        match error {
            None => errors.remove(&kind),
            Some(error) => errors.insert(kind, error.clone()),
        };
    }

    pub(crate) fn marker_error(&self, kind: ClockMarkers) -> Option<Error> {
        lock(&self.marker_errors).get(&kind).cloned()
    }

    pub(crate) fn record_stored_times(&self, times: WrongTimes) {
        *lock(&self.stored_times) = times;
    }

    pub(crate) fn has_stored(&self, times: &WrongTimes) -> bool {
        *lock(&self.stored_times) == *times
    }

    /// The progress of the oldest running prune.
    pub(crate) fn prune_progress(&self) -> Option<String> {
        lock(&self.prunes).iter().find_map(Weak::upgrade).map(|progress| progress.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_proto::v1::StorageSpec;
    use coffer_repo::Credential;
    use coffer_store::LocalAccess;
    use coffer_store::memory::MemoryStore;

    #[test]
    fn a_prune_is_listed_for_its_repository_while_it_runs() {
        let all = RepositoryStates::default();
        let running = all.of(RepositoryId(1)).register_prune();
        assert_eq!([1, 2].map(|id| all.of(RepositoryId(id)).prune_progress()), [Some("starting".to_owned()), None]);
        drop(running);
        assert_eq!(all.of(RepositoryId(1)).prune_progress(), None);
    }

    #[tokio::test]
    async fn a_handle_is_reused_only_if_it_is_recent_and_its_repository_is_unchanged() {
        let record = Repository {
            id: RepositoryId(2),
            name: "r".to_owned(),
            remote_name: "r".to_owned(),
            read_only: false,
            access: Access::S3,
            location: "s3://b/p".to_owned(),
            properties: BTreeMap::new(),
            created_ms: 0,
            limits: None,
        };
        let (handle, _) = coffer_repo::Repository::create(Arc::new(MemoryStore::new()), "r", 1).await.unwrap();
        let (all, before) = (RepositoryStates::default(), Instant::now());
        all.of(record.id).remember(&record, &handle);
        let is_reused = |record: &Repository, began| all.of(record.id).handle(record, began).is_some();
        assert!(!is_reused(&record, before), "this store may be a mount point");
        let spec = StorageSpec {
            location: record.location.clone(),
            brokers: vec!["127.0.0.1:1".to_owned()],
            ..StorageSpec::default()
        };
        let store = coffer_store::open(&spec, &LocalAccess::default()).unwrap();
        let handle = coffer_repo::Repository::unchecked(store, "r", &Credential::None).unwrap().unwrap();
        all.of(record.id).remember(&record, &handle);
        assert!(is_reused(&record, before));
        assert!(!is_reused(&record, Instant::now() + HANDLE_LIFETIME));
        assert!(!is_reused(&Repository { properties: [Default::default()].into(), ..record.clone() }, before));
        all.forget_dropped(&State::default());
        assert!(!is_reused(&record, before));
    }
}

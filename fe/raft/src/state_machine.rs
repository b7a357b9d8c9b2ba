//! openraft's state machine: the state in memory, and its snapshot in one file.
//!
//! The state is never updated on disk: a restart loads the last snapshot and replays the log after it. The log is
//! purged only up to a durable snapshot. Snapshots are written from a cheap copy of the state
//! ([`Map`](coffer_fe_meta::catalog::map::Map)), so entries continue to be applied. A crash leaves the old or the new
//! snapshot. A checksum mismatch stops the process with an error that names the file.

use crate::log::LogCounters;
use crate::snapshot::Store;
use crate::snapshot_file::SnapshotFile;
use crate::statistics::{Figures, SnapshotFigures};
use crate::types::{Entry, LogId, Membership, NodeId, SnapshotMeta, Stop, TypeConfig, stop};
use coffer_fe_meta::apply::apply;
use coffer_fe_meta::command::Outcome;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, ErrorSubject, ErrorVerb, OptionalSend};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The state, shared between the state machine and its readers.
pub(super) struct Shared {
    state: RwLock<State>,
    /// The last applied entry, and the membership then. It changes only under the write lock of `state`.
    position: Mutex<SnapshotMeta>,
    applied: watch::Sender<u64>,
    snapshots: Mutex<SnapshotFigures>,
    log: OnceLock<Arc<LogCounters>>,
    /// This frontend's warning for SHOW FRONTENDS.
    complaint: Mutex<String>,
    /// Why the state machine stopped. Raft may report only that it stopped.
    cause: OnceLock<Error>,
}

impl Shared {
    pub(super) fn new(state: State, applied: u64) -> Shared {
        Shared {
            state: RwLock::new(state),
            position: Mutex::default(),
            applied: watch::Sender::new(applied),
            snapshots: Mutex::default(),
            log: OnceLock::new(),
            complaint: Mutex::default(),
            cause: OnceLock::new(),
        }
    }

    pub(super) fn complain(&self, text: String) {
        *self.complaint.lock().unwrap_or_else(PoisonError::into_inner) = text;
    }

    pub(super) fn complaint(&self) -> String {
        self.complaint.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records a fatal error and converts it into the error that stops Raft.
    fn fatal(&self, error: Error, subject: ErrorSubject<NodeId>, verb: ErrorVerb) -> Stop {
        let stop = stop(subject, verb, &error);
        let _ = self.cause.set(error);
        stop
    }

    /// Why Raft stopped: the state machine's recorded error if there is one, else the fallback `said`.
    pub(super) fn stop_cause(&self, said: Error) -> Error {
        self.cause.get().cloned().unwrap_or(said)
    }

    pub(super) fn view<R>(&self, look: impl FnOnce(&State) -> R) -> R {
        look(&self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        change(&mut self.state.write().unwrap_or_else(PoisonError::into_inner))
    }

    fn position(&self) -> MutexGuard<'_, SnapshotMeta> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A cheap copy of the state, with the log position that it belongs to.
    pub(super) fn freeze(&self) -> (SnapshotMeta, State) {
        let (position, state) = self.view(|state| (self.position().clone(), state.clone()));
        let snapshot_id = format!("{}-{}", position.last_log_id.map_or(0, |last| last.index), uuid::Uuid::new_v4());
        (SnapshotMeta { snapshot_id, ..position }, state)
    }

    pub(super) fn publish_applied(&self, index: u64) {
        self.applied.send_replace(index);
    }

    pub(super) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Registers the log counters to report with the snapshot statistics.
    pub(super) fn set_log_counters(&self, log: Arc<LogCounters>) {
        // There is one log per state, so later calls are ignored.
        let _ = self.log.set(log);
    }

    /// Log and snapshot statistics since startup.
    pub(super) fn figures(&self) -> Figures {
        Figures::new(self.log.get(), *self.snapshots())
    }

    fn record_snapshot(&self, bytes: u64, took: Duration, held_up: Duration) {
        let mut figures = self.snapshots();
        *figures = SnapshotFigures { written: figures.written + 1, bytes, took, held_up, running: false };
    }

    fn snapshots(&self) -> MutexGuard<'_, SnapshotFigures> {
        self.snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Machine {
    shared: Arc<Shared>,
    store: Arc<Store>,
}

impl Machine {
    /// Loads the last snapshot, or starts with an empty state.
    pub(super) fn open(path: &Path) -> Result<Machine> {
        let (store, found) = Store::open(path)?;
        let (meta, state) = found.unwrap_or_default();
        let index = meta.last_log_id.map_or(0, |last| last.index);
        Ok(Machine {
            shared: Arc::new(Shared { position: Mutex::new(meta), ..Shared::new(state, index) }),
            store: Arc::new(store),
        })
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    /// Watches the last log id of the snapshot on disk. Closes when openraft drops this machine after an error.
    pub(super) fn durable_snapshot(&self) -> watch::Receiver<Option<LogId>> {
        self.store.durable()
    }

    /// The last applied log id, initially that of the loaded snapshot.
    pub(super) fn last_applied(&self) -> Option<LogId> {
        self.shared.position().last_log_id
    }
}

/// Writes a snapshot of the state as it was when the builder was made.
pub(super) struct Builder {
    shared: Arc<Shared>,
    store: Arc<Store>,
    state: State,
    meta: SnapshotMeta,
    held_up: Duration,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> std::result::Result<Snapshot<TypeConfig>, Stop> {
        let (store, state, of) = (Arc::clone(&self.store), std::mem::take(&mut self.state), self.meta.clone());
        let begun = Instant::now();
        self.shared.snapshots().running = true;
        let written = off_runtime(move || store.write(&of, &state)).await;
        self.shared.snapshots().running = false;
        let bytes = written.map_err(|error| stop(ErrorSubject::Snapshot(None), ErrorVerb::Write, &error))?;
        let took = begun.elapsed();
        self.shared.record_snapshot(bytes, took, self.held_up);
        let index = self.meta.last_log_id.map(|last| last.index);
        tracing::info!(index, bytes, ms = took.as_millis() as u64, "metadata snapshot written");
        match current(&self.store).await? {
            // This may be a newer snapshot that was installed meanwhile, which openraft accepts.
            Some((meta, file)) => Ok(Snapshot { meta, snapshot: Box::new(file) }),
            None => {
                let error = Error::corrupt("the metadata snapshot that was just written is gone");
                Err(stop(ErrorSubject::Snapshot(None), ErrorVerb::Read, &error))
            }
        }
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> std::result::Result<(Option<LogId>, Membership), Stop> {
        let position = self.shared.position();
        Ok((position.last_log_id, position.last_membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> std::result::Result<Vec<Outcome>, Stop>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut outcomes = Vec::new();
        for entry in entries {
            let applied = self.shared.change(|state| {
                self.shared.position().last_log_id = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Blank => Ok(Outcome::Done),
                    EntryPayload::Normal(command) => {
                        let outcome = apply(state, &command);
                        feature_version::readable(state).map(|()| outcome)
                    }
                    EntryPayload::Membership(membership) => {
                        self.shared.position().last_membership = Membership::new(Some(entry.log_id), membership);
                        Ok(Outcome::Done)
                    }
                }
            });
            outcomes
                .push(applied.map_err(|error| self.shared.fatal(error, ErrorSubject::StateMachine, ErrorVerb::Read))?);
        }
        self.shared.publish_applied(self.last_applied().map_or(0, |last| last.index));
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let begun = Instant::now();
        let (meta, state) = self.shared.freeze();
        Builder {
            shared: Arc::clone(&self.shared),
            store: Arc::clone(&self.store),
            state,
            meta,
            held_up: begun.elapsed(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> std::result::Result<Box<SnapshotFile>, Stop> {
        let file = self.store.receive();
        file.map(Box::new).map_err(|error| stop(ErrorSubject::Snapshot(None), ErrorVerb::Write, &error))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotFile>,
    ) -> std::result::Result<(), Stop> {
        let shared = Arc::clone(&self.shared);
        let failed = |error: Error| shared.fatal(error, ErrorSubject::Snapshot(None), ErrorVerb::Write);
        let path = snapshot.received(&self.store).await.map_err(failed)?;
        let (store, of) = (Arc::clone(&self.store), meta.clone());
        let state = off_runtime(move || store.install(&path, &of)).await.map_err(failed)?;
        self.shared.change(|current| (*current, *self.shared.position()) = (state, meta.clone()));
        self.shared.publish_applied(meta.last_log_id.map_or(0, |last| last.index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> std::result::Result<Option<Snapshot<TypeConfig>>, Stop> {
        let found = current(&self.store).await?;
        Ok(found.map(|(meta, file)| Snapshot { meta, snapshot: Box::new(file) }))
    }
}

#[expect(clippy::result_large_err, reason = "openraft's own error type")]
async fn current(store: &Arc<Store>) -> std::result::Result<Option<(SnapshotMeta, SnapshotFile)>, Stop> {
    let store = Arc::clone(store);
    let found = off_runtime(move || store.current()).await;
    found.map_err(|error| stop(ErrorSubject::Snapshot(None), ErrorVerb::Read, &error))
}

async fn off_runtime<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(Error::bug(format!("a task on the metadata snapshot died: {error}"))))
}

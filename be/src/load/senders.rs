//! Lets several coordinators write the rows of one transaction to this backend, as the readers of a Broker Load do.
//!
//! Each sender writes its own files. When the last one finishes, all files are staged together in sender order, so every
//! replica gets the same rowset, and only then is any sender acknowledged. If one sender fails or never connects, all fail
//! and nothing is staged.

use crate::sync;
use crate::tablet::{DataFile, LoadWriter, TabletStore};
use crate::task::blocking;
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const MAX_SENDERS: u32 = 1_024;
/// All senders connect when the load starts. A sender still missing after this timeout will never connect, or it
/// connected before this backend restarted.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// One of the coordinators of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sender {
    index: u32,
    count: u32,
}

impl Sender {
    /// The single coordinator of an ordinary load.
    pub const ONLY: Sender = Sender { index: 0, count: 1 };

    /// Creates sender number `index` (from 0) out of `count`. Earlier releases send a count of 0, which means 1.
    pub fn new(index: u32, count: u32) -> Result<Sender> {
        let count = count.max(1);
        if index >= count || count > MAX_SENDERS {
            return Err(Error::invalid(format!(
                "sender {index} of {count} is out of range; the limit is {MAX_SENDERS}"
            )));
        }
        Ok(Sender { index, count })
    }

    /// The sender's index, from 0.
    pub fn index(self) -> u32 {
        self.index
    }

    pub fn count(self) -> u32 {
        self.count
    }
}

#[derive(Debug)]
pub(super) struct Writers {
    open: Mutex<HashMap<u64, Weak<Shared>>>,
    connect_timeout: Duration,
}

impl Default for Writers {
    fn default() -> Writers {
        Writers { open: Mutex::default(), connect_timeout: CONNECT_TIMEOUT }
    }
}

#[derive(Debug)]
struct Shared {
    transaction: u64,
    connect_deadline: Instant,
    state: Mutex<State>,
    /// Set once: the rows are durable, or the load failed.
    outcome: watch::Sender<Option<Result<()>>>,
}

#[derive(Debug)]
struct State {
    /// Taken by the last sender to finish.
    writer: Option<LoadWriter>,
    slots: Vec<Slot>,
}

#[derive(Debug)]
enum Slot {
    Absent,
    Writing,
    Done(Vec<(u64, DataFile)>),
}

impl Writers {
    /// Starts writing as `sender`. Fails with `Conflict` if that sender has already sent rows of this transaction.
    pub(super) fn join(&self, store: &Arc<TabletStore>, transaction: u64, sender: Sender) -> Result<SenderWriter> {
        let mut open = sync::lock(&self.open);
        open.retain(|_, shared| shared.strong_count() > 0);
        let shared = match open.get(&transaction).and_then(Weak::upgrade) {
            Some(shared) => shared,
            None => {
                let writer = Some(LoadWriter::begin(store, transaction)?);
                let slots = (0..sender.count).map(|_| Slot::Absent).collect();
                let shared = Arc::new(Shared {
                    transaction,
                    connect_deadline: Instant::now() + self.connect_timeout,
                    state: Mutex::new(State { writer, slots }),
                    outcome: watch::Sender::new(None),
                });
                open.insert(transaction, Arc::downgrade(&shared));
                shared
            }
        };
        drop(open);
        let index = sender.index as usize;
        let mut state = sync::lock(&shared.state);
        if state.slots.len() != sender.count as usize || !matches!(state.slots[index], Slot::Absent) {
            return Err(Error::conflict(format!(
                "rows of transaction {transaction} were already sent to this backend"
            )));
        }
        state.slots[index] = Slot::Writing;
        drop(state);
        Ok(SenderWriter { shared, index, files: Vec::new(), finished: false })
    }
}

impl Shared {
    fn settle(&self, outcome: Result<()>) {
        self.outcome.send_modify(|known| {
            known.get_or_insert(outcome);
        });
    }

    /// Fails if the load can no longer be completed here.
    fn check(&self, state: &State) -> Result<()> {
        if Instant::now() >= self.connect_deadline && state.slots.iter().any(|slot| matches!(slot, Slot::Absent)) {
            self.settle(Err(Error::unavailable(format!(
                "a reader of transaction {} did not connect to this backend in time",
                self.transaction
            ))));
        }
        self.outcome.borrow().clone().unwrap_or(Ok(()))
    }
}

/// Writes the files of one sender. Dropping it before [`SenderWriter::finish`] fails the load on this backend.
#[derive(Debug)]
pub(super) struct SenderWriter {
    shared: Arc<Shared>,
    index: usize,
    files: Vec<(u64, DataFile)>,
    finished: bool,
}

impl SenderWriter {
    /// The staging directory in which to write a new file for `tablet`. Blocking.
    pub(super) fn dir(&mut self, tablet: u64) -> Result<PathBuf> {
        let mut state = sync::lock(&self.shared.state);
        self.shared.check(&state)?;
        state.writer.as_mut().ok_or_else(|| Error::bug("a load was staged while a sender was writing"))?.dir(tablet)
    }

    /// Call after [`SenderWriter::dir`], with the size of the rows that are about to be written. Blocking.
    pub(super) fn make_room(&self, bytes: usize) {
        sync::lock(&self.shared.state).writer.iter().for_each(|writer| writer.make_room(bytes as u64));
    }

    pub(super) fn add(&mut self, tablet: u64, file: DataFile) {
        self.files.push((tablet, file));
    }

    /// Wait until the files of all senders are durable. Returns tablet, rows and bytes of this sender's files.
    pub(super) async fn finish(mut self) -> Result<Vec<(u64, u64, u64)>> {
        let mut sums: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        for (tablet, file) in &self.files {
            let (rows, bytes) = sums.entry(*tablet).or_default();
            *rows += file.rows;
            *bytes += file.bytes;
        }
        if let Some(writer) = self.submit_files()? {
            let shared = self.shared.clone();
            // Set the outcome on the blocking thread, so that other senders see it even if this call is dropped.
            let stage = move || {
                shared.settle(writer.finish().map(drop));
                Ok(())
            };
            blocking(stage).await.inspect_err(|error| self.shared.settle(Err(error.clone())))?;
        }
        let mut outcome = self.shared.outcome.subscribe();
        let _ = tokio::time::timeout_at(self.shared.connect_deadline, outcome.wait_for(Option::is_some)).await;
        self.shared.check(&sync::lock(&self.shared.state))?;
        // Cannot fail: `shared` holds the sending side.
        let _ = outcome.wait_for(Option::is_some).await;
        self.shared.check(&sync::lock(&self.shared.state))?;
        Ok(sums.into_iter().map(|(tablet, (rows, bytes))| (tablet, rows, bytes)).collect())
    }

    /// Record this sender's files. The last sender gets the writer, which then holds the files of all senders.
    fn submit_files(&mut self) -> Result<Option<LoadWriter>> {
        let mut state = sync::lock(&self.shared.state);
        self.shared.check(&state)?;
        state.slots[self.index] = Slot::Done(std::mem::take(&mut self.files));
        self.finished = true;
        let complete = state.slots.iter().all(|slot| matches!(slot, Slot::Done(_)));
        let Some(mut writer) = state.writer.take_if(|_| complete) else { return Ok(None) };
        for slot in &mut state.slots {
            if let Slot::Done(files) = slot {
                files.drain(..).for_each(|(tablet, file)| writer.add(tablet, file));
            }
        }
        Ok(Some(writer))
    }
}

impl Drop for SenderWriter {
    fn drop(&mut self) {
        if !self.finished {
            self.shared.settle(Err(Error::cancelled("another reader of the load stopped writing to this backend")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tablet::rowset;
    use crate::tablet::testing::{batch, schema};
    use coffer_stdx::ErrorKind;

    const TRANSACTION: u64 = 100;

    struct Backend {
        dir: tempfile::TempDir,
        store: Arc<TabletStore>,
        writers: Writers,
    }

    impl Backend {
        fn new() -> Backend {
            let dir = tempfile::tempdir().unwrap();
            let store = TabletStore::open(&[dir.path().to_owned()]).unwrap();
            Backend { dir, store, writers: Writers::default() }
        }

        fn join(&self, index: u32) -> Result<SenderWriter> {
            self.writers.join(&self.store, TRANSACTION, Sender::new(index, 2).unwrap())
        }

        fn with_rows(&self, index: u32, ids: &[i32]) -> SenderWriter {
            let mut writer = self.join(index).unwrap();
            let file = rowset::write_rows(&writer.dir(7).unwrap(), &schema(), vec![batch(ids)]).unwrap();
            writer.add(7, file);
            writer
        }

        fn is_empty(&self) -> bool {
            self.store.staged_transactions().is_empty() && !self.dir.path().join("staging/100").exists()
        }
    }

    #[tokio::test]
    async fn files_are_staged_in_sender_order_when_the_last_sender_finishes() {
        let backend = Backend::new();
        let mut early = Box::pin(backend.with_rows(1, &[1, 2]).finish());
        assert!(futures::poll!(&mut early).is_pending());
        assert!(backend.store.staged_transactions().is_empty());
        assert_eq!(backend.join(1).unwrap_err().kind(), ErrorKind::Conflict);

        let late = backend.with_rows(0, &[1, 2, 3]).finish().await.unwrap();
        assert_eq!((late[0].1, early.await.unwrap()[0].1), (3, 2));
        let staged = backend.store.staging().tablet(TRANSACTION, 7).unwrap();
        assert_eq!(staged.files.iter().map(|file| file.rows).collect::<Vec<_>>(), [3, 2]);
        assert_eq!(backend.join(0).unwrap_err().kind(), ErrorKind::Conflict);
    }

    #[tokio::test]
    async fn one_failed_sender_fails_all_and_leaves_no_files() {
        let backend = Backend::new();
        let mut waiting = Box::pin(backend.with_rows(0, &[1]).finish());
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(backend.with_rows(1, &[2]));
        assert_eq!(waiting.await.unwrap_err().kind(), ErrorKind::Cancelled);
        assert!(backend.is_empty());
    }

    #[tokio::test]
    async fn a_sender_that_never_connects_fails_the_load() {
        let mut backend = Backend::new();
        backend.writers.connect_timeout = Duration::from_millis(50);
        let error = backend.join(0).unwrap().finish().await.unwrap_err();
        assert!(error.message().contains("did not connect"), "{error}");
        assert!(backend.is_empty());
    }

    #[test]
    fn senders_are_checked() {
        assert_eq!(Sender::new(0, 0), Ok(Sender::ONLY));
        assert!(Sender::new(2, 2).is_err() && Sender::new(0, MAX_SENDERS + 1).is_err());
    }
}

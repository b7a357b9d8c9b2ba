//! The leader's in-memory state of one running job, and how task results update it. Pure.
//!
//! None of it is needed for correctness: a new leader starts empty and repeats the tasks, which are idempotent.
//!
//! Errors are classified only in [`retry_policy`](crate::job::retry_policy).

use crate::job::action::{Event, Fact, Key, Task};
use crate::job::carried::Carried;
use crate::job::links::{LINKS, Links};
use crate::job::placement::PlacementCache;
use crate::job::retry_policy::{Verdict, is_transient, verdict};
use crate::job::snapshot_queue::SnapshotQueues;
use crate::job::stalled_backend::StalledBackends;
use crate::job::verify_state::Verifying;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::job::{ManifestPart, RestoredBytes};
use coffer_fe_meta::command::Counts;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_repo::verdict::is_damage;
use coffer_stdx::error::Reason;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, ErrorKind};
use std::collections::{BTreeMap, BTreeSet};

const RETRY: Policy = Policy { attempts: u32::MAX, first_ms: 500, max_ms: 30_000 };
const MAX_NAMED_REPLICAS: usize = 20;
const MAX_REASON_CHARS: usize = 400;
const BAD_SNAPSHOT: &str =
    "A file of the snapshot is missing or damaged; run REPAIR SNAPSHOT, or restore another snapshot";

/// The state of one task, from its first start until the job discards it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskMemory {
    pub backend: Option<BackendId>,
    pub running: bool,
    /// Failed attempts since the last success.
    pub failures: u32,
    /// Non-transient failures. Counted separately so that an outage does not use up the attempts for bad data.
    pub refusals: u32,
    /// The earliest retry time, in milliseconds.
    pub retry_at: u64,
    /// The last error; cleared on success.
    pub error: Option<Error>,
    pub tablets: Vec<TabletId>,
    /// Files transferred across all attempts.
    pub stored: u64,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Memory {
    /// Running and failed tasks.
    pub tasks: BTreeMap<Key, TaskMemory>,
    /// Tasks that need not run again.
    pub done: BTreeSet<Key>,
    /// The backends that hold each tablet's snapshot.
    pub links: Links,
    /// Totals over the tablets that have a snapshot.
    pub counts: Counts,
    /// Replicas that cannot serve this job, and why.
    pub bad: BTreeMap<(TabletId, BackendId), Error>,
    /// Backends whose uploads or downloads make no progress.
    pub(crate) stalled: StalledBackends,
    /// Finished uploads by part number, for the planner to record in the replicated job.
    pub uploaded: BTreeMap<u32, ManifestPart>,
    /// The file name of `__meta`.
    pub meta: Option<String>,
    /// Bytes of finished downloads.
    pub downloaded: BTreeMap<u32, u64>,
    /// Bytes of finished downloads, by source.
    pub restored: BTreeMap<u32, RestoredBytes>,
    /// Downloads to repeat because their backend has since lost the tablets.
    pub again: BTreeSet<u32>,
    /// The error that fails the job.
    pub fatal: Option<Error>,
    /// For a restore: the cached assignment of download tasks.
    pub(crate) placement: PlacementCache,
    /// For a restore: the free space of each backend that has reported it.
    pub(crate) room: BTreeMap<BackendId, u64>,
    /// The progress of a verification job; unused by other kinds.
    pub verifying: Verifying,
    pub(crate) timeouts: Timeouts,
    pub(crate) carried: Carried,
    pub(crate) snapshot_queues: SnapshotQueues,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    Running,
    /// The task failed and may be retried at this time.
    After(u64),
    Done,
}

impl Memory {
    pub fn readiness(&self, key: Key, now_ms: u64) -> Readiness {
        if self.done.contains(&key) {
            return Readiness::Done;
        }
        match self.tasks.get(&key) {
            Some(task) if task.running => Readiness::Running,
            Some(task) if task.retry_at > now_ms => Readiness::After(task.retry_at),
            _ => Readiness::Ready,
        }
    }

    /// The task's failed attempts under this leader since its last success.
    pub fn failures(&self, key: Key) -> u32 {
        self.tasks.get(&key).map_or(0, |task| task.failures)
    }

    /// Whether the task has failed under this leader since its last success.
    pub fn has_failed(&self, key: Key) -> bool {
        self.failures(key) > 0
    }

    /// The number of running tasks on each backend that has any.
    pub(crate) fn running_by_backend(&self) -> BTreeMap<BackendId, usize> {
        let mut running = BTreeMap::new();
        for backend in self.tasks.values().filter(|task| task.running).filter_map(|task| task.backend) {
            *running.entry(backend).or_default() += 1;
        }
        running
    }

    /// Messages about the replicas that this job skipped.
    pub fn passed_over(&self) -> Vec<String> {
        // Report a replica that is merely at another version (`Conflict`) only if the tablet has too few snapshots.
        let is_news = |((tablet, _), error): &(&(TabletId, BackendId), &Error)| {
            error.kind() != ErrorKind::Conflict || self.links.of(*tablet).len() < LINKS
        };
        let mut bad = self.bad.iter().filter(is_news);
        let named = bad.by_ref().take(MAX_NAMED_REPLICAS).map(|((tablet, backend), error)| {
            let why: String = error.message().chars().take(MAX_REASON_CHARS).collect();
            format!("the replica of tablet {tablet} on backend {backend} was skipped: {why}")
        });
        let mut words: Vec<String> = named.collect();
        words.extend(bad.next().map(|_| "more replicas were skipped than are listed here".to_owned()));
        words.extend(self.stalled.warnings());
        words
    }

    pub fn started(&mut self, task: &Task) {
        let entry = self.tasks.entry(task.key).or_default();
        entry.running = true;
        entry.backend = task.backend;
        entry.tablets = task.tablets.iter().map(|(tablet, _)| *tablet).collect();
    }

    /// Records the number of files that a task has transferred.
    pub fn stored(&mut self, key: Key, files: u64) {
        let Some(task) = self.tasks.get_mut(&key).filter(|task| files > task.stored) else { return };
        task.stored = files;
        if let Some(backend) = task.backend {
            self.stalled.record_progress(backend);
        }
    }

    /// Forgets all backends' transfer failures: during a repository outage, no backend should count as stalled.
    pub fn repository_away(&mut self) {
        self.stalled = StalledBackends::default();
    }

    pub fn stopped(&mut self, key: Key) {
        self.tasks.remove(&key);
    }

    pub fn observe(&mut self, event: Event) {
        let Some(task) = self.tasks.get_mut(&event.key) else { return };
        task.running = false;
        match event.outcome.and_then(|fact| check_result_kind(event.key, fact)) {
            Ok(fact) => self.succeeded(event.key, fact, event.now_ms),
            Err(error) => {
                task.failures = task.failures.saturating_add(1);
                task.refusals = task.refusals.saturating_add(u32::from(!is_transient(error.kind())));
                task.retry_at = retry_at(event.now_ms, task.failures);
                task.error = Some(error.clone());
                if let (Key::Upload(_) | Key::Download(_), Some(backend), true) =
                    (event.key, task.backend, is_transient(error.kind()))
                {
                    self.stalled.failed(backend, &error, event.now_ms);
                }
                self.failed(event.key, error);
            }
        }
    }

    fn succeeded(&mut self, key: Key, fact: Fact, now_ms: u64) {
        let task = self.tasks.remove(&key).unwrap_or_default();
        match (key, fact) {
            (Key::Snapshot(backend), Fact::Made { failures, sizes }) => {
                let failed: BTreeMap<TabletId, Error> = failures.into_iter().collect();
                for tablet in &task.tablets {
                    match failed.get(tablet) {
                        None => self.linked(*tablet, backend, sizes.get(tablet).copied().unwrap_or_default()),
                        Some(error) if is_transient(error.kind()) => self.back_off(key, &task, error, now_ms),
                        Some(error) => drop(self.bad.insert((*tablet, backend), error.clone())),
                    }
                }
            }
            (Key::Upload(part), Fact::Uploaded(manifest)) => {
                self.uploaded.insert(part, manifest);
                if let Some(backend) = task.backend {
                    self.stalled.record_progress(backend);
                }
            }
            (Key::Meta, Fact::Meta(name)) => self.meta = Some(name),
            (Key::Download(part), Fact::Downloaded(downloaded)) => {
                self.download_done(part, &task, RestoredBytes { downloaded, ..RestoredBytes::default() });
            }
            (Key::Download(part), Fact::Restored(bytes)) => self.download_done(part, &task, bytes),
            (Key::Inventory(_), Fact::Listed(listing)) => {
                self.verifying.listing = Some(listing);
                self.verifying.checked.clear();
            }
            (Key::Check(batch), Fact::Checked(suspects)) => {
                self.verifying.checked.insert(batch);
                self.verifying.suspects.extend(suspects);
            }
            (Key::Conclude, Fact::Concluded(result)) => self.verifying.result = Some(result),
            // The other tasks return `Fact::Done`, as `check_result_kind` has verified.
            _ => drop(self.done.insert(key)),
        }
    }

    fn download_done(&mut self, part: u32, task: &TaskMemory, bytes: RestoredBytes) {
        self.downloaded.insert(part, bytes.downloaded + bytes.peer_copied + bytes.reused);
        self.restored.insert(part, bytes);
        self.again.remove(&part);
        if let Some(backend) = task.backend {
            self.stalled.record_progress(backend);
            self.done.remove(&Key::Activate(backend));
        }
        self.done.insert(Key::Download(part));
    }

    fn linked(&mut self, tablet: TabletId, backend: BackendId, size: Counts) {
        // Count each tablet once, however many backends link it.
        if self.links.add(tablet, backend, size.bytes) {
            self.counts.bytes += size.bytes;
            self.counts.files += size.files;
            self.counts.rows += size.rows;
            self.counts.deleted_rows += size.deleted_rows;
        }
    }

    /// Backs off after a snapshot task failed transiently for some tablets, so that they are not retried immediately.
    fn back_off(&mut self, key: Key, task: &TaskMemory, error: &Error, now_ms: u64) {
        let failures = task.failures.saturating_add(1);
        let entry = TaskMemory {
            backend: task.backend,
            failures,
            retry_at: retry_at(now_ms, failures),
            error: Some(error.clone()),
            ..TaskMemory::default()
        };
        self.tasks.insert(key, entry);
    }

    fn failed(&mut self, key: Key, error: Error) {
        let Some(task) = self.tasks.get(&key) else { return };
        match (verdict(key, error.kind(), task.refusals), task.backend) {
            (Verdict::Retry, _) => {}
            (Verdict::LinkAgain, Some(backend)) => {
                task.tablets.iter().for_each(|tablet| self.links.remove(*tablet, backend));
            }
            (Verdict::DownloadAgain, Some(backend)) => {
                for part in self.placement.tasks_of(backend) {
                    self.downloaded.remove(&part);
                    self.done.remove(&Key::Download(part));
                    self.again.insert(part);
                }
            }
            (Verdict::OtherReplica, Some(backend)) => {
                let tablets = task.tablets.clone();
                self.give_up_replicas(&tablets, backend, &error);
            }
            (Verdict::Skip, _) => drop(self.done.insert(key)),
            (Verdict::FailJob | Verdict::OtherReplica | Verdict::LinkAgain | Verdict::DownloadAgain, _) => {
                let is_bad_data = matches!(key, Key::Download(_)) && is_damage(&error);
                self.fatal.get_or_insert(if is_bad_data {
                    error.with_lead(BAD_SNAPSHOT).with_reason(Reason::SnapshotDamaged)
                } else {
                    error
                });
            }
        }
    }

    fn give_up_replicas(&mut self, tablets: &[TabletId], backend: BackendId, error: &Error) {
        for tablet in tablets {
            self.links.remove(*tablet, backend);
            self.bad.insert((*tablet, backend), error.clone());
        }
    }
}

/// Turns a result that this kind of task cannot produce into an error.
fn check_result_kind(key: Key, fact: Fact) -> Result<Fact, Error> {
    let fits = match key {
        Key::Snapshot(_) => matches!(fact, Fact::Made { .. }),
        Key::Upload(_) => matches!(fact, Fact::Uploaded(_)),
        Key::Meta => matches!(fact, Fact::Meta(_)),
        Key::Download(_) => matches!(fact, Fact::Downloaded(_) | Fact::Restored(_)),
        Key::Inventory(_) => matches!(fact, Fact::Listed(_)),
        Key::Check(_) => matches!(fact, Fact::Checked(_)),
        Key::Conclude => matches!(fact, Fact::Concluded(_) | Fact::Done),
        Key::Unlink(_) | Key::Info | Key::Prepare(_) | Key::Activate(_) | Key::Release(_) | Key::Leftovers => {
            fact == Fact::Done
        }
    };
    if fits { Ok(fact) } else { Err(Error::bug(format!("task {key:?} returned the result of another kind of task"))) }
}

fn retry_at(now_ms: u64, failures: u32) -> u64 {
    now_ms + RETRY.ceiling(failures + 1).as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::retry_policy::{BAD_BYTES_TRIES, CLEANUP_TRIES};

    const B: BackendId = BackendId(1);
    const T: TabletId = TabletId(7);

    fn start(memory: &mut Memory, key: Key) {
        memory.started(&Task { key, backend: Some(B), tablets: vec![(T, 2)] });
    }

    fn end(memory: &mut Memory, key: Key, outcome: Result<Fact, Error>) {
        start(memory, key);
        memory.observe(Event { key, now_ms: 1_000, outcome });
    }

    #[test]
    fn transient_errors_wait_longer_each_time_and_are_forgotten_on_success() {
        let mut memory = Memory::default();
        let key = Key::Upload(1);
        assert_eq!(memory.readiness(key, 0), Readiness::Ready);
        start(&mut memory, key);
        assert_eq!((memory.readiness(key, 0), memory.running_on(B)), (Readiness::Running, 1));
        end(&mut memory, key, Err(Error::unavailable("down")));
        assert_eq!(memory.readiness(key, 1_000), Readiness::After(1_500));
        end(&mut memory, key, Err(Error::timeout("slow")));
        assert_eq!(memory.readiness(key, 1_000), Readiness::After(2_000));
        assert_eq!(memory.tasks[&key].error, Some(Error::timeout("slow")));
        assert_eq!(memory.fatal, None);
        let part =
            ManifestPart { name: "m".to_owned(), bytes: 1, tablets: 1, data_bytes: 1, files: 1, reused_bytes: 0 };
        end(&mut memory, key, Ok(Fact::Uploaded(part.clone())));
        assert_eq!((memory.tasks.len(), &memory.uploaded[&1]), (0, &part));
    }

    #[test]
    fn a_failed_link_marks_the_replica_bad() {
        let mut memory = Memory::default();
        let failures = vec![(T, Error::not_found("gone"))];
        let sizes = BTreeMap::new();
        end(&mut memory, Key::Snapshot(B), Ok(Fact::Made { failures, sizes }));
        assert!(memory.links.of(T).is_empty() && memory.bad.contains_key(&(T, B)));
        assert_eq!(memory.counts, Counts::default());
        let failures = vec![(T, Error::unavailable("busy"))];
        let mut memory = Memory::default();
        end(&mut memory, Key::Snapshot(B), Ok(Fact::Made { failures, sizes: BTreeMap::new() }));
        assert!(memory.bad.is_empty() && memory.tasks[&Key::Snapshot(B)].error.is_some());
        assert_eq!(memory.readiness(Key::Snapshot(B), 1_000), Readiness::After(1_500));
        end(&mut memory, Key::Snapshot(B), Err(Error::no_space("full")));
        assert!(memory.bad.contains_key(&(T, B)) && memory.fatal.is_none());
        let mut memory = Memory::default();
        // A tablet with snapshots on two replicas is counted once.
        let size = Counts { bytes: 5, files: 2, rows: 1, deleted_rows: 1 };
        for backend in [B, BackendId(2), B] {
            let sizes = BTreeMap::from([(T, size)]);
            end(&mut memory, Key::Snapshot(backend), Ok(Fact::Made { failures: Vec::new(), sizes }));
        }
        assert_eq!((memory.links.of(T), memory.links.bytes(T), memory.counts), (&[B, BackendId(2)][..], 5, size));
    }

    #[test]
    fn skipped_replicas_are_listed_up_to_a_limit() {
        let mut memory = Memory::default();
        assert!(memory.passed_over().is_empty());
        memory.bad.insert((T, B), Error::corrupt("wrong bytes"));
        assert_eq!(memory.passed_over(), ["the replica of tablet 7 on backend 1 was skipped: wrong bytes"]);
        for tablet in 0..100 {
            memory.bad.insert((TabletId(tablet), B), Error::corrupt("x".repeat(10_000)));
        }
        let many = memory.passed_over();
        memory.bad.clear();
        // A lagging replica is reported only if the tablet has snapshots on too few replicas.
        memory.bad.insert((T, B), Error::conflict("at version 4, not 5"));
        memory.links.add(T, BackendId(2), 1);
        assert_eq!(memory.passed_over().len(), 1);
        memory.links.add(T, BackendId(3), 1);
        assert!(memory.passed_over().is_empty());
        assert!(many.len() == MAX_NAMED_REPLICAS + 1 && many[20].starts_with("more") && many[0].len() < 500);
    }

    #[test]
    fn a_corrupt_upload_relinks_and_then_abandons_the_replica() {
        let mut memory = Memory::default();
        memory.links.add(T, B, 1);
        memory.links.add(T, BackendId(2), 1);
        end(&mut memory, Key::Upload(1), Err(Error::not_found("no snapshot")));
        assert!(memory.links.of(T) == [BackendId(2)] && memory.bad.is_empty());
        end(&mut memory, Key::Upload(1), Err(Error::corrupt("bad")));
        assert!(memory.bad.contains_key(&(T, B)) && memory.fatal.is_none());
    }

    #[test]
    fn permanent_errors_end_the_job_and_the_first_one_stays() {
        let mut memory = Memory::default();
        end(&mut memory, Key::Upload(1), Err(Error::denied("no")));
        end(&mut memory, Key::Meta, Err(Error::invalid("other")));
        assert_eq!(memory.fatal, Some(Error::denied("no")));
        let mut memory = Memory::default();
        for _ in 0..BAD_BYTES_TRIES {
            end(&mut memory, Key::Download(1), Err(Error::unavailable("away")));
        }
        for tries in 1..=BAD_BYTES_TRIES {
            end(&mut memory, Key::Download(1), Err(Error::corrupt("bad")));
            assert_eq!(memory.fatal.is_some(), tries == BAD_BYTES_TRIES);
        }
        let fatal = memory.fatal.unwrap();
        assert_eq!((fatal.lead(), fatal.reason()), (Some(BAD_SNAPSHOT), Some(Reason::SnapshotDamaged)));
    }

    #[test]
    fn cleaning_up_is_given_up_only_after_permanent_errors() {
        let mut memory = Memory::default();
        for _ in 0..20 {
            end(&mut memory, Key::Leftovers, Err(Error::unavailable("down")));
        }
        for _ in 0..CLEANUP_TRIES {
            assert_eq!(memory.readiness(Key::Leftovers, 0), Readiness::After(31_000));
            end(&mut memory, Key::Leftovers, Err(Error::denied("no")));
        }
        assert_eq!(memory.readiness(Key::Leftovers, 0), Readiness::Done);
        end(&mut memory, Key::Release(B), Ok(Fact::Done));
        assert_eq!(memory.readiness(Key::Release(B), 0), Readiness::Done);
    }

    #[test]
    fn the_result_of_another_kind_of_task_is_a_failure() {
        for (key, fact) in [(Key::Download(1), Fact::Done), (Key::Info, Fact::Meta("m".to_owned()))] {
            let mut memory = Memory::default();
            end(&mut memory, key, Ok(fact));
            assert!(memory.has_failed(key) && memory.done.is_empty(), "{key:?}");
        }
    }

    #[test]
    fn events_of_forgotten_tasks_change_nothing() {
        let mut memory = Memory::default();
        start(&mut memory, Key::Meta);
        memory.stopped(Key::Meta);
        memory.observe(Event { key: Key::Meta, now_ms: 0, outcome: Ok(Fact::Meta("m".to_owned())) });
        assert_eq!(memory, Memory::default());
    }
}

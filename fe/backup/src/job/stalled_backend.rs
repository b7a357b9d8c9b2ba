//! Detects stalled backends: alive, but unable to reach the repository or its brokers. Pure.
//!
//! Transient errors are retried indefinitely, so a job would wait for such a backend until its timeout. After
//! [`STALLED_AFTER_MS`] of attempts without progress, the backend is avoided for a while in favour of others.
//! One whose links are reported as bad is *cut off*, and loses its work much sooner.

use crate::job::action::Key;
use coffer_proto::ids::BackendId;
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// A backend is stalled once its attempts have transferred no file for this long.
const STALLED_AFTER_MS: u64 = 10 * 60_000;
/// Minimum failed attempts for a stall, so that a backend that was merely down does not count.
const MIN_STALLED_TRIES: u32 = 3;
/// How long a stalled backend is avoided after its last attempt.
const AVOIDED_MS: u64 = 60 * 60_000;
/// The most cut-off backends that get a warning.
const MAX_NAMED: usize = 3;

/// Consecutive failed attempts without progress.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Tries {
    count: u32,
    first_ms: u64,
    last_ms: u64,
    error: Error,
}

impl Tries {
    fn are_stalled(&self) -> bool {
        self.count >= MIN_STALLED_TRIES && self.last_ms - self.first_ms >= STALLED_AFTER_MS
    }
}

/// Each backend's failed transfers since its last progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StalledBackends {
    tries: BTreeMap<BackendId, Tries>,
    cut_off: BTreeMap<BackendId, CutOff>,
    /// The most bytes that any attempt of a task has transferred.
    bytes: BTreeMap<Key, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct CutOff {
    /// When the backend loses its work, unless it makes progress before.
    deadline_ms: u64,
    cause: String,
}

impl StalledBackends {
    /// Records a transient transfer failure on a backend.
    pub(crate) fn failed(&mut self, backend: BackendId, error: &Error, now_ms: u64) {
        let fresh = || Tries { count: 0, first_ms: now_ms, last_ms: now_ms, error: error.clone() };
        let tries = self.tries.entry(backend).or_insert_with(fresh);
        *tries = Tries {
            count: tries.count.saturating_add(1),
            first_ms: tries.first_ms,
            last_ms: now_ms.max(tries.last_ms),
            error: error.clone(),
        };
    }

    /// Records transfer progress on a backend, which clears its failures.
    pub(crate) fn record_progress(&mut self, backend: BackendId) {
        self.tries.remove(&backend);
        self.cut_off.remove(&backend);
    }

    /// A backend that gets further into a file is slow, not cut off.
    pub(crate) fn record_bytes(&mut self, backend: BackendId, task: Key, bytes: u64) {
        let most = self.bytes.entry(task).or_default();
        if bytes > *most {
            *most = bytes;
            self.cut_off.remove(&backend);
        }
    }

    /// Replaces the backends that are cut off. New ones get `deadline_ms`.
    pub(crate) fn set_cut_off(&mut self, causes: BTreeMap<BackendId, String>, deadline_ms: u64) {
        self.cut_off.retain(|backend, _| causes.contains_key(backend));
        for (backend, cause) in causes {
            self.cut_off.entry(backend).or_insert(CutOff { deadline_ms, cause });
        }
    }

    pub(crate) fn is_cut_off(&self, backend: BackendId) -> bool {
        self.cut_off.contains_key(&backend)
    }

    /// Whether the backend has been cut off for so long that even its running tasks should move.
    pub(crate) fn stays_cut_off(&self, backend: BackendId, now_ms: u64) -> bool {
        self.cut_off.get(&backend).is_some_and(|cut_off| now_ms >= cut_off.deadline_ms)
    }

    pub(crate) fn next_deadline(&self, now_ms: u64) -> Option<u64> {
        self.cut_off.values().map(|cut_off| cut_off.deadline_ms).filter(|at| *at > now_ms).min()
    }

    /// Whether the backend failed recently and has made no progress since, so it may turn out to be stalled.
    pub(crate) fn is_suspect(&self, backend: BackendId, now_ms: u64) -> bool {
        self.is_cut_off(backend) || self.tries.get(&backend).is_some_and(|tries| now_ms < tries.last_ms + AVOIDED_MS)
    }

    /// Whether the backend is stalled or cut off, and others should be preferred.
    pub(crate) fn avoids(&self, backend: BackendId, now_ms: u64) -> bool {
        self.is_cut_off(backend)
            || self.is_suspect(backend, now_ms) && self.tries.get(&backend).is_some_and(Tries::are_stalled)
    }

    /// Whether the backend should lose the tasks that it is not running.
    pub(crate) fn loses_work(&self, backend: BackendId, now_ms: u64) -> bool {
        if self.is_cut_off(backend) { self.stays_cut_off(backend, now_ms) } else { self.avoids(backend, now_ms) }
    }

    /// One job warning per stalled backend.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let stalled = self.tries.iter().filter(|(_, tries)| tries.are_stalled());
        let stalled = stalled.map(|(backend, tries)| {
            let minutes = STALLED_AFTER_MS / 60_000;
            format!("backend {backend} could not write to the repository for {minutes} minutes: {}", tries.error)
        });
        stalled.chain(self.cut_off.values().take(MAX_NAMED).map(|cut_off| cut_off.cause.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const B: BackendId = BackendId(1);

    #[test]
    fn a_backend_is_avoided_for_a_while_when_all_its_tries_stored_nothing() {
        let error = Error::unavailable("refused");
        let mut stalled = StalledBackends::default();
        // Two failures far apart are not a stall: the backend may have been down in between.
        for now_ms in [0, STALLED_AFTER_MS] {
            stalled.failed(B, &error, now_ms);
            assert!(!stalled.avoids(B, now_ms) && stalled.is_suspect(B, now_ms) && stalled.warnings().next().is_none());
        }
        stalled.failed(B, &error, STALLED_AFTER_MS + 1);
        assert!(stalled.avoids(B, STALLED_AFTER_MS + 1) && !stalled.avoids(BackendId(2), STALLED_AFTER_MS + 1));
        assert!(!stalled.avoids(B, STALLED_AFTER_MS + 1 + AVOIDED_MS));
        let words = "backend 1 could not write to the repository for 10 minutes: refused";
        assert_eq!(stalled.warnings().collect::<Vec<_>>(), [words]);
        stalled.record_progress(B);
        assert!(!stalled.is_suspect(B, 2 * STALLED_AFTER_MS));
        stalled.failed(B, &error, 2 * STALLED_AFTER_MS);
        assert!(!stalled.avoids(B, 2 * STALLED_AFTER_MS));
    }

    #[test]
    fn a_backend_with_bad_links_keeps_its_work_while_its_bytes_move() {
        let mut stalled = StalledBackends::default();
        let loses_work = [(0, 5), (15, 6), (30, 7), (44, 2), (45, 7)].map(|(now_ms, bytes)| {
            stalled.record_bytes(B, Key::Upload(1), bytes);
            stalled.set_cut_off([(B, String::new())].into(), now_ms + 15);
            stalled.loses_work(B, now_ms)
        });
        assert_eq!(loses_work, [false, false, false, false, true]);
    }
}

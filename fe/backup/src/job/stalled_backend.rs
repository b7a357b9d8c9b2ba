//! Detects stalled backends: alive, but unable to reach the repository or its brokers. Pure.
//!
//! Transient errors are retried indefinitely, so a job would wait for such a backend until its timeout. After
//! [`STALLED_AFTER_MS`] of attempts without progress, the backend is avoided for a while in favour of others.

use coffer_proto::ids::BackendId;
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// A backend is stalled once its attempts have transferred no file for this long.
const STALLED_AFTER_MS: u64 = 10 * 60_000;
/// Minimum failed attempts for a stall, so that a backend that was merely down does not count.
const MIN_STALLED_TRIES: u32 = 3;
/// How long a stalled backend is avoided after its last attempt.
const AVOIDED_MS: u64 = 60 * 60_000;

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
pub(crate) struct StalledBackends(BTreeMap<BackendId, Tries>);

impl StalledBackends {
    /// Records a transient transfer failure on a backend.
    pub(crate) fn failed(&mut self, backend: BackendId, error: &Error, now_ms: u64) {
        let fresh = || Tries { count: 0, first_ms: now_ms, last_ms: now_ms, error: error.clone() };
        let tries = self.0.entry(backend).or_insert_with(fresh);
        *tries = Tries {
            count: tries.count.saturating_add(1),
            first_ms: tries.first_ms,
            last_ms: now_ms.max(tries.last_ms),
            error: error.clone(),
        };
    }

    /// Records transfer progress on a backend, which clears its failures.
    pub(crate) fn record_progress(&mut self, backend: BackendId) {
        self.0.remove(&backend);
    }

    /// Whether the backend failed recently and has made no progress since, so it may turn out to be stalled.
    pub(crate) fn is_suspect(&self, backend: BackendId, now_ms: u64) -> bool {
        self.0.get(&backend).is_some_and(|tries| now_ms < tries.last_ms + AVOIDED_MS)
    }

    /// Whether the backend is stalled and others should be preferred.
    pub(crate) fn avoids(&self, backend: BackendId, now_ms: u64) -> bool {
        self.is_suspect(backend, now_ms) && self.0.get(&backend).is_some_and(Tries::are_stalled)
    }

    /// One job warning per stalled backend.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let stalled = self.0.iter().filter(|(_, tries)| tries.are_stalled());
        stalled.map(|(backend, tries)| {
            let minutes = STALLED_AFTER_MS / 60_000;
            format!("backend {backend} could not write to the repository for {minutes} minutes: {}", tries.error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_is_avoided_for_a_while_when_all_its_tries_stored_nothing() {
        const B: BackendId = BackendId(1);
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
}

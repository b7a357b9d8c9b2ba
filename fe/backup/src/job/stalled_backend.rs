//! Backends that upload or download in vain: alive, but cut off from the repository or its brokers, maybe alone. Pure.
//!
//! Errors that pass are no reason to give up, so that a job would wait for such a backend until its timeout. When nothing of
//! all its tries was moved for [`VAIN_AFTER_MS`], it is avoided for a while, and others are asked.

use coffer_proto::ids::BackendId;
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// Tries that move no file for so long are in vain.
const VAIN_AFTER_MS: u64 = 10 * 60_000;
/// And at least so many: a backend that was away for long has not tried.
const VAIN_TRIES: u32 = 3;
/// After its last try a backend is avoided for so long.
const AVOIDED_MS: u64 = 60 * 60_000;

/// Tries in a row that moved nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Tries {
    count: u32,
    first_ms: u64,
    last_ms: u64,
    /// Of the last one.
    error: Error,
}

impl Tries {
    fn are_in_vain(&self) -> bool {
        self.count >= VAIN_TRIES && self.last_ms - self.first_ms >= VAIN_AFTER_MS
    }
}

/// Failed transfers by backend, until one of them moves something.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StalledBackends(BTreeMap<BackendId, Tries>);

impl StalledBackends {
    /// A transfer failed there, in a way that may pass.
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

    /// Something of a transfer there is done.
    pub(crate) fn stored(&mut self, backend: BackendId) {
        self.0.remove(&backend);
    }

    /// Whether nothing was moved there since a try failed: it may turn out to be cut off, too.
    pub(crate) fn is_in_doubt(&self, backend: BackendId, now_ms: u64) -> bool {
        self.0.get(&backend).is_some_and(|tries| now_ms < tries.last_ms + AVOIDED_MS)
    }

    /// Whether other backends are better asked.
    pub(crate) fn avoids(&self, backend: BackendId, now_ms: u64) -> bool {
        self.is_in_doubt(backend, now_ms) && self.0.get(&backend).is_some_and(Tries::are_in_vain)
    }

    /// For the warnings of the job.
    pub(crate) fn in_words(&self) -> impl Iterator<Item = String> {
        let vain = self.0.iter().filter(|(_, tries)| tries.are_in_vain());
        vain.map(|(backend, tries)| {
            let minutes = VAIN_AFTER_MS / 60_000;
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
        let mut vain = StalledBackends::default();
        // It was away meanwhile: that is no try.
        for now_ms in [0, VAIN_AFTER_MS] {
            vain.failed(B, &error, now_ms);
            assert!(!vain.avoids(B, now_ms) && vain.is_in_doubt(B, now_ms) && vain.in_words().next().is_none());
        }
        vain.failed(B, &error, VAIN_AFTER_MS + 1);
        assert!(vain.avoids(B, VAIN_AFTER_MS + 1) && !vain.avoids(BackendId(2), VAIN_AFTER_MS + 1));
        assert!(!vain.avoids(B, VAIN_AFTER_MS + 1 + AVOIDED_MS));
        let words = "backend 1 could not write to the repository for 10 minutes: refused";
        assert_eq!(vain.in_words().collect::<Vec<_>>(), [words]);
        vain.stored(B);
        assert!(!vain.is_in_doubt(B, 2 * VAIN_AFTER_MS));
        vain.failed(B, &error, 2 * VAIN_AFTER_MS);
        assert!(!vain.avoids(B, 2 * VAIN_AFTER_MS));
    }
}

//! Divides an operator's cluster-wide rate limit into per-process shares.
//!
//! In each direction, idle processes keep a small share, enough to start a transfer, and active ones divide the rest.
//! Brokers report their activity in ping replies; for backends with direct storage access, the leader derives it from
//! their tasks. The shares never sum to more than the limit, but each process learns its share only with its next ping
//! or Hello, so the limit may be exceeded briefly when work moves.
//!
//! Requests carry an even share for processes that have not been told theirs. A ping or Hello overrides it.
//!
//! Each change of a share gets a higher version: the leader's term, then a counter that follows the clock. Processes keep the highest. A
//! follower sends version 0, which never overrides a leader.

use coffer_fe_meta::catalog::rate::RateLimits;
use coffer_proto::v1::RateLimit;
use coffer_stdx::time::now_ms;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A version is the term shifted by this many bits, plus the counter.
const COUNT_BITS: u32 = 32;

/// An idle process's share of a rate limit is the even share divided by this number.
const IDLE_PART: u64 = 20;

/// Activity under a limit in one direction: the number of processes, how many are active, and whether the one whose
/// share is being computed is active.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) all: u64,
    pub(super) at_work: u64,
    pub(super) asker: bool,
}

impl Activity {
    pub(super) fn count(&mut self, is_at_work: bool) {
        self.all += 1;
        self.at_work += u64::from(is_at_work);
    }

    /// The share of `limit` for the process that `asker` describes. Never 0 (unlimited) unless `limit` is 0.
    pub(super) fn share(self, limit: u64) -> u64 {
        if limit == 0 {
            return 0;
        }
        let even = limit / self.all.max(1);
        let (left, idle) = (even / IDLE_PART, self.all.saturating_sub(self.at_work));
        let share = match self.asker {
            _ if self.at_work == 0 => even,
            true => (limit - idle * left) / self.at_work,
            false => left,
        };
        share.max(1)
    }
}

/// The rate limits last announced, by key.
#[derive(Debug, Default)]
pub(super) struct Rates {
    said: Mutex<Announced>,
}

#[derive(Debug, Default)]
struct Announced {
    /// This frontend's term, if it is the leader.
    term: Option<u64>,
    count: u64,
    /// The last limit per (key, address). An empty address means all processes.
    limits: BTreeMap<(String, String), RateLimit>,
}

impl Announced {
    /// The limit for `address` (all if empty). Its version is raised if `share` changed, or to exceed `than`.
    fn announce(&mut self, key: &str, address: &str, share: RateLimits, than: Option<u64>) -> RateLimit {
        let slot = (key.to_owned(), address.to_owned());
        let holds = |limit: &&RateLimit| {
            (limit.upload_bytes_per_second, limit.download_bytes_per_second) == (share.upload, share.download)
                && than.is_none_or(|than| limit.version > than)
        };
        if let Some(known) = self.limits.get(&slot).filter(holds) {
            return known.clone();
        }
        let version = match self.term {
            None => 0,
            Some(term) => {
                // A restarted leader can resume its term, so the counter must not start from zero.
                self.count = (self.count + 1).max(now_ms());
                (term << COUNT_BITS) + self.count
            }
        };
        let limit = RateLimit {
            key: key.to_owned(),
            version,
            upload_bytes_per_second: share.upload,
            download_bytes_per_second: share.download,
        };
        self.limits.insert(slot, limit.clone());
        limit
    }
}

impl Rates {
    fn said(&self) -> MutexGuard<'_, Announced> {
        // Poisoning is harmless: nothing panics under the lock.
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the leadership term (`None` on a follower). A change makes all limits get new versions.
    pub(super) fn lead(&self, term: Option<u64>) {
        let mut said = self.said();
        if said.term != term {
            // Keep the counter, so that no version is issued twice within a term.
            *said = Announced { term, count: said.count, ..Announced::default() };
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.said().term.is_some()
    }

    /// The versioned limit that all processes get for a key.
    pub(super) fn announce(&self, key: &str, share: RateLimits) -> RateLimit {
        self.said().announce(key, "", share, None)
    }

    /// The versioned limit for one process. It overrides `general`, which all processes get.
    pub(super) fn announce_to(&self, address: &str, general: &RateLimit, share: RateLimits) -> RateLimit {
        self.said().announce(&general.key, address, share, Some(general.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_and_each_new_leader_raises_the_version() {
        let rates = Rates::default();
        let share = |upload| RateLimits { upload, download: 0 };
        let say = |upload| rates.announce("k", share(upload)).version;
        assert!(!rates.leads());
        assert_eq!((say(1), say(2)), (0, 0));
        rates.lead(Some(3));
        assert!(rates.leads());
        let first = say(1);
        assert!(first > 0 && say(1) == first);
        let second = say(2);
        assert!(second > first);
        rates.lead(Some(3));
        assert_eq!(say(2), second);
        rates.lead(Some(4));
        assert!(say(1) > second);
        rates.lead(None);
        assert_eq!(say(5), 0);
    }

    #[test]
    fn a_per_process_limit_overrides_the_general_one() {
        let rates = Rates::default();
        rates.lead(Some(1));
        let share = |upload| RateLimits { upload, download: 0 };
        let general = rates.announce("k", share(5));
        let own = rates.announce_to("h:1", &general, share(9));
        assert_eq!((own.key.as_str(), own.upload_bytes_per_second), ("k", 9));
        assert!(own.version > general.version);
        assert_eq!(
            (rates.announce("k", share(5)), rates.announce_to("h:1", &general, share(9))),
            (general, own.clone())
        );
        // The general limit changes while this process's share stays the same.
        let general = rates.announce("k", share(6));
        assert!(
            general.version > own.version && rates.announce_to("h:1", &general, share(9)).version > general.version
        );
    }

    #[test]
    fn active_processes_get_nearly_all_of_the_limit_and_never_exceed_it() {
        for limit in [100, 12_345, 200 << 20] {
            for all in 1..=5 {
                for at_work in 0..=all {
                    let share = |asker| Activity { all, at_work, asker }.share(limit);
                    let working = at_work * share(true);
                    let sum = working + (all - at_work) * share(false);
                    assert!(sum <= limit && sum + all >= limit, "{limit}: {at_work} of {all} get {sum}");
                    assert!(
                        at_work == 0 || working + limit / 20 + all >= limit,
                        "{limit}: {at_work} of {all}: {working}"
                    );
                    assert!(share(false) > 0);
                }
            }
        }
        let work = Activity { all: 2, at_work: 1, asker: true };
        assert_eq!((work.share(0), work.share(1), work.share(200)), (0, 1, 195));
        assert_eq!(Activity::default().share(7), 7);
    }
}

//! The limits that this frontend tells processes: an operator's limit, cut into shares.
//!
//! A limit holds for the whole cluster. Those that have something to do under it, in a direction, divide what the idle ones
//! leave, which is little, and enough to begin. Brokers say with every ping what they have to do; of backends, which reach
//! a storage without a broker, the leader knows it by their tasks. The shares of all together are never more than the
//! limit, but each process hears of its new one with its own next ping or Hello: when work moves, more may pass until all
//! have heard.
//!
//! Requests carry an even share, for a process that has not heard yet. What a ping or a Hello says overrules it.
//!
//! Every change of a share gets a higher version: term of the leader, then its count. Processes keep the highest. A
//! frontend that does not lead says version 0, which never overrules a leader.

use coffer_fe_meta::catalog::rate::RateLimits;
use coffer_proto::v1::RateLimit;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Bits of a version that count; those above are the term.
const COUNT_BITS: u32 = 32;

/// What an idle process keeps of an even share: one part of so many.
const IDLE_PART: u64 = 20;

/// Who has something to do under a limit, in one direction: of all processes that count, and the one that asks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Work {
    pub(super) all: u64,
    pub(super) at_work: u64,
    pub(super) asker: bool,
}

impl Work {
    /// Count one more process.
    pub(super) fn count(&mut self, is_at_work: bool) {
        self.all += 1;
        self.at_work += u64::from(is_at_work);
    }

    /// The part of a limit that the one which asks gets; what is limited stays limited.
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

/// What was said last, by key.
#[derive(Debug, Default)]
pub(super) struct Rates {
    said: Mutex<Said>,
}

#[derive(Debug, Default)]
struct Said {
    /// The term this frontend leads in.
    term: Option<u64>,
    count: u64,
    /// By key, and by key and address.
    limits: BTreeMap<(String, String), RateLimit>,
}

impl Said {
    /// Say a share to an address, or to all, as something newer than version `than`.
    fn say(&mut self, key: &str, address: &str, share: RateLimits, than: Option<u64>) -> RateLimit {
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
                self.count += 1;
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
    fn said(&self) -> MutexGuard<'_, Said> {
        // Nothing panics while it holds the lock.
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This frontend leads in a term, or not at all. Everything is said again then.
    pub(super) fn lead(&self, term: Option<u64>) {
        let mut said = self.said();
        if said.term != term {
            // The count goes on, so that no version of one term is given twice.
            *said = Said { term, count: said.count, ..Said::default() };
        }
    }

    /// Whether this frontend leads.
    pub(super) fn leads(&self) -> bool {
        self.said().term.is_some()
    }

    /// The message about one key.
    pub(super) fn say(&self, key: &str, share: RateLimits) -> RateLimit {
        self.said().say(key, "", share, None)
    }

    /// The message about the same key to one process, whose share is its own; it overrules `general`, which all hear.
    pub(super) fn say_to(&self, address: &str, general: &RateLimit, share: RateLimits) -> RateLimit {
        self.said().say(&general.key, address, share, Some(general.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_and_every_leader_overrules_what_was_before() {
        let rates = Rates::default();
        let share = |upload| RateLimits { upload, download: 0 };
        let say = |upload| rates.say("k", share(upload)).version;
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
    fn what_one_process_hears_overrules_what_all_hear() {
        let rates = Rates::default();
        rates.lead(Some(1));
        let share = |upload| RateLimits { upload, download: 0 };
        let general = rates.say("k", share(5));
        let own = rates.say_to("h:1", &general, share(9));
        assert_eq!((own.key.as_str(), own.upload_bytes_per_second), ("k", 9));
        assert!(own.version > general.version);
        assert_eq!((rates.say("k", share(5)), rates.say_to("h:1", &general, share(9))), (general, own.clone()));
        // All hear something new, and the share of this one stays.
        let general = rates.say("k", share(6));
        assert!(general.version > own.version && rates.say_to("h:1", &general, share(9)).version > general.version);
    }

    #[test]
    fn those_at_work_get_nearly_all_and_together_never_more() {
        for limit in [100, 12_345, 200 << 20] {
            for all in 1..=5 {
                for at_work in 0..=all {
                    let share = |asker| Work { all, at_work, asker }.share(limit);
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
        let work = Work { all: 2, at_work: 1, asker: true };
        assert_eq!((work.share(0), work.share(1), work.share(200)), (0, 1, 195));
        assert_eq!(Work::default().share(7), 7);
    }
}

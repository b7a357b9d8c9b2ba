//! Broker status from pings. One failed ping marks a broker dead and one success marks it alive. The error text is kept
//! for SHOW BROKER.

use super::rates::Activity;
use coffer_proto::v1::PingReply;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A broker that takes longer to answer a ping counts as dead.
pub(super) const PING_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokerStatus {
    /// Whether the last ping was answered.
    pub alive: bool,
    /// The process start time, in milliseconds since the epoch; 0 if the broker never answered.
    pub last_start_ms: u64,
    /// The time of the last answer, in milliseconds since the epoch; 0 if there was none.
    pub last_update_ms: u64,
    /// The last ping's error; empty if it succeeded.
    pub error: String,
    pub version: String,
    /// The used and total bytes of the broker's memory budget.
    pub memory: (u64, u64),
    pub running: u32,
    /// Requests that wait for memory.
    pub waiting: u32,
    /// A lower bound on the broker's clock skew in milliseconds: positive if ahead, negative if behind. `None` if not
    /// reported.
    pub clock_ahead_ms: Option<i64>,
    /// For each rate limit key, whether the broker has (uploads, downloads) running under that limit.
    pub in_use: BTreeMap<String, (bool, bool)>,
}

/// A lower bound on how far the broker's clock is ahead, from the time `told` in its reply, which arrived at the local
/// time `heard` after at most `PING_TIMEOUT`. `None` if `told` is 0 (not reported).
fn ahead_ms(told: u64, heard: u64) -> Option<i64> {
    let asked = heard.saturating_sub(PING_TIMEOUT.as_millis() as u64);
    let (certain, sign) = if told > heard { (told - heard, 1) } else { (asked.saturating_sub(told), -1) };
    (told > 0).then(|| i64::try_from(certain).unwrap_or(i64::MAX) * sign)
}

/// A broker's group name and address.
pub(super) type Name = (String, String);

/// All brokers this frontend pings, by group and address.
#[derive(Debug, Default)]
pub struct Brokers {
    known: Mutex<BTreeMap<Name, BrokerStatus>>,
}

impl Brokers {
    fn known(&self) -> MutexGuard<'_, BTreeMap<Name, BrokerStatus>> {
        // Poisoning is harmless: no panic can leave an entry half updated.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A broker's status; `None` before its first ping.
    pub fn status(&self, name: &str, address: &str) -> Option<BrokerStatus> {
        self.known().get(&(name.to_owned(), address.to_owned())).cloned()
    }

    /// Records a ping result. Returns true if the broker went up or down.
    pub fn pinged(&self, name: &str, address: &str, answer: Result<PingReply>) -> bool {
        let mut known = self.known();
        let broker = known.entry((name.to_owned(), address.to_owned())).or_default();
        let was = broker.alive;
        match answer {
            Ok(reply) => {
                let heard = now_ms();
                *broker = BrokerStatus {
                    alive: true,
                    last_start_ms: reply.start_time_ms,
                    last_update_ms: heard,
                    error: String::new(),
                    version: reply.version,
                    memory: (reply.memory_used, reply.memory_total),
                    running: reply.running,
                    waiting: reply.waiting,
                    clock_ahead_ms: ahead_ms(reply.now_ms, heard),
                    in_use: reply.in_use.into_iter().map(|used| (used.key, (used.upload, used.download))).collect(),
                };
            }
            Err(error) => {
                *broker = BrokerStatus {
                    alive: false,
                    error: error.message().to_owned(),
                    memory: (0, 0),
                    running: 0,
                    waiting: 0,
                    in_use: BTreeMap::new(),
                    ..std::mem::take(broker)
                };
            }
        }
        was != broker.alive
    }

    /// The (upload, download) activity under rate limit `key` of the live brokers in group `name` and of `address`.
    pub(super) fn activity(&self, name: &str, address: &str, key: &str) -> (Activity, Activity) {
        let first = (name.to_owned(), String::new());
        let known = self.known();
        let of_name = known.range(first..).take_while(|((of, _), _)| of == name);
        let (mut up, mut down) = (Activity::default(), Activity::default());
        for (_, status) in of_name.filter(|((_, at), status)| status.alive && at != address) {
            let (uploads, downloads) = status.in_use.get(key).copied().unwrap_or_default();
            up.count(uploads);
            down.count(downloads);
        }
        let own = known.get(&(name.to_owned(), address.to_owned())).and_then(|status| status.in_use.get(key));
        let (uploads, downloads) = own.copied().unwrap_or_default();
        up.count(uploads);
        down.count(downloads);
        (Activity { asker: uploads, ..up }, Activity { asker: downloads, ..down })
    }

    pub fn alive(&self, name: &str) -> u64 {
        let first = (name.to_owned(), String::new());
        let of_name = self.known();
        let of_name = of_name.range(first..).take_while(|((of, _), _)| of == name);
        of_name.filter(|(_, status)| status.alive).count() as u64
    }

    /// Forgets a broker that was removed from the catalog.
    pub(super) fn remove(&self, name: &Name) {
        self.known().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::v1::LimitInUse;
    use coffer_stdx::Error;

    #[test]
    fn clock_skew_excludes_the_ping_round_trip() {
        for (told, ahead) in [
            (0, None),
            (100_000, Some(0)),
            (97_000, Some(0)),
            (96_000, Some(-1_000)),
            (102_000, Some(2_000)),
            (u64::MAX, Some(i64::MAX)),
        ] {
            assert_eq!(ahead_ms(told, 100_000), ahead, "{told}");
        }
    }

    #[test]
    fn broker_status_follows_the_last_ping() {
        let brokers = Brokers::default();
        let reply = PingReply { start_time_ms: 5, waiting: 2, ..PingReply::default() };
        assert_eq!(brokers.status("b", "h:1"), None);
        assert!(brokers.pinged("b", "h:1", Ok(reply.clone())));
        assert!(!brokers.pinged("b", "h:1", Ok(reply.clone())));
        brokers.pinged("b", "i:1", Ok(reply.clone()));
        brokers.pinged("c", "h:1", Ok(reply));
        assert_eq!(brokers.alive("b"), 2);
        assert!(brokers.pinged("b", "h:1", Err(Error::unavailable("refused"))));
        let status = brokers.status("b", "h:1").unwrap();
        assert_eq!((status.alive, status.last_start_ms, status.error.as_str()), (false, 5, "refused"));
        assert!(status.last_update_ms > 0 && status.waiting == 0);
        assert_eq!((brokers.alive("b"), brokers.alive("x")), (1, 0));
    }

    #[test]
    fn work_is_counted_by_limit_and_direction() {
        let brokers = Brokers::default();
        let reply = |key: &str, upload, download| PingReply {
            in_use: vec![LimitInUse { key: key.to_owned(), upload, download }],
            ..PingReply::default()
        };
        for (name, address, said) in [
            ("b", "busy:1", Ok(reply("k", true, false))),
            ("b", "reads:1", Ok(reply("k", false, true))),
            ("b", "other:1", Ok(reply("other", true, true))),
            ("b", "dead:1", Err(Error::unavailable("refused"))),
            ("c", "busy:1", Ok(reply("k", true, true))),
        ] {
            brokers.pinged(name, address, said);
        }
        let work = |all, at_work, asker| Activity { all, at_work, asker };
        assert_eq!(brokers.activity("b", "busy:1", "k"), (work(3, 1, true), work(3, 1, false)));
        assert_eq!(brokers.activity("b", "reads:1", "k"), (work(3, 1, false), work(3, 1, true)));
        // A broker that has not been pinged yet counts as idle.
        assert_eq!(brokers.activity("b", "new:1", "k"), (work(4, 1, false), work(4, 1, false)));
        assert_eq!(brokers.activity("x", "new:1", "k"), (work(1, 0, false), work(1, 0, false)));
    }
}

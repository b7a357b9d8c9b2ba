//! Rate limits in bytes per second, shared by many streams and adjustable while they run.
//!
//! A [`Rate`] is a token bucket that may go into debt: a chunk passes once the chunks before it are paid for. So a
//! chunk may exceed one second's allowance and the average still holds. Streams are served in FIFO order. A new limit
//! applies immediately, including to waiting streams.
//!
//! [`Limits`] holds the repositories' limits by key. Limits arrive with every request and with the leader's messages,
//! and the highest version for a key wins. Nothing is persisted; after a restart the next message restores the limits.

use coffer_proto::v1::{LimitInUse, RateLimit};
use coffer_stdx::per_process::PerProcess;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Maximum number of tracked keys. Unused keys are evicted when it is reached.
const MAX_KEYS: usize = 4_096;
/// The burst allowed after an idle period, in seconds' worth of the rate.
const BURST_SECONDS: f64 = 0.1;
/// A limit counts as unused after this long without traffic. Longer than the pauses between a job's objects.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// A tiny debt must not round to no wait at all, which would spin for ever on a paused clock.
const MIN_SLEEP: Duration = Duration::from_nanos(1);
/// Cap on a single sleep, so that a limit of a few bytes per second cannot overflow the clock.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

/// A rate limit in bytes per second, shared by all its users.
#[derive(Debug)]
pub struct Rate {
    limited: AtomicBool,
    meter: Mutex<TokenBucket>,
    turn: tokio::sync::Mutex<()>,
    changed: Notify,
}

/// The token bucket behind a `Rate`. The caller supplies the time.
#[derive(Debug, Clone, Copy)]
struct TokenBucket {
    per_second: u64,
    /// Bytes that may pass now; negative while earlier chunks are not yet paid for.
    balance: f64,
    at: Instant,
    /// When a stream last asked to send while a limit was set.
    used: Option<Instant>,
}

impl TokenBucket {
    fn new(now: Instant) -> TokenBucket {
        TokenBucket { per_second: 0, balance: 0.0, at: now, used: None }
    }

    fn refill(&mut self, now: Instant) {
        let rate = self.per_second as f64;
        let earned = now.saturating_duration_since(self.at).as_secs_f64() * rate;
        self.balance = (self.balance + earned).min(rate * BURST_SECONDS);
        self.at = now;
    }

    fn set(&mut self, now: Instant, per_second: u64) {
        self.refill(now);
        self.balance = if self.per_second == 0 { 0.0 } else { self.balance };
        self.per_second = per_second;
    }

    /// Charges `bytes` and returns `None`, or returns how long the caller must wait first.
    fn pay(&mut self, now: Instant, bytes: u64) -> Option<Duration> {
        if self.per_second == 0 {
            return None;
        }
        self.refill(now);
        self.used = Some(now);
        if self.balance < 0.0 {
            let wait = -self.balance / self.per_second as f64;
            return Some(Duration::try_from_secs_f64(wait).unwrap_or(MAX_SLEEP).clamp(MIN_SLEEP, MAX_SLEEP));
        }
        self.balance -= bytes as f64;
        None
    }
}

impl TokenBucket {
    fn is_in_use(&self, now: Instant) -> bool {
        self.per_second > 0 && self.used.is_some_and(|used| now.saturating_duration_since(used) < IDLE_TIMEOUT)
    }
}

impl Default for Rate {
    fn default() -> Rate {
        Rate {
            limited: AtomicBool::new(false),
            meter: Mutex::new(TokenBucket::new(Instant::now())),
            turn: tokio::sync::Mutex::default(),
            changed: Notify::new(),
        }
    }
}

impl Rate {
    /// Sets the limit; 0 removes it.
    pub fn set(&self, per_second: u64) {
        let mut meter = lock(&self.meter);
        if meter.per_second != per_second {
            meter.set(Instant::now(), per_second);
            self.limited.store(per_second > 0, Ordering::Relaxed);
            self.changed.notify_waiters();
        }
    }

    /// The limit in bytes per second; 0 means unlimited.
    pub fn per_second(&self) -> u64 {
        lock(&self.meter).per_second
    }

    /// Whether bytes passed recently or are waiting.
    fn is_in_use(&self) -> bool {
        // A waiting stream holds the `turn` lock.
        lock(&self.meter).is_in_use(Instant::now()) || self.turn.try_lock().is_err()
    }

    /// Wait until `bytes` may pass.
    pub async fn take(&self, bytes: u64) {
        if !self.limited.load(Ordering::Relaxed) {
            return;
        }
        let _turn = self.turn.lock().await;
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // Register before checking, so that no limit change is missed.
            changed.as_mut().enable();
            let Some(wait) = lock(&self.meter).pay(Instant::now(), bytes) else { return };
            tokio::select! {
                () = tokio::time::sleep(wait) => (),
                () = changed => (),
            }
        }
    }
}

/// The upload and download rates of one limit.
#[derive(Debug, Default)]
pub struct Pair {
    /// The rate for writes to the storage.
    pub upload: Rate,
    /// The rate for reads from the storage.
    pub download: Rate,
}

impl Pair {
    /// Sets both rates in bytes per second; 0 removes that limit.
    pub fn set(&self, upload: u64, download: u64) {
        self.upload.set(upload);
        self.download.set(download);
    }
}

/// The rate limits of repositories, by `RateLimit::key`.
#[derive(Debug, Default)]
pub struct Limits {
    known: Mutex<BTreeMap<String, VersionedLimit>>,
}

#[derive(Debug)]
struct VersionedLimit {
    version: u64,
    pair: Arc<Pair>,
}

impl Limits {
    /// The process-wide limits, used for stores opened without a broker.
    pub fn of_process() -> &'static Limits {
        static PROCESS: PerProcess<Limits> = PerProcess::new(Limits::default);
        &PROCESS
    }

    /// Applies `limit` unless an equal or newer version is known. Returns the rates for its key.
    pub fn learn(&self, limit: &RateLimit) -> Arc<Pair> {
        let mut known = lock(&self.known);
        if known.len() >= MAX_KEYS && !known.contains_key(&limit.key) {
            known.retain(|_, entry| Arc::strong_count(&entry.pair) > 1);
        }
        let fresh = || VersionedLimit { version: 0, pair: Arc::default() };
        let is_new = !known.contains_key(&limit.key);
        let entry = known.entry(limit.key.clone()).or_insert_with(fresh);
        if is_new || limit.version > entry.version {
            entry.version = limit.version;
            entry.pair.set(limit.upload_bytes_per_second, limit.download_bytes_per_second);
        }
        Arc::clone(&entry.pair)
    }

    /// The limits that had recent traffic, per direction.
    pub fn in_use(&self) -> Vec<LimitInUse> {
        let known = lock(&self.known);
        let all = known.iter().map(|(key, entry)| LimitInUse {
            key: key.clone(),
            upload: entry.pair.upload.is_in_use(),
            download: entry.pair.download.is_in_use(),
        });
        all.filter(|limit| limit.upload || limit.download).collect()
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless: no code panics while changing a value under these locks.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_debt_of_less_than_a_nanosecond_still_takes_time() {
        let now = Instant::now();
        let mut meter = TokenBucket { per_second: 1_000, balance: -1e-9, ..TokenBucket::new(now) };
        let wait = meter.pay(now, 1).unwrap();
        assert_eq!(meter.pay(now + wait, 1), None);
    }

    #[test]
    fn the_average_holds_whatever_the_size_of_the_chunks() {
        for chunk in [1_u64, 700, 100_000] {
            let start = Instant::now();
            let mut meter = TokenBucket::new(start);
            meter.set(start, 1_000);
            let (mut now, mut passed) = (start, 0);
            while passed < 500_000 {
                match meter.pay(now, chunk) {
                    None => passed += chunk,
                    Some(wait) => now += wait,
                }
            }
            // The last chunk passes before its tokens are earned, so it adds no wait.
            let paid = (passed - chunk) as f64 / 1_000.0;
            let took = (now - start).as_secs_f64();
            assert!((paid - 1.0..paid + 1.0).contains(&took), "{chunk}: {took} s for {paid} s");
        }
    }

    #[test]
    fn a_pause_saves_up_a_tenth_of_a_second_and_no_more() {
        let start = Instant::now();
        let mut meter = TokenBucket::new(start);
        meter.set(start, 1_000);
        let later = start + 60 * SECOND;
        assert_eq!(meter.pay(later, 100), None);
        assert_eq!(meter.pay(later, 1), None);
        let wait = meter.pay(later, 1).unwrap();
        assert!(wait > Duration::ZERO && wait < SECOND / 100, "{wait:?}");
    }

    #[test]
    fn no_limit_takes_no_time_and_a_tiny_one_does_not_overflow() {
        let now = Instant::now();
        let mut meter = TokenBucket::new(now);
        assert_eq!(meter.pay(now, u64::MAX), None);
        meter.set(now, 1);
        assert_eq!(meter.pay(now, u64::MAX), None);
        assert_eq!(meter.pay(now, 1), Some(MAX_SLEEP));
        meter.set(now, 0);
        assert_eq!(meter.pay(now, u64::MAX), None);
    }

    #[tokio::test]
    async fn a_new_limit_applies_to_waiting_streams() {
        let rate = Arc::new(Rate::default());
        rate.take(1 << 30).await;
        rate.set(1);
        rate.take(1 << 30).await;
        let waiting = Arc::clone(&rate);
        let mut waiter = tokio::spawn(async move { waiting.take(1).await });
        assert!(tokio::time::timeout(Duration::from_millis(20), &mut waiter).await.is_err());
        assert!(rate.take(1).now_or_never().is_none());
        rate.set(0);
        tokio::time::timeout(30 * SECOND, waiter).await.unwrap().unwrap();
        assert_eq!(rate.take(1).now_or_never(), Some(()));
    }

    #[test]
    fn the_higher_version_wins() {
        let limits = Limits::default();
        let limit = |version, upload| RateLimit {
            key: "c/1".to_owned(),
            version,
            upload_bytes_per_second: upload,
            download_bytes_per_second: 7,
        };
        let pair = limits.learn(&limit(0, 100));
        assert_eq!((pair.upload.per_second(), pair.download.per_second()), (100, 7));
        limits.learn(&limit(5, 200));
        limits.learn(&limit(4, 300));
        limits.learn(&limit(5, 400));
        assert_eq!(pair.upload.per_second(), 200);
        assert!(Arc::ptr_eq(&pair, &limits.learn(&limit(6, 0))));
        assert_eq!(pair.upload.per_second(), 0);
    }

    #[test]
    fn only_recent_traffic_marks_a_limit_as_in_use() {
        let now = Instant::now();
        let mut meter = TokenBucket::new(now);
        meter.set(now, 1_000);
        assert!(!meter.is_in_use(now));
        meter.pay(now, 1);
        meter.set(now + IDLE_TIMEOUT, 2_000);
        assert!(meter.is_in_use(now + IDLE_TIMEOUT - SECOND) && !meter.is_in_use(now + IDLE_TIMEOUT));
    }

    #[tokio::test]
    async fn limits_in_use_are_reported_per_direction() {
        let limits = Limits::default();
        let limit = |key: &str| RateLimit { key: key.to_owned(), upload_bytes_per_second: 1, ..RateLimit::default() };
        let pair = limits.learn(&limit("a"));
        limits.learn(&limit("b"));
        assert_eq!(limits.in_use(), []);
        pair.upload.take(1).await;
        // Downloads have no limit, so this traffic is not reported.
        pair.download.take(1).await;
        assert_eq!(limits.in_use(), [LimitInUse { key: "a".to_owned(), upload: true, download: false }]);
    }

    #[test]
    fn unused_keys_are_evicted() {
        let limits = Limits::default();
        let held = limits.learn(&RateLimit { key: "held".to_owned(), version: 1, ..RateLimit::default() });
        for key in 0..MAX_KEYS {
            limits.learn(&RateLimit { key: key.to_string(), ..RateLimit::default() });
        }
        assert!(lock(&limits.known).len() <= MAX_KEYS);
        assert!(Arc::ptr_eq(&held, &limits.learn(&RateLimit { key: "held".to_owned(), ..RateLimit::default() })));
    }
}

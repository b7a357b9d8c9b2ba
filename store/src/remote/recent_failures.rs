//! Tracks brokers that recently failed to reach a storage, e.g. because of one host's firewall or mount.
//!
//! Such brokers are tried last. The record is process-wide, because each statement and task attempt opens its own
//! store.

use coffer_stdx::per_process::PerProcess;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// How long a failure is remembered. Longer than a job's delay between attempts.
const FAILURE_TTL: Duration = Duration::from_secs(300);

/// Time of the last failure, by location and broker.
type RecentFailures = BTreeMap<(String, String), Instant>;

/// Records that `broker` just failed to reach `location`.
pub(super) fn record_failure(location: &str, broker: &str) {
    let mut all = all();
    all.retain(|_, at| at.elapsed() < FAILURE_TTL);
    all.insert((location.to_owned(), broker.to_owned()), Instant::now());
}

/// When `broker` last failed to reach `location`, unless that record has expired.
pub(super) fn last_failure(location: &str, broker: &str) -> Option<Instant> {
    all().get(&(location.to_owned(), broker.to_owned())).copied().filter(|at| at.elapsed() < FAILURE_TTL)
}

fn all() -> MutexGuard<'static, RecentFailures> {
    static ALL: PerProcess<Mutex<RecentFailures>> = PerProcess::new(Mutex::default);
    // Ignore poisoning: no code panics while it holds the lock.
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

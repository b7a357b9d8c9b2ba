//! Retry policies and the loop that applies them. Only transient errors are retried.
//!
//! A caller with a deadline wraps the work in [`within`]. If time runs out during retries, it gets the last attempt's
//! error instead of a bare timeout.

use crate::error::{Error, Reason, Result};
use crate::progress;
use rand::RngExt;
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

tokio::task_local! {
    /// The most recent retried error within the current [`within`] call.
    static LAST: LastError;
    /// The argument of the enclosing [`with_fallback`].
    static HAS_FALLBACK: bool;
}

/// Within [`with_fallback`], the time limit for retries and for a transfer without progress.
const FALLBACK_AFTER: Duration = Duration::from_secs(12);

type LastError = Arc<Mutex<Option<Error>>>;

/// Runs `work` with a timeout of `limit`. On timeout, returns the last error that was retried or passed to [`note`], or
/// `late()` if there was none. Errors in spawned tasks are seen only if the tasks are wrapped in [`carried`].
pub async fn within<T>(
    limit: Duration,
    late: impl FnOnce() -> Error,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let last = LastError::default();
    let outcome = tokio::time::timeout(limit, LAST.scope(Arc::clone(&last), work)).await;
    outcome.unwrap_or_else(|_| Err(gave_up(&last, limit).unwrap_or_else(late)))
}

/// Like [`within`], but `limit` starts again whenever `work` reports [`progress`], as each answer from a repository does.
pub async fn unless_stalled<T>(
    limit: Duration,
    late: impl FnOnce() -> Error,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let last = LastError::default();
    let outcome = progress::timeout(limit, LAST.scope(Arc::clone(&last), work)).await;
    outcome.unwrap_or_else(|| Err(gave_up(&last, limit).unwrap_or_else(late)))
}

fn gave_up(last: &LastError, limit: Duration) -> Option<Error> {
    // Nothing panics while it holds the lock.
    let last = last.lock().unwrap_or_else(PoisonError::into_inner).take()?;
    Some(Error::new(last.kind(), format!("{last} (gave up after {} s)", limit.as_secs_f32())))
}

/// Whether the current task runs inside [`within`], which means that a caller is waiting with a deadline.
pub fn is_awaited() -> bool {
    LAST.try_with(|_| ()).is_ok()
}

/// Records `error` as the cause for the enclosing [`within`] to report if it times out.
pub fn note(error: &Error) {
    // Outside `within` there is nowhere to record the error.
    let _ = LAST.try_with(|last| *last.lock().unwrap_or_else(PoisonError::into_inner) = Some(error.clone()));
}

/// Runs `work`. If its caller has another way to get it done, such as a second broker, its retries end early.
pub fn with_fallback<F: Future>(has_fallback: bool, work: F) -> impl Future<Output = F::Output> {
    HAS_FALLBACK.scope(has_fallback, work)
}

fn has_fallback() -> bool {
    HAS_FALLBACK.try_with(|has| *has).unwrap_or(false)
}

/// `usual`, or a shorter time limit within [`with_fallback`].
pub fn time_limit(usual: Duration) -> Duration {
    if has_fallback() { usual.min(FALLBACK_AFTER) } else { usual }
}

/// Wraps `work` for spawning as a separate task, so that the current [`within`] and [`with_fallback`] still apply.
pub fn carried<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    let last = LAST.try_with(Arc::clone);
    with_fallback(has_fallback(), async move {
        match last {
            Ok(last) => LAST.scope(last, work).await,
            Err(_) => work.await,
        }
    })
}

/// An exponential backoff policy. Delays double from `first_ms` up to `max_ms`, each jittered to 50-100% of its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Total number of attempts, at least 1.
    pub attempts: u32,
    /// Delay before the second try, milliseconds.
    pub first_ms: u64,
    /// Largest delay, milliseconds.
    pub max_ms: u64,
}

impl Policy {
    /// The retry policy for a call to a peer on the same network: gives up after about two seconds.
    pub const CALL: Policy = Policy { attempts: 5, first_ms: 100, max_ms: 1_000 };
    /// The retry policy for a call to a remote store: gives up after about half a minute.
    pub const STORE: Policy = Policy { attempts: 8, first_ms: 200, max_ms: 8_000 };

    /// The longest delay before try number `next` (2 is the first retry).
    pub fn ceiling(&self, next: u32) -> Duration {
        let doublings = next.saturating_sub(2).min(32);
        Duration::from_millis(self.first_ms.saturating_mul(1 << doublings).min(self.max_ms))
    }

    /// Runs `attempt` until it succeeds, fails permanently or runs out of attempts. Returns the last result.
    pub async fn run<T, F, Fut>(&self, attempt: F) -> Result<T>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T>>,
    {
        self.run_within(Duration::MAX, attempt).await
    }

    /// Like [`Policy::run`], but starts no attempt that would end after `limit` if it took as long as the previous one.
    /// A throttled request is retried until then, however many attempts that takes.
    pub async fn run_within<T, F, Fut>(&self, limit: Duration, mut attempt: F) -> Result<T>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T>>,
    {
        let begun = Instant::now();
        let mut tries = 1;
        loop {
            let tried = Instant::now();
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let next = begun.elapsed() + self.ceiling(tries + 1) + tried.elapsed();
            let is_throttled = error.reason() == Some(Reason::Throttled) && limit < Duration::MAX;
            if tries >= self.attempts && !is_throttled || next > time_limit(limit) || !error.kind().is_transient() {
                return Err(error);
            }
            self.wait_before(tries + 1, &error).await;
            tries += 1;
        }
    }

    async fn wait_before(&self, next: u32, error: &Error) {
        note(error);
        let ceiling = self.ceiling(next);
        let delay = rand::rng().random_range(ceiling / 2..=ceiling);
        tracing::debug!(%error, next, delay_ms = delay.as_millis() as u64, "retrying");
        tokio::time::sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;
    use std::sync::atomic::{AtomicU32, Ordering};

    const QUICK: Policy = Policy { attempts: 3, first_ms: 1, max_ms: 2 };

    #[test]
    fn delays_double_up_to_the_largest() {
        let policy = Policy { attempts: 9, first_ms: 100, max_ms: 1_000 };
        let delays: Vec<u128> = (2..8).map(|next| policy.ceiling(next).as_millis()).collect();
        assert_eq!(delays, [100, 200, 400, 800, 1_000, 1_000]);
    }

    #[tokio::test]
    async fn transient_errors_are_retried_and_permanent_ones_are_not() {
        for (error, tries) in [(Error::unavailable("down"), 3), (Error::denied("no"), 1)] {
            let count = AtomicU32::new(0);
            let result: Result<()> = QUICK
                .run(|| {
                    count.fetch_add(1, Ordering::Relaxed);
                    std::future::ready(Err(error.clone()))
                })
                .await;
            assert_eq!(result, Err(error));
            assert_eq!(count.load(Ordering::Relaxed), tries);
        }
    }

    #[tokio::test]
    async fn no_attempt_starts_that_would_miss_the_deadline() {
        let patient = Policy { attempts: 100, first_ms: 1, max_ms: 1 };
        for (limit, tries) in [(Duration::ZERO, 1), (Duration::MAX, 100)] {
            let count = AtomicU32::new(0);
            let failing = || {
                count.fetch_add(1, Ordering::Relaxed);
                std::future::ready(Err::<(), _>(Error::unavailable("down")))
            };
            patient.run_within(limit, failing).await.unwrap_err();
            assert_eq!(count.load(Ordering::Relaxed), tries);
        }
    }

    #[tokio::test]
    async fn a_timeout_returns_the_last_retried_error() {
        const LIMIT: Duration = Duration::from_millis(50);
        let late = || Error::timeout("late");
        let hopeless = Policy { attempts: u32::MAX, first_ms: 1, max_ms: 1 };
        let tries = hopeless.run(|| std::future::ready(Err::<(), _>(Error::unavailable("refused"))));
        let error = within(LIMIT, late, tries).await.unwrap_err();
        assert_eq!((error.kind(), error.message()), (ErrorKind::Unavailable, "refused (gave up after 0.05 s)"));
        let silent = std::future::pending::<Result<()>>();
        assert_eq!(within(LIMIT, late, silent).await, Err(Error::timeout("late")));
        assert_eq!(within(LIMIT, late, std::future::ready(Ok(1))).await, Ok(1));
    }

    #[tokio::test]
    async fn errors_of_carried_tasks_reach_the_timeout() {
        assert!(!is_awaited());
        let work = async {
            let noted = tokio::spawn(carried(async {
                note(&Error::unavailable("refused"));
                is_awaited()
            }));
            let alone = tokio::spawn(async { is_awaited() });
            assert_eq!((noted.await.unwrap(), alone.await.unwrap()), (true, false));
            std::future::pending::<Result<()>>().await
        };
        let error = within(Duration::from_millis(50), || Error::timeout("late"), work).await.unwrap_err();
        assert_eq!(error.message(), "refused (gave up after 0.05 s)");
    }

    #[tokio::test(start_paused = true)]
    async fn a_fallback_ends_retries_early_also_in_a_spawned_task() {
        for (has_fallback, seconds) in [(true, 10..12), (false, 40..70)] {
            let attempt = || async {
                tokio::time::sleep(Duration::from_secs(5)).await;
                Err::<(), _>(Error::timeout("silent"))
            };
            let (started, work) = (Instant::now(), async { tokio::spawn(carried(Policy::STORE.run(attempt))).await });
            with_fallback(has_fallback, work).await.unwrap().unwrap_err();
            assert!(seconds.contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
        }
    }
}

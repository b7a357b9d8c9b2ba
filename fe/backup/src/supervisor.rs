//! Runs work whose every step can simply be repeated, such as copies and drills.

use crate::context::Context;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::state::State;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(30);

/// Keeps one task running for each key that is `due`. Dropping the future aborts them.
pub(crate) async fn supervise<K: Ord + Clone + Debug + Send + 'static>(
    context: &Context,
    due: impl Fn(&State, u64) -> Vec<K>,
    start: impl Fn(Context, K) -> BoxFuture<'static, Result<()>>,
) {
    let mut running: BTreeMap<K, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        running.retain(|_, task| !task.is_finished());
        for key in context.meta.view(|state| due(state, now_ms())) {
            running.entry(key.clone()).or_insert_with(|| {
                let work = start(context.clone(), key.clone());
                AbortOnDropHandle::new(tokio::spawn(async move {
                    if let Err(error) = work.await {
                        tracing::info!(task = ?key, %error, "a background task will be repeated if it is still due");
                        tokio::time::sleep(FIRST_RETRY).await;
                    }
                }))
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Repeats `attempt` after each transient error, until the timeout of a job that was created at `created_ms`.
pub(crate) async fn until_timeout<'a, T>(
    created_ms: u64,
    timeout_s: u64,
    attempt: impl Fn() -> BoxFuture<'a, Result<T>>,
) -> Result<T> {
    let left =
        Duration::from_secs(timeout_s).saturating_sub(Duration::from_millis(now_ms().saturating_sub(created_ms)));
    let (mut wait, mut last) = (FIRST_RETRY, String::new());
    let attempts = async {
        loop {
            match attempt().await {
                Err(error) if error.kind().is_transient() => {
                    tracing::warn!(%error, "a job will try again");
                    last = format!("; its last error was: {error}");
                }
                outcome => return outcome,
            }
            tokio::time::sleep(wait).await;
            wait = LONGEST_RETRY.min(2 * wait);
        }
    };
    let outcome = tokio::time::timeout(left, attempts).await;
    outcome.unwrap_or_else(|_| Err(Error::timeout(format!("the job did not end within {timeout_s} s{last}"))))
}

pub(crate) fn job_error(error: &Error) -> JobError {
    JobError { kind: error.kind().name().to_owned(), message: error.message().to_owned() }
}

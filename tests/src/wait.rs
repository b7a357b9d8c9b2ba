//! Polls a condition until a deadline, with a descriptive error on timeout.

use std::time::{Duration, Instant};

/// Wait before the next poll. The interval grows with the time since `started`, so that long waits cost little CPU time.
pub(crate) async fn pause(started: Instant) {
    tokio::time::sleep((started.elapsed() / 10).clamp(Duration::from_millis(30), Duration::from_millis(300))).await;
}

/// Call `look` until it succeeds. After `limit`, fail with `what` and the last error.
pub async fn eventually<T, F, Fut>(what: &str, limit: Duration, mut look: F) -> anyhow::Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = anyhow::Result<T>>,
{
    let started = Instant::now();
    loop {
        let seen = match look().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if started.elapsed() >= limit {
            anyhow::bail!("{what}: not within {} s; last: {seen:#}", limit.as_secs_f32());
        }
        pause(started).await;
    }
}

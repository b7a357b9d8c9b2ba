//! Lets work tell the futures that enclose it that it advances, so that a deadline can measure the lack of progress.
//!
//! A report reaches only the futures that are polling the work. It does not leave a spawned task.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

tokio::task_local! {
    /// Whether [`report`] was called during the current poll.
    static REPORTED: Cell<bool>;
}

/// Reports progress to every enclosing [`timeout`] and [`observe`]. It only sets a flag, so it suits inner loops.
pub fn report() {
    // Without an observer there is nobody to tell.
    let _ = REPORTED.try_with(|reported| reported.set(true));
}

/// Calls `poll`, and also returns whether it reported progress.
fn watch<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    let (outcome, has_progressed) = REPORTED.sync_scope(Cell::new(false), || (poll(), REPORTED.with(Cell::get)));
    if has_progressed {
        report();
    }
    (outcome, has_progressed)
}

/// Runs `work`, and calls `on_progress` after each poll in which it reported progress.
pub fn observe<F: Future>(work: F, mut on_progress: impl FnMut()) -> impl Future<Output = F::Output> {
    let mut work = Box::pin(work);
    poll_fn(move |context| {
        let (outcome, has_progressed) = watch(|| work.as_mut().poll(context));
        if has_progressed {
            on_progress();
        }
        outcome
    })
}

/// Hides the progress of `work`. For polling and lease renewal, which would keep a deadline from ever passing.
pub fn muted<F: Future>(work: F) -> impl Future<Output = F::Output> {
    REPORTED.scope(Cell::new(false), work)
}

/// Runs `work`. Returns `None` once it has reported no progress for `limit`.
pub fn timeout<F: Future>(limit: Duration, work: F) -> impl Future<Output = Option<F::Output>> {
    let mut work = Box::pin(work);
    async move {
        // Unconstrained, so that the timer fires even if the work uses up the task's budget in every poll.
        let start = || tokio::task::unconstrained(tokio::time::sleep(limit));
        let mut timer = pin!(start());
        poll_fn(|context| {
            match watch(|| work.as_mut().poll(context)) {
                (Poll::Ready(value), _) => return Poll::Ready(Some(value)),
                (Poll::Pending, true) => timer.set(start()),
                (Poll::Pending, false) => {}
            }
            timer.as_mut().poll(context).map(|()| None)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    const SECOND: Duration = Duration::from_secs(1);

    async fn advance(seconds: u32) {
        for _ in 0..seconds {
            sleep(SECOND).await;
            report();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn progress_restarts_nested_timers_and_reaches_observers() {
        let mut seen = 0;
        let outcome = timeout(2 * SECOND, observe(timeout(3 * SECOND, advance(100)), || seen += 1)).await;
        assert_eq!((outcome, seen), (Some(Some(())), 100));
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_counts_from_the_last_progress_of_the_work_itself() {
        let began = Instant::now();
        let hanging = async {
            advance(10).await;
            muted(advance(50)).await;
        };
        let timed = async { (timeout(3 * SECOND, hanging).await, began.elapsed()) };
        let both = timeout(Duration::MAX, async { tokio::join!(advance(100), timed).1 });
        assert_eq!(both.await, Some((None, 13 * SECOND)));
    }
}

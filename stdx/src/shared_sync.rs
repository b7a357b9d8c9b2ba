//! Group commit for file system syncs: all callers that arrive during one sync share the next one.
//!
//! A sync costs about the same for any number of callers, and concurrent syncs slow each other down. A caller waits for
//! a sync that starts after its call, so all its earlier writes are covered. The kernel reports a failed write only
//! once, so a failure is also returned to the callers that are waiting to share the next sync.

use crate::error::{Error, Result};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Coordinates the callers that sync one device.
#[derive(Debug, Default)]
pub(crate) struct SharedSync {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Sequence number of the last sync that started.
    begun: u64,
    running: bool,
    /// Sequence number of the last sync that finished.
    done: u64,
    /// Sequence number and error of the last sync that failed.
    failed: Option<(u64, Error)>,
    waiting: usize,
}

impl SharedSync {
    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns once a sync that started after this call has finished. Runs `sync` if no other caller starts one.
    pub(crate) fn run(&self, sync: impl FnOnce() -> Result<()>) -> Result<()> {
        let mut state = self.state();
        let wanted = state.begun + 1;
        let concerned_from = if state.running { state.begun } else { wanted };
        let failure = |state: &State| {
            let failed = state.failed.as_ref().filter(|(number, _)| *number >= concerned_from);
            failed.map_or(Ok(()), |(_, error)| Err(error.clone()))
        };
        state.waiting += 1;
        loop {
            if state.done >= wanted {
                state.waiting -= 1;
                return failure(&state);
            }
            if !state.running {
                break;
            }
            state = self.ended.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.waiting -= 1;
        state.begun += 1;
        state.running = true;
        let (number, earlier) = (state.begun, failure(&state));
        drop(state);
        let outcome = RunningSync { shared: self, number }.end(sync);
        self.ended.notify_all();
        outcome.and(earlier)
    }
}

/// A running sync. If it panics, all waiters get an error.
struct RunningSync<'a> {
    shared: &'a SharedSync,
    number: u64,
}

impl RunningSync<'_> {
    fn end(self, sync: impl FnOnce() -> Result<()>) -> Result<()> {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(sync))
            .unwrap_or_else(|_| Err(Error::bug("a sync panicked; see the log")));
        let mut state = self.shared.state();
        state.running = false;
        state.done = self.number;
        if let Err(error) = &outcome {
            state.failed = Some((self.number, error.clone()));
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, mpsc};

    /// Blocks the sync `first` until `others` callers queue behind it. Returns how many syncs they ran, and results.
    fn queue_behind_sync(
        others: usize,
        first: fn() -> Result<()>,
        outcome: fn() -> Result<()>,
    ) -> (usize, Vec<Result<()>>) {
        let (shared, count) = (Arc::new(SharedSync::default()), Arc::new(AtomicUsize::new(0)));
        let (begun, has_begun) = mpsc::channel();
        let (go, may_go) = mpsc::channel::<()>();
        let running = Arc::clone(&shared);
        let running = std::thread::spawn(move || {
            running.run(|| {
                begun.send(()).unwrap();
                may_go.recv().unwrap();
                first()
            })
        });
        has_begun.recv().unwrap();
        let waiting: Vec<_> = (0..others)
            .map(|_| {
                let (shared, count) = (Arc::clone(&shared), Arc::clone(&count));
                std::thread::spawn(move || {
                    shared.run(|| {
                        count.fetch_add(1, Ordering::SeqCst);
                        outcome()
                    })
                })
            })
            .collect();
        while shared.state().waiting < others {
            std::thread::yield_now();
        }
        go.send(()).unwrap();
        assert_eq!(running.join().unwrap(), first());
        let outcomes = waiting.into_iter().map(|one| one.join().unwrap()).collect();
        (count.load(Ordering::SeqCst), outcomes)
    }

    #[test]
    fn callers_during_a_sync_share_the_next_one() {
        let (syncs, outcomes) = queue_behind_sync(8, || Ok(()), || Ok(()));
        assert_eq!(syncs, 1);
        assert!(outcomes.iter().all(Result::is_ok));
    }

    #[test]
    fn errors_and_panics_reach_all_waiters() {
        for outcome in [(|| Err(Error::unavailable("disk"))) as fn() -> Result<()>, || panic!("disk")] {
            let (syncs, outcomes) = queue_behind_sync(4, || Ok(()), outcome);
            assert_eq!((syncs, outcomes.iter().filter(|one| one.is_err()).count()), (1, 4));
        }
        // A failed sync also fails the queued callers: it may have consumed the only report of their lost writes.
        let (syncs, outcomes) = queue_behind_sync(4, || Err(Error::unavailable("disk")), || Ok(()));
        assert_eq!((syncs, outcomes.iter().filter(|one| one.is_err()).count()), (1, 4));
    }

    #[test]
    fn sequential_callers_each_sync() {
        let (shared, count) = (SharedSync::default(), AtomicUsize::new(0));
        for _ in 0..3 {
            let sync = || {
                count.fetch_add(1, Ordering::SeqCst);
                Ok(())
            };
            shared.run(sync).unwrap();
        }
        assert_eq!(count.load(Ordering::SeqCst), 3);
        assert!(shared.run(|| Err(Error::unavailable("disk"))).is_err());
        shared.run(|| Ok(())).unwrap();
    }
}

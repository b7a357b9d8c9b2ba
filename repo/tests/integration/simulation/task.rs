//! Polls one future by hand, without threads or timers. Dropping a task models a crash.

use futures::future::LocalBoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(crate) struct Task<'a> {
    future: LocalBoxFuture<'a, ()>,
    woken: Arc<Woken>,
    waker: Waker,
}

impl<'a> Task<'a> {
    pub(crate) fn new(future: impl Future<Output = ()> + 'a) -> Task<'a> {
        let woken = Arc::new(Woken::default());
        Task { future: Box::pin(future), waker: Waker::from(Arc::clone(&woken)), woken }
    }

    /// Polls until the task finishes or all its futures wait for the store. Returns whether the task has finished.
    pub(crate) fn advance(&mut self) -> bool {
        loop {
            self.woken.0.store(false, Ordering::Relaxed);
            if self.future.as_mut().poll(&mut Context::from_waker(&self.waker)).is_ready() {
                return true;
            }
            // Poll again if woken: `FuturesUnordered` can yield before it has polled all its futures.
            if !self.woken.0.load(Ordering::Relaxed) {
                return false;
            }
        }
    }
}

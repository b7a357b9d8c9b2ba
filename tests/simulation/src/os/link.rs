//! The link to a bucket, in one direction. It carries one pack at a time, in the order of the requests.

use super::events::{self, Pid};
use crate::lock;
use futures::channel::oneshot;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Footers and trailers do not wait, as they would not beside packs of 64 MiB.
const MIN_QUEUED_BYTES: u64 = 512;

#[derive(Debug, Default)]
pub(crate) struct Link {
    /// 0 means no limit.
    pub(crate) bytes_per_second: AtomicU64,
    /// Includes the packs whose transfer was begun and abandoned.
    pub(crate) moved_bytes: AtomicU64,
    /// The first is being carried.
    queue: Mutex<VecDeque<Waiter>>,
    requests: AtomicU64,
}

#[derive(Debug)]
struct Waiter {
    number: u64,
    owner: Pid,
    turn: Option<oneshot::Sender<()>>,
}

/// A request's place in the queue, which it gives up when it ends or is dropped.
struct Place<'a>(&'a Link, u64);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        lock(&self.0.queue).retain(|waiter| waiter.number != self.1);
        self.0.call_first();
    }
}

impl Link {
    fn call_first(&self) {
        if let Some(first) = lock(&self.queue).front_mut()
            && first.turn.take().is_some_and(|turn| turn.send(()).is_ok())
        {
            events::make_ready(first.owner);
        }
    }

    /// Waits until `bytes` of the object at `path` have passed. Frontends move only metadata, which is negligible beside 50 TB.
    pub(super) async fn carry(&self, path: &str, bytes: u64) {
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        let is_frontend = events::running().machine.octets()[2] == 1;
        if rate == 0 || is_frontend || bytes < MIN_QUEUED_BYTES || !path.contains("/packs/") {
            return;
        }
        let (place, (turn, called)) = (Place(self, self.requests.fetch_add(1, Ordering::Relaxed)), oneshot::channel());
        lock(&self.queue).push_back(Waiter { number: place.1, owner: events::running(), turn: Some(turn) });
        self.call_first();
        called.await.expect("a waiter stays in the queue");
        self.moved_bytes.fetch_add(bytes, Ordering::Relaxed);
        events::sleep(bytes * 1_000 / rate).await;
    }
}

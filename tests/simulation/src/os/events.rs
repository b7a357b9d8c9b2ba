//! Virtual time: the queue of future events, and the processes that have work now.

use crate::lock;
use futures::channel::oneshot;
use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// One run of a program on a machine. A restart gets a new number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pid {
    pub(crate) machine: Ipv4Addr,
    pub(crate) number: u32,
}

/// The test itself, and the storage service. Its clock is always right.
pub(crate) const OUTSIDE: Pid = Pid { machine: Ipv4Addr::new(10, 0, 0, 1), number: 0 };

struct Queue {
    /// By time, and then in the order of scheduling.
    events: BTreeMap<(u64, u64), Box<dyn FnOnce() + Send>>,
    scheduled: u64,
    ready: VecDeque<Pid>,
    running: Pid,
}

/// The time in which machines were running. The queue is ordered by it.
static AWAKE_MS: AtomicU64 = AtomicU64::new(0);
static SKIPPED_MS: AtomicU64 = AtomicU64::new(0);
static QUEUE: Mutex<Queue> =
    Mutex::new(Queue { events: BTreeMap::new(), scheduled: 0, ready: VecDeque::new(), running: OUTSIDE });

/// Milliseconds since the simulation began.
pub(crate) fn now() -> u64 {
    awake_ms() + SKIPPED_MS.load(Ordering::Relaxed)
}

/// Like [`now`], without the time that was [skipped](skip).
pub(crate) fn awake_ms() -> u64 {
    AWAKE_MS.load(Ordering::Relaxed)
}

pub(crate) fn running() -> Pid {
    lock(&QUEUE).running
}

/// Attributes the clock readings, connections and statics of `work` to a process.
pub(crate) fn as_process<T>(pid: Pid, work: impl FnOnce() -> T) -> T {
    let before = std::mem::replace(&mut lock(&QUEUE).running, pid);
    let output = work();
    lock(&QUEUE).running = before;
    output
}

pub(super) fn after(ms: u64, event: impl FnOnce() + Send + 'static) {
    let mut queue = lock(&QUEUE);
    queue.scheduled += 1;
    let key = (awake_ms() + ms, queue.scheduled);
    queue.events.insert(key, Box::new(event));
}

/// Lets a process run. Whoever wakes one of its tasks from outside must call this.
pub(super) fn make_ready(pid: Pid) {
    let mut queue = lock(&QUEUE);
    if pid != OUTSIDE && !queue.ready.contains(&pid) {
        queue.ready.push_back(pid);
    }
}

pub(super) fn next_ready() -> Option<Pid> {
    lock(&QUEUE).ready.pop_front()
}

/// Moves time to the next event and runs it.
pub(super) fn advance() {
    let ((at, _), event) = lock(&QUEUE).events.pop_first().expect("the test waits, and nothing can happen any more");
    AWAKE_MS.store(at, Ordering::Relaxed);
    event();
}

/// Lets time pass in which nothing runs, as if all machines were suspended. Their clocks go on.
pub(crate) fn skip(ms: u64) {
    SKIPPED_MS.fetch_add(ms, Ordering::Relaxed);
}

pub(crate) async fn sleep(ms: u64) {
    let (pid, (sender, woken)) = (running(), oneshot::channel());
    after(ms, move || {
        if sender.send(()).is_ok() {
            make_ready(pid);
        }
    });
    woken.await.expect("events are never discarded");
}

/// `None` if `work` takes longer than `ms`.
pub(crate) async fn within<T>(ms: u64, work: impl Future<Output = T>) -> Option<T> {
    match futures::future::select(std::pin::pin!(work), std::pin::pin!(sleep(ms))).await {
        futures::future::Either::Left((output, _)) => Some(output),
        futures::future::Either::Right(_) => None,
    }
}

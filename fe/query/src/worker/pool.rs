//! The frontend's workers: bounded in number, reused between statements, and supervised against `query_memory_mb`.

use super::budget;
use super::process::{Process, Worker};
use super::protocol::{Reply, Setup};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits::{MAX_QUERY_WORKERS, QUERY_QUEUE_TIMEOUT};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio::time::{sleep, timeout};

const MEASURE_INTERVAL: Duration = Duration::from_millis(20);
/// An idle worker is stopped after it has been idle for between one and two times this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A worker that is still busy this long after its statement ended is killed.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Pool {
    setup: Setup,
    slots: Arc<Semaphore>,
    /// Held while a worker starts, so that a burst of short queries reuses a few workers instead of starting many.
    starting: tokio::sync::Mutex<()>,
    /// Idle workers and when each became idle, most recently used last.
    idle: Mutex<Vec<(Worker, Instant)>>,
    processes: Mutex<Vec<Arc<Process>>>,
    /// Wakes the `supervise` task when a worker is leased.
    leased: Arc<Notify>,
}

/// A worker leased for one statement. Dropping the lease without [`Lease::release`] kills the process.
pub(super) struct Lease {
    pub(super) worker: Worker,
    pool: Arc<Pool>,
    slot: OwnedSemaphorePermit,
}

impl Pool {
    pub(super) fn start(setup: Setup) -> Arc<Pool> {
        let pool = Arc::new(Pool {
            setup,
            slots: Arc::new(Semaphore::new(MAX_QUERY_WORKERS)),
            starting: tokio::sync::Mutex::default(),
            idle: Mutex::default(),
            processes: Mutex::default(),
            leased: Arc::default(),
        });
        tokio::spawn(supervise(Arc::downgrade(&pool), Arc::clone(&pool.leased)));
        pool
    }

    /// Leases an idle worker or starts a new one. If all are busy, waits up to `QUERY_QUEUE_TIMEOUT`.
    pub(super) async fn lease(self: &Arc<Pool>) -> Result<Lease> {
        let Ok(Ok(slot)) = timeout(QUERY_QUEUE_TIMEOUT, Arc::clone(&self.slots).acquire_owned()).await else {
            return Err(Error::limit(format!(
                "the query waited {} s at the limit of {MAX_QUERY_WORKERS} running queries per frontend; try again, or \
                 find others with SHOW PROCESSLIST and KILL them",
                QUERY_QUEUE_TIMEOUT.as_secs()
            )));
        };
        self.leased.notify_one();
        let worker = match self.take_idle() {
            Some(worker) => worker,
            None => self.grow().await?,
        };
        Ok(Lease { worker, pool: Arc::clone(self), slot })
    }

    fn take_idle(&self) -> Option<Worker> {
        let mut idle = lock(&self.idle);
        std::iter::from_fn(|| idle.pop()).map(|(worker, _)| worker).find(|worker| !worker.process.has_ended())
    }

    async fn grow(&self) -> Result<Worker> {
        let _turn = self.starting.lock().await;
        if let Some(worker) = self.take_idle() {
            return Ok(worker);
        }
        let worker = Worker::start(self.setup.clone()).await?;
        lock(&self.processes).push(Arc::clone(&worker.process));
        Ok(worker)
    }

    /// Enforces the memory limit and stops idle workers. Returns whether any statement is running.
    fn inspect(&self) -> bool {
        lock(&self.idle).retain(|(_, since)| since.elapsed() < IDLE_TIMEOUT);
        let mut processes = lock(&self.processes);
        processes.retain(|process| !process.has_ended());
        let limit = self.setup.memory_bytes;
        let mut charges: Vec<usize> = processes.iter().map(|process| budget::charged(process.memory())).collect();
        for victim in budget::victims(limit, &charges) {
            tracing::warn!(bytes = charges[victim], "queries exceed query_memory_mb; killing the largest");
            processes[victim].out_of_memory();
            charges[victim] = 0;
        }
        for (at, process) in processes.iter().enumerate() {
            let bytes = budget::withheld(limit, &charges, at);
            process.withheld.send_if_modified(|known| std::mem::replace(known, bytes) != bytes);
        }
        self.slots.available_permits() < MAX_QUERY_WORKERS
    }
}

impl Lease {
    /// Ends the lease. The worker is reused unless it is still busy or its allocator has retained memory.
    pub(super) fn release(self) {
        let Lease { mut worker, pool, slot } = self;
        tokio::spawn(async move {
            let ready = matches!(timeout(READY_TIMEOUT, worker.reply()).await, Ok(Ok(Reply::Ready)));
            if ready && budget::charged(worker.process.memory()) == 0 {
                lock(&pool.idle).push((worker, Instant::now()));
            }
            drop(slot);
        });
    }
}

async fn supervise(pool: Weak<Pool>, leased: Arc<Notify>) {
    while let Some(busy) = pool.upgrade().map(|pool| pool.inspect()) {
        if !busy {
            let _ = timeout(IDLE_TIMEOUT, leased.notified()).await;
        }
        sleep(MEASURE_INTERVAL).await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

//! Runs file I/O on blocking threads, with per-mount limits and a stall timeout.
//!
//! A call on a mount whose server is down blocks until the server returns, and threads cannot be cancelled, so the
//! caller gets a timeout instead. All mounts together use only part of the process's blocking threads, and each mount
//! only a share of those, so a dead mount cannot starve other work. A slow disk does not time out as long as any
//! operation on its mount completes.

mod mounts;

use crate::stall_timer::StallTimer;
use coffer_stdx::{Error, ErrorKind, Result};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinHandle};

/// How long a mount may go without completing any operation. Long enough for a file server to restart.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Thread limit for all mounts together. Tokio has 512 blocking threads, and other work such as DNS lookups needs some.
const ALL_THREADS: usize = 256;
/// Thread limit for one mount.
const MOUNT_THREADS: usize = 64;
/// Maximum number of mounts named in an error.
const MAX_NAMED_MOUNTS: usize = 3;

#[derive(Debug, Clone)]
pub(crate) struct Threads {
    location: PathBuf,
    stall_timeout: Duration,
    mount: Arc<Mount>,
    pool: Arc<Pool>,
}

/// One mount's thread permits and stall timer.
#[derive(Debug)]
struct Mount {
    free: Arc<Semaphore>,
    running: AtomicUsize,
    stall_timer: StallTimer,
}

/// The thread limit that all mounts share.
#[derive(Debug)]
struct Pool {
    all: usize,
    share: usize,
    free: Arc<Semaphore>,
    mounts: Mutex<BTreeMap<PathBuf, Arc<Mount>>>,
}

/// The permits for one thread: one from the mount's share and one from the pool.
type ThreadPermits = [Option<OwnedSemaphorePermit>; 2];

impl Pool {
    fn new(all: usize, share: usize) -> Arc<Pool> {
        Arc::new(Pool { all, share, free: Arc::new(Semaphore::new(all)), mounts: Mutex::default() })
    }

    /// Returns the threads for `location`, shared by all locations on its mount. On the root file system each location
    /// gets its own share, because it may be a symlink to another mount.
    fn threads(self: &Arc<Pool>, location: &Path) -> Threads {
        let name = mounts::mount_of(location).unwrap_or_else(|| location.to_owned());
        // Nothing panics while it holds the lock.
        let mut mounts = self.mounts.lock().unwrap_or_else(PoisonError::into_inner);
        if !mounts.contains_key(&name) {
            mounts.retain(|_, mount| Arc::strong_count(mount) > 1);
        }
        let free = || Arc::new(Semaphore::new(self.share));
        let new = || Arc::new(Mount { free: free(), running: AtomicUsize::new(0), stall_timer: StallTimer::new() });
        let mount = Arc::clone(mounts.entry(name).or_insert_with(new));
        Threads { location: location.to_owned(), stall_timeout: STALL_TIMEOUT, mount, pool: Arc::clone(self) }
    }

    /// Describes the mounts that hold the most threads, in descending order.
    fn holders(&self) -> String {
        let mounts = self.mounts.lock().unwrap_or_else(PoisonError::into_inner);
        let running = mounts.iter().map(|(name, mount)| (mount.running.load(Ordering::Relaxed), name));
        let mut running: Vec<(usize, &PathBuf)> = running.filter(|(count, _)| *count > 0).collect();
        running.sort_by(|a, b| b.cmp(a));
        let named: Vec<String> = running
            .iter()
            .take(MAX_NAMED_MOUNTS)
            .map(|(count, name)| format!("{count} at {}", name.display()))
            .collect();
        named.join(", ")
    }
}

impl Threads {
    pub(crate) fn of(location: &Path) -> Threads {
        static POOL: LazyLock<Arc<Pool>> = LazyLock::new(|| Pool::new(ALL_THREADS, MOUNT_THREADS));
        POOL.threads(location)
    }

    pub(crate) fn with_stall_timeout(self, stall_timeout: Duration) -> Threads {
        Threads { stall_timeout, ..self }
    }

    /// Runs blocking file work once a thread is available.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let own = self.unless_stalled(acquire(&self.mount.free), || self.stall_error()).await?;
        let any = self.unless_stalled(acquire(&self.pool.free), || self.pool_exhausted_error()).await?;
        let done = self.start([own, any], work);
        joined(self.unless_stalled(done, || self.stall_error()).await?).map_err(|error| match error.kind() {
            ErrorKind::NoSpace => error.with_lead("The file system is full; free space or raise the quota"),
            ErrorKind::Denied => {
                error.with_lead("Access to the directory was denied; check the location and its permissions")
            }
            _ => error,
        })
    }

    /// Wraps a value so that it is dropped on one of this mount's blocking threads.
    pub(crate) fn drop_on_thread<T: Send + 'static>(&self, value: T) -> DropOnThread<T> {
        DropOnThread { value: Some(value), threads: self.clone() }
    }

    fn start<T: Send + 'static>(
        &self,
        thread: ThreadPermits,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> JoinHandle<Result<T>> {
        let mount = Arc::clone(&self.mount);
        mount.running.fetch_add(1, Ordering::Relaxed);
        tokio::task::spawn_blocking(move || {
            let done = work();
            mount.running.fetch_sub(1, Ordering::Relaxed);
            mount.stall_timer.record_progress();
            drop(thread);
            done
        })
    }

    async fn unless_stalled<T>(&self, done: impl Future<Output = T>, late: impl FnOnce() -> Error) -> Result<T> {
        tokio::select! {
            biased;
            done = done => Ok(done),
            () = self.mount.stall_timer.stalled(self.stall_timeout) => Err(late()),
        }
    }

    fn stall_error(&self) -> Error {
        let (location, seconds) = (self.location.display(), self.stall_timeout.as_secs_f32());
        Error::timeout(format!("{location} did not answer for {seconds} s; is it on a mount whose server is gone?"))
    }

    fn pool_exhausted_error(&self) -> Error {
        let (location, seconds, all) = (self.location.display(), self.stall_timeout.as_secs_f32(), self.pool.all);
        Error::timeout(format!(
            "{location}: no thread came free for {seconds} s; all {all} file I/O threads are blocked ({}): are the \
             servers of these mounts gone?",
            self.pool.holders()
        ))
    }
}

/// A value whose drop may block, such as an open file. Within a runtime, it is dropped on one of its mount's threads.
#[derive(Debug)]
pub(crate) struct DropOnThread<T: Send + 'static> {
    // `None` once the value has been taken.
    value: Option<T>,
    threads: Threads,
}

impl<T: Send + 'static> DropOnThread<T> {
    /// Borrows the value. Call this on a blocking thread.
    pub(crate) fn get(&self) -> Result<&T> {
        self.value.as_ref().ok_or_else(already_taken)
    }

    /// Unwraps the value. Call this on a blocking thread.
    pub(crate) fn take(mut self) -> Result<T> {
        self.value.take().ok_or_else(already_taken)
    }
}

impl<T: Send + 'static> Drop for DropOnThread<T> {
    fn drop(&mut self) {
        // Without a runtime the value is dropped in place, where it blocks no async task.
        if let (Some(value), Ok(runtime)) = (self.value.take(), Handle::try_current()) {
            let threads = self.threads.clone();
            runtime.spawn(async move {
                let thread = [acquire(&threads.mount.free).await, acquire(&threads.pool.free).await];
                threads.start(thread, move || {
                    drop(value);
                    Ok(())
                });
            });
        }
    }
}

async fn acquire(free: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    // The semaphores are never closed.
    Arc::clone(free).acquire_owned().await.ok()
}

fn joined<T>(outcome: Result<Result<T>, JoinError>) -> Result<T> {
    outcome.unwrap_or_else(|error| Err(Error::bug(format!("file work ended early: {error}"))))
}

fn already_taken() -> Error {
    Error::bug("file work on something that was taken")
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;
    use futures::future::join_all;
    use std::sync::mpsc;

    const SOON: Duration = Duration::from_millis(50);

    /// Runs `count` operations that block until the sender is dropped, and returns the callers' errors.
    async fn hang(threads: &Threads, count: usize, held: &Arc<Mutex<mpsc::Receiver<()>>>) -> Vec<Error> {
        let work = (0..count).map(|_| {
            let held = Arc::clone(held);
            threads.run(move || {
                held.lock().unwrap().recv().ok();
                Ok(())
            })
        });
        join_all(work).await.into_iter().map(Result::unwrap_err).collect()
    }

    #[tokio::test]
    async fn a_dead_mount_times_out_and_does_not_starve_other_mounts() {
        let pool = Pool::new(5, 2);
        let threads = |location: &str| pool.threads(Path::new(location)).with_stall_timeout(SOON);
        let works = async |location: &str| pool.threads(Path::new(location)).run(|| Ok(())).await;
        let (let_go, held) = mpsc::channel::<()>();
        let held = Arc::new(Mutex::new(held));
        for error in hang(&threads("/dead"), 3, &held).await {
            assert_eq!(error.kind(), ErrorKind::Timeout);
            assert!(error.message().contains("/dead did not answer for 0.05 s"), "{error}");
        }
        // A caller that opens the dead mount later times out too.
        threads("/dead").run(|| Ok(())).await.unwrap_err();
        works("/alive").await.unwrap();
        // Several dead mounts cannot exceed the pool limit, and the error names the mounts that hold the threads.
        hang(&threads("/dead2"), 2, &held).await;
        works("/alive").await.unwrap();
        hang(&threads("/dead3"), 2, &held).await;
        let error = threads("/alive").run(|| Ok(())).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Timeout);
        for part in ["/alive: no thread", "all 5 file I/O threads", "2 at /dead2, 2 at /dead, 1 at /dead3"] {
            assert!(error.message().contains(part), "{part}: {error}");
        }
        drop(let_go);
        for location in ["/dead", "/dead2", "/dead3", "/alive"] {
            works(location).await.unwrap();
        }
    }

    #[tokio::test]
    async fn locations_of_one_mount_share_its_threads() {
        let pool = Pool::new(5, 1);
        let (let_go, held) = mpsc::channel::<()>();
        let mount = |location: &str| pool.threads(Path::new(location)).with_stall_timeout(SOON);
        hang(&mount("/proc/a"), 1, &Arc::new(Mutex::new(held))).await;
        mount("/proc/b").run(|| Ok(())).await.unwrap_err();
        pool.threads(Path::new("/a")).run(|| Ok(())).await.unwrap();
        drop(let_go);
    }

    /// Reports the thread on which it is dropped.
    struct DropReporter(mpsc::Sender<std::thread::ThreadId>);

    impl Drop for DropReporter {
        fn drop(&mut self) {
            self.0.send(std::thread::current().id()).unwrap();
        }
    }

    #[tokio::test]
    async fn wrapped_values_are_dropped_on_a_blocking_thread() {
        let pool = Pool::new(1, 1);
        let threads = pool.threads(Path::new("/dead")).with_stall_timeout(SOON);
        let (tell, told) = mpsc::channel();
        let (let_go, held) = mpsc::channel::<()>();
        let kept = threads.drop_on_thread(DropReporter(tell));
        hang(&threads, 1, &Arc::new(Mutex::new(held))).await;
        // If the work times out while waiting for a thread, the value is not dropped until a thread is free.
        threads.run(move || kept.take().map(drop)).await.unwrap_err();
        assert_eq!(told.try_recv(), Err(mpsc::TryRecvError::Empty));
        drop(let_go);
        let ended = tokio::task::spawn_blocking(move || told.recv()).await.unwrap().unwrap();
        assert_ne!(ended, std::thread::current().id());
    }
}

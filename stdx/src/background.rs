//! A second runtime whose threads have a low priority, for the byte work of backups.
//!
//! An unprivileged thread cannot raise its priority again, and new threads inherit it. So the work gets threads of its own.
//! Linux derives a thread's disk priority from its nice value, so one system call sets both.

use crate::{Error, Result};
use rustix::process::{getpriority_process, setpriority_process};
use std::cell::Cell;
use std::sync::{Once, OnceLock};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// Added to the process's nice value. Such a thread gets 3% of a core that it shares with a busy normal thread, and the
/// lowest best-effort disk priority. The kernel's idle classes could starve it.
const NICE_INCREMENT: i32 = 15;

static RUNTIMES: OnceLock<Runtimes> = OnceLock::new();

thread_local! {
    static IS_BACKGROUND: Cell<bool> = const { Cell::new(false) };
}

struct Runtimes {
    normal: Handle,
    background: Runtime,
}

/// Starts the threads. Call it once from `main`, with the process's own runtime. Without this call, as in a simulation, all
/// work stays on the caller's runtime.
pub fn start(normal: Handle) -> Result<()> {
    let nice = getpriority_process(None).unwrap_or(0) + NICE_INCREMENT;
    let mut builder = Builder::new_multi_thread();
    let background =
        builder.thread_name("background").on_thread_start(move || lower_priority(nice)).enable_all().build()?;
    RUNTIMES.set(Runtimes { normal, background }).map_err(|_| Error::bug("the background threads were started twice"))
}

fn lower_priority(nice: i32) {
    static WARNING: Once = Once::new();
    IS_BACKGROUND.set(true);
    if let Err(error) = setpriority_process(Some(rustix::thread::gettid()), nice) {
        WARNING.call_once(|| {
            tracing::warn!(
                "backups run at the same priority as loads and queries, because setpriority failed: {error}. Under \
                 systemd, add SystemCallFilter=setpriority to the unit"
            );
        });
    }
}

/// Runs `work` at a low priority, with all tasks and blocking calls that it starts. Dropping the future cancels it.
pub async fn run<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    let Some(runtimes) = RUNTIMES.get() else { return work.await };
    let task = AbortOnDropHandle::new(runtimes.background.spawn(work.in_current_span()));
    task.await.map_err(|error| Error::bug(format!("background work ended early: {error}")))?
}

/// Whether the caller runs within [`run`].
pub fn is_current() -> bool {
    IS_BACKGROUND.get()
}

/// The runtime for a task on which other callers depend too, such as the probe of a link. `None` outside a runtime.
pub fn shared_runtime() -> Option<Handle> {
    normal_from_background().cloned().or_else(|| Handle::try_current().ok())
}

/// Calls `start` on a thread of normal priority and waits for it, so that the threads which it creates have that priority.
pub fn at_normal_priority<T: Send + 'static>(start: fn() -> Result<T>) -> Result<T> {
    let Some(normal) = normal_from_background() else { return start() };
    let (sender, result) = std::sync::mpsc::sync_channel(1);
    normal.spawn(async move { sender.send(start()).is_ok() });
    result.recv().map_err(|_| Error::cancelled("the process is stopping"))?
}

fn normal_from_background() -> Option<&'static Handle> {
    RUNTIMES.get().filter(|_| is_current()).map(|runtimes| &runtimes.normal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nice() -> i32 {
        getpriority_process(Some(rustix::thread::gettid())).unwrap()
    }

    #[tokio::test]
    async fn only_background_work_has_a_low_priority_and_it_ends_with_its_caller() {
        let normal = nice();
        start(Handle::current()).unwrap();
        let seen = run(async {
            Ok([
                nice(),
                tokio::task::spawn_blocking(nice).await.unwrap(),
                shared_runtime().unwrap().spawn(async { nice() }).await.unwrap(),
                at_normal_priority(|| Ok(std::thread::spawn(nice).join().unwrap()))?,
            ])
        });
        let low = (normal + 15).min(19);
        assert_eq!(seen.await.unwrap(), [low, low, normal, normal]);

        let (held, released) = tokio::sync::oneshot::channel::<()>();
        let endless = run(async move {
            let _held = held;
            std::future::pending::<Result<()>>().await
        });
        assert!(futures::FutureExt::now_or_never(endless).is_none());
        assert!(released.await.is_err());
    }
}

//! Processes: starting, running, freezing and killing them.
//!
//! Tokio does not tell when its next timer is due. So a process also runs once in every *quantum*, and a timer fires up
//! to that much late, as on a busy machine.

use super::clock::monotonic_ms;
use super::events::{self, Pid};
use super::threads::Threads;
use crate::{lock, random};
use coffer_stdx::simulation::Leaked;
use futures::task::AtomicWaker;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;
use tokio::runtime::Runtime;

/// The chance that blocking work takes time, which varies its order with other events.
const SLOW_DISK_PERCENT: u64 = 10;

struct Process {
    runtime: Runtime,
    threads: Arc<Threads>,
    idle: Arc<Idle>,
    /// The machine's monotonic clock when the runtime's was last advanced.
    clock_ms: u64,
}

/// Signals that a runtime has no task left to poll.
#[derive(Default)]
struct Idle {
    reached: AtomicBool,
    waker: AtomicWaker,
}

static STARTED: AtomicU32 = AtomicU32::new(0);
/// All living processes but the one that is running.
static PROCESSES: Mutex<BTreeMap<Pid, Process>> = Mutex::new(BTreeMap::new());
static FROZEN: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
static STATICS: Mutex<BTreeMap<(Pid, usize), Leaked>> = Mutex::new(BTreeMap::new());

pub(crate) fn start(machine: Ipv4Addr, quantum_ms: u64, main: impl Future<Output = ()> + Send + 'static) -> Pid {
    let pid = Pid { machine, number: STARTED.fetch_add(1, Ordering::Relaxed) + 1 };
    let (mut builder, idle) = (tokio::runtime::Builder::new_current_thread(), Arc::new(Idle::default()));
    let (threads, parking) = (Threads::control(&mut builder), Arc::clone(&idle));
    // Waking the outer future also keeps Tokio from advancing the clock by itself.
    builder.enable_time().start_paused(true).on_thread_park(move || {
        parking.reached.store(true, Ordering::Relaxed);
        parking.waker.wake();
    });
    let runtime = builder.build().expect("a runtime without I/O needs no resources");
    runtime.spawn(main);
    lock(&PROCESSES).insert(pid, Process { runtime, threads, idle, clock_ms: monotonic_ms(machine) });
    tick(pid, quantum_ms);
    pid
}

fn tick(pid: Pid, quantum_ms: u64) {
    if lock(&PROCESSES).contains_key(&pid) {
        events::make_ready(pid);
        events::after(quantum_ms, move || tick(pid, quantum_ms));
    }
}

/// Brings the process's clock up to date, and runs it until it has nothing to do.
pub(super) fn run(pid: Pid) {
    if lock(&FROZEN).contains(&pid) {
        return;
    }
    let Some(mut process) = lock(&PROCESSES).remove(&pid) else { return };
    events::as_process(pid, || {
        let clock_ms = monotonic_ms(pid.machine);
        process.poll_tasks(clock_ms - process.clock_ms);
        process.clock_ms = clock_ms;
        while process.threads.have_work() {
            if random::SYSTEM.percent(SLOW_DISK_PERCENT) {
                return events::after(random::SYSTEM.between(1, 4), move || events::make_ready(pid));
            }
            process.threads.run();
            process.poll_tasks(0);
        }
    });
    lock(&PROCESSES).insert(pid, process);
}

impl Process {
    fn poll_tasks(&self, passed_ms: u64) {
        self.runtime.block_on(async {
            if passed_ms > 0 {
                tokio::time::advance(Duration::from_millis(passed_ms)).await;
            }
            std::future::poll_fn(|context| {
                self.idle.waker.register(context.waker());
                if self.idle.reached.swap(false, Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        });
    }
}

/// SIGSTOP or SIGCONT.
pub(crate) fn set_frozen(pid: Pid, frozen: bool) {
    lock(&FROZEN).retain(|other| *other != pid);
    lock(&FROZEN).extend(frozen.then_some(pid));
}

/// Ends a process between two steps. Unlike kill -9, this runs destructors, so `hide_files` is called before them.
pub(crate) fn kill(pid: Pid, hide_files: impl FnOnce()) {
    let process = lock(&PROCESSES).remove(&pid).expect("a living process");
    events::as_process(pid, || {
        process.threads.run();
        hide_files();
        process.runtime.shutdown_background();
        process.threads.kill();
    });
    set_frozen(pid, false);
}

pub(super) fn static_value(key: usize, make: &dyn Fn() -> Leaked) -> Leaked {
    *lock(&STATICS).entry((events::running(), key)).or_insert_with(make)
}

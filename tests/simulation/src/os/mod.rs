//! The simulated operating system: machines with their own clocks, processes, a network and a storage service.
//!
//! Each process has a Tokio runtime with a paused clock. One thread runs at a time, and [`run`] chooses which, so a
//! seed determines everything. The test itself is a future outside all processes.

pub(crate) mod bucket;
pub(crate) mod clock;
pub(crate) mod events;
pub(crate) mod link;
pub(crate) mod names;
pub(crate) mod network;
pub(crate) mod process;
pub(crate) mod storage;
mod threads;

use coffer_stdx::simulation::{self, Connecting, Incoming, Leaked, Resolving, Simulator};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The size and free space that every disk reports, whatever the real one has.
const DISK_BYTES: (u64, u64) = (1 << 40, 1 << 39);

struct Os;

impl Simulator for Os {
    fn now_ms(&self) -> u64 {
        clock::wall_ms(events::running().machine)
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Incoming> {
        network::listen(address)
    }

    fn connect(&self, address: SocketAddr) -> Connecting {
        Box::pin(network::connect(events::running(), address))
    }

    fn look_up(&self, host: &str) -> Resolving {
        Box::pin(names::look_up(host.to_owned()))
    }

    fn space(&self, _: &Path) -> (u64, u64) {
        DISK_BYTES
    }

    fn wait(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
        threads::wait(poll);
    }

    fn per_process(&self, key: usize, make: &dyn Fn() -> Leaked) -> Leaked {
        process::static_value(key, make)
    }

    fn is_planted(&self, fault: &str) -> bool {
        crate::planted::is_planted(fault)
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `test` and the processes that it starts, until `test` ends. A program can do this once.
pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
    assert!(simulation::install(&Os) && coffer_store::simulated::install(storage::open), "a second simulation");
    let (mut test, woken) = (pin!(test), Arc::new(Woken(AtomicBool::new(true))));
    let waker = Waker::from(Arc::clone(&woken));
    loop {
        if woken.0.swap(false, Ordering::Relaxed) {
            if let Poll::Ready(output) = test.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
        } else if let Some(ready) = events::next_ready() {
            process::run(ready);
        } else {
            events::advance();
        }
    }
}

//! Options for mimalloc, this process's allocator. It reads them from the environment before `main`, so the process
//! re-executes itself with them set.

use coffer_stdx::blocking;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// How often freed memory is returned to the kernel.
const PURGE_INTERVAL: Duration = Duration::from_millis(250);

const OPTIONS: [(&str, &str); 3] = [
    // Keep freed memory for 100 ms; mimalloc multiplies this by 4. Without a delay, every block of over 80 KiB, such as a
    // network buffer, is returned at once, and each page of the next one faults.
    ("MIMALLOC_PURGE_DELAY", "25"),
    // Larger blocks are seldom reused soon, and would raise the peak of a load.
    ("MIMALLOC_ARENA_PURGE_IMMEDIATE_SIZE", "1MiB"),
    // A transparent huge page stays resident while any part of it is in use, which grows the process with each restore.
    ("MIMALLOC_ALLOW_THP", "0"),
];

/// Re-executes the process with the allocator options that the operator has not set. Call it first in `main`.
pub fn tune() {
    let missing: Vec<_> = OPTIONS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()).collect();
    if missing.is_empty() {
        allow_requested_huge_pages();
        return purge_regularly();
    }
    if let Ok(program) = std::env::current_exe() {
        // `exec` returns only on failure, and then the defaults apply.
        let _ = Command::new(program).args(std::env::args_os().skip(1)).envs(missing).exec();
    }
}

/// By itself, mimalloc looks for memory whose delay has passed only after thousands of allocations, so an idle process
/// would keep its peak.
fn purge_regularly() {
    let purge = || {
        loop {
            blocking::sleep(PURGE_INTERVAL);
            mimalloc::collect(false);
        }
    };
    // A process that cannot start this thread fails to start its runtime too, and reports that.
    let _ = blocking::spawn_thread(std::thread::Builder::new().name("purge".to_owned()), purge);
}

/// mimalloc has disabled huge pages for the whole process, but the blocks of direct I/O need them. They are enabled again
/// if the kernel uses them only on request, so that the heap gets none.
fn allow_requested_huge_pages() {
    let mode = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if mode.is_ok_and(|mode| mode.contains("[madvise]")) {
        // If this is refused, the blocks have small pages.
        let _ = rustix::thread::disable_transparent_huge_pages(false);
    }
}

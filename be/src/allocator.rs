//! Options for mimalloc, this process's allocator. It reads them from the environment before `main`, so the process
//! re-executes itself with them set.

use std::os::unix::process::CommandExt;
use std::process::Command;

const OPTIONS: [(&str, &str); 2] = [
    // Return freed memory immediately. With a delay, it is held until its thread allocates again: a 327 MB load then
    // takes 190 MiB instead of 70.
    ("MIMALLOC_PURGE_DELAY", "0"),
    // A transparent huge page stays resident while any part of it is in use, which grows the process with each restore.
    ("MIMALLOC_ALLOW_THP", "0"),
];

/// Re-executes the process with the allocator options that the operator has not set. Call it first in `main`.
pub fn tune() {
    let missing: Vec<_> = OPTIONS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()).collect();
    if missing.is_empty() {
        return allow_requested_huge_pages();
    }
    if let Ok(program) = std::env::current_exe() {
        // `exec` returns only on failure, and then the defaults apply.
        let _ = Command::new(program).args(std::env::args_os().skip(1)).envs(missing).exec();
    }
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

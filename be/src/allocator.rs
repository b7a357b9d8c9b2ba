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
        return;
    }
    if let Ok(program) = std::env::current_exe() {
        // `exec` returns only on failure, and then the defaults apply.
        let _ = Command::new(program).args(std::env::args_os().skip(1)).envs(missing).exec();
    }
}

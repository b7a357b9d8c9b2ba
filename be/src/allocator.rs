//! Options of mimalloc, the allocator of this process. It reads them from the environment before `main`, so the process
//! executes itself again with them set.

use std::os::unix::process::CommandExt;
use std::process::Command;

const OPTIONS: [(&str, &str); 2] = [
    // Return free memory at once. With a delay it stays until its thread has more work: 190 MiB of a 327 MB load, against 70.
    ("MIMALLOC_PURGE_DELAY", "0"),
    // A transparent huge page stays resident while any part of it is in use, which grows the process with each restore.
    ("MIMALLOC_ALLOW_THP", "0"),
];

/// Replaces the process with the same program and these options, except those that the operator has set. Call it first.
pub fn tune() {
    let missing: Vec<_> = OPTIONS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()).collect();
    if missing.is_empty() {
        return;
    }
    if let Ok(program) = std::env::current_exe() {
        // It returns only on failure, and then the defaults apply.
        let _ = Command::new(program).args(std::env::args_os().skip(1)).envs(missing).exec();
    }
}

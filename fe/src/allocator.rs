//! Options for glibc's allocator. It reads them from the environment before `main`, so the process re-executes itself with
//! them set. Query workers keep the defaults.

use coffer_fe_query::TUNED_VARIABLE;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Each arena keeps the memory of its largest listing of a repository, and tasks move between threads. By default, each
/// thread has its own.
const CORES_PER_ARENA: usize = 4;
const MIN_ARENAS: usize = 2;
/// Larger blocks go back to the kernel when they are freed. By default, this threshold rises to 32 MiB.
const MMAP_THRESHOLD_BYTES: usize = 512 << 10;
const TRIM_THRESHOLD_BYTES: usize = 4 << 20;

/// Re-executes the process, unless the operator has set options of the allocator.
pub(crate) fn tune() {
    let is_option = |name: &str| name.starts_with("MALLOC_") || ["GLIBC_TUNABLES", TUNED_VARIABLE].contains(&name);
    if std::env::vars_os().any(|(name, _)| is_option(&name.to_string_lossy())) {
        return;
    }
    let arenas = MIN_ARENAS.max(std::thread::available_parallelism().map_or(0, usize::from) / CORES_PER_ARENA);
    let options = format!(
        "glibc.malloc.arena_max={arenas}:glibc.malloc.mmap_threshold={MMAP_THRESHOLD_BYTES}:\
         glibc.malloc.trim_threshold={TRIM_THRESHOLD_BYTES}"
    );
    let mut arguments = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next()) {
        // `exec` returns only on failure, and then the defaults apply.
        let _ = Command::new(program)
            .arg0(name)
            .args(arguments)
            .env("GLIBC_TUNABLES", options)
            .env(TUNED_VARIABLE, "1")
            .exec();
    }
}

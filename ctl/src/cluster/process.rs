//! Tracks started processes through `/proc`: liveness and peak memory.
//!
//! Process ids are reused, so a process is identified by its id together with its start time.

use coffer_stdx::Result;
use coffer_stdx::error::Context;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(20);

/// Identifies a started process by its id and its start time in clock ticks since boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub pid: u32,
    /// Field 22 of `/proc/<pid>/stat`.
    pub(crate) start_ticks: u64,
}

impl Identity {
    pub fn of(pid: u32) -> Identity {
        Identity { pid, start_ticks: stat_of(pid).map_or(0, |stat| stat.start_ticks) }
    }

    /// Whether the process is still running. A zombie counts as exited.
    pub fn is_running(self) -> bool {
        stat_of(self.pid).is_some_and(|stat| stat.start_ticks == self.start_ticks && !stat.ended)
    }

    pub fn signal(self, signal: Signal) -> Result<()> {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        match pid {
            Some(pid) if self.is_running() => match rustix::process::kill_process(pid, signal) {
                Err(rustix::io::Errno::SRCH) | Ok(()) => Ok(()),
                Err(error) => Err(std::io::Error::from(error)).context(|| format!("signal process {}", self.pid)),
            },
            _ => Ok(()),
        }
    }

    /// A field of `/proc/<pid>/status` in bytes, such as `VmRSS` (current memory) or `VmHWM` (peak).
    pub fn memory(self, field: &str) -> u64 {
        let text = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        let kib = line.and_then(|line| line.split_ascii_whitespace().next()?.parse::<u64>().ok());
        kib.unwrap_or(0) * 1024
    }

    pub fn reset_peak_memory(self) -> Result<()> {
        let path = format!("/proc/{}/clear_refs", self.pid);
        std::fs::write(&path, "5").context(|| format!("write {path}"))
    }

    /// Wait up to `limit` for the process to exit; returns whether it did.
    pub(crate) async fn ended_within(self, limit: Duration) -> bool {
        let began = Instant::now();
        while self.is_running() {
            if began.elapsed() >= limit {
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        true
    }
}

struct Stat {
    ended: bool,
    start_ticks: u64,
}

fn stat_of(pid: u32) -> Option<Stat> {
    let mut stat = parse_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
    // A zombie's main thread has exited, but other threads may still hold its ports, so wait for those threads too.
    let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    stat.ended = stat.ended && threads() <= 1;
    Some(stat)
}

/// Parse `/proc/<pid>/stat`. The process name may contain parentheses, so the fields start after the last `)`.
fn parse_stat(line: &str) -> Option<Stat> {
    let mut fields = line.rsplit_once(')')?.1.split_ascii_whitespace();
    let ended = matches!(fields.next()?, "Z" | "X" | "x");
    let start_ticks = fields.nth(18)?.parse().ok()?;
    Some(Stat { ended, start_ticks })
}

/// Find a program in cofferctl's directory, or else on PATH.
pub fn find_program(name: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context(|| "find the path of cofferctl itself")?;
    let beside = own.parent().unwrap_or(Path::new(".")).join(name);
    if beside.is_file() {
        return Ok(beside);
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file()).ok_or_else(|| {
        coffer_stdx::Error::not_found(format!(
            "program {name} is neither in cofferctl's directory ({}) nor on PATH: install it there, or build it with \
             `cargo programs --release`",
            beside.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_line_with_parentheses_in_the_name_is_parsed() {
        let line = "12 (a) b (c)) S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 777 20";
        let stat = parse_stat(line).unwrap();
        assert!(!stat.ended);
        assert_eq!(stat.start_ticks, 777);
    }

    #[test]
    fn same_pid_with_another_start_time_is_not_running() {
        let me = Identity::of(std::process::id());
        assert!(me.is_running());
        assert!(!Identity { start_ticks: me.start_ticks + 1, ..me }.is_running());
    }
}

//! CPU time of a cluster's processes, of other tools and of the rest of the machine, read from `/proc`.

use coffer_ctl::cluster::state::State;
use std::collections::BTreeMap;

/// `USER_HZ`, the unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;
const GIB: f64 = (1_u64 << 30) as f64;
/// Indexes of `utime` and of `cutime` (exited children) in `/proc/<pid>/stat`, counted from after the process name.
const OWN: usize = 11;
const CHILDREN: usize = 13;

/// CPU ticks used so far.
#[derive(Debug)]
pub(crate) struct Cpu {
    /// Ticks by role (frontend, backend or broker), summed over the processes of that role.
    roles: BTreeMap<&'static str, u64>,
    tools: u64,
    machine: u64,
}

impl Cpu {
    pub(crate) fn now(state: &State) -> Cpu {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let mut roles = BTreeMap::new();
        for node in &state.processes {
            let ticks = node.process.map_or(0, |process| ticks(&read(&format!("/proc/{}/stat", process.pid)), OWN));
            *roles.entry(node.role.name()).or_default() += ticks;
        }
        Cpu { roles, tools: ticks(&read("/proc/self/stat"), CHILDREN), machine: busy(&read("/proc/stat")) }
    }

    /// Formats the CPU seconds per GiB since `before`. The "rest" figure includes any storage server on this machine.
    pub(crate) fn per_gib_since(&self, before: &Cpu, bytes: u64) -> String {
        let since = |(role, now): (&&'static str, &u64)| (*role, now.saturating_sub(before.roles[role]));
        let mut used: Vec<(&str, u64)> = self.roles.iter().map(since).collect();
        used.push(("tool", self.tools.saturating_sub(before.tools)));
        let named: u64 = used.iter().map(|(_, ticks)| ticks).sum();
        used.push(("rest", self.machine.saturating_sub(before.machine + named)));
        let gib = bytes.max(1) as f64 / GIB;
        let shown = used.iter().map(|(name, ticks)| format!("{name} {:.2}", *ticks as f64 / TICKS_PER_SECOND / gib));
        format!("CPU s/GiB: {}", shown.collect::<Vec<_>>().join(", "))
    }
}

/// The sum of user and system time, whose fields start at index `first`.
fn ticks(stat: &str, first: usize) -> u64 {
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields).split_ascii_whitespace();
    fields.skip(first).take(2).filter_map(|field| field.parse::<u64>().ok()).sum()
}

/// User, nice, system, interrupt and soft interrupt time of all CPUs.
fn busy(stat: &str) -> u64 {
    let fields: Vec<u64> = stat.split_ascii_whitespace().skip(1).map_while(|field| field.parse().ok()).collect();
    [0, 1, 2, 5, 6].into_iter().filter_map(|at| fields.get(at)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 9 9 0 0 30 4 500 60 20 0 1 0 99";
        assert_eq!((ticks(stat, OWN), ticks(stat, CHILDREN), ticks("", OWN)), (34, 560, 0));
        assert_eq!(busy("cpu  1 2 4 900 800 8 16 700 0 0\ncpu0 1 1 1"), 31);
    }

    #[test]
    fn time_that_no_named_process_used_is_the_rest() {
        let sample = |backend, tools, machine| Cpu { roles: [("backend", backend)].into(), tools, machine };
        let shown = sample(300, 50, 1_000).per_gib_since(&sample(100, 0, 500), 2 << 30);
        assert_eq!(shown, "CPU s/GiB: backend 1.00, tool 0.25, rest 1.25");
    }
}

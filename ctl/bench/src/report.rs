//! Prints measurements, and whether they meet their performance targets.

use crate::common::{MEMORY_LIMIT, Target, mebibytes, median};
use coffer_ctl::cluster::state::{Node, State};
use coffer_ctl::screen;
use std::collections::BTreeMap;
use std::time::Duration;

/// Print a measurement that has no target.
pub(crate) fn figure(what: &str, value: &str) {
    screen::line(&format!("{what:<57}  {value}"));
}

pub(crate) fn size(what: &str, bytes: u64) {
    figure(what, &format!("{:.2} MiB", bytes as f64 / f64::from(1 << 20)));
}

pub(crate) fn relative_size(what: &str, bytes: u64, full: u64) {
    figure(what, &format!("{} ({:.3} x)", mebibytes(bytes), ratio(bytes, full)));
}

pub(crate) fn times(what: &str, times: &[Duration]) {
    let all: Vec<String> = times.iter().map(|time| format!("{:.3}", time.as_secs_f64())).collect();
    let rounds = if all.len() > 1 { format!(" (median of {})", all.join(" ")) } else { String::new() };
    figure(what, &format!("{:.3} s{rounds}", median(times).as_secs_f64()));
}

pub(crate) fn target(what: &str, value: f64, wanted: Target) {
    figure(what, &judged(value, wanted));
}

fn judged(value: f64, wanted: Target) -> String {
    let digits: usize = if value.fract() == 0.0 { 0 } else { 3 };
    format!("{value:.digits$}, target {}: {}", wanted.shown(), verdict(value.is_finite() && wanted.holds(value)))
}

fn verdict(met: bool) -> &'static str {
    if met { "met" } else { "MISSED" }
}

pub(crate) fn ratio(one: u64, other: u64) -> f64 {
    one as f64 / other as f64
}

pub(crate) fn time_ratio(one: &[Duration], other: &[Duration]) -> f64 {
    median(one).as_secs_f64() / median(other).as_secs_f64()
}

/// Prints a process's memory now, and its peak since it started.
pub(crate) fn memory(node: &Node, when: &str) {
    let size = |field| mebibytes(node.process.map_or(0, |process| process.memory(field)));
    screen::line(&format!("memory of {}, {when}: {} now, {} at most", node.name, size("VmRSS"), size("VmHWM")));
}

/// The highest resident memory of each process during the measured statements.
#[derive(Debug, Default)]
pub(crate) struct Peaks {
    by_process: BTreeMap<String, Peak>,
}

#[derive(Debug, Default)]
struct Peak {
    bytes: u64,
    during: String,
}

impl Peaks {
    /// Records each process's peak memory since the last `reset_peak_memory`.
    pub(crate) fn record(&mut self, state: &State, during: &str) {
        for node in &state.processes {
            let bytes = node.process.map_or(0, |process| process.memory("VmHWM"));
            let peak = self.by_process.entry(node.name.clone()).or_default();
            if bytes > peak.bytes {
                *peak = Peak { bytes, during: during.to_owned() };
            }
        }
    }

    pub(crate) fn print(&self) {
        for (process, peak) in &self.by_process {
            let met = verdict((1..MEMORY_LIMIT).contains(&peak.bytes));
            let value = format!("{}, target under {}: {met}", mebibytes(peak.bytes), mebibytes(MEMORY_LIMIT));
            figure(&format!("peak memory of {process} ({})", peak.during), &value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_met_only_by_a_measured_figure_within_its_bound() {
        assert_eq!(judged(ratio(11, 10), Target::AtMost(1.15)), "1.100, target at most 1.15: met");
        assert_eq!(judged(1.0, Target::AtMost(0.0)), "1, target at most 0: MISSED");
        assert!(judged(ratio(0, 0), Target::AtMost(1.0)).ends_with("MISSED"));
        assert!(judged(ratio(1, 0), Target::AtLeast(2.0)).ends_with("MISSED"));
    }
}

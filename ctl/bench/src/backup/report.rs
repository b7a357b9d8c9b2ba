//! The benchmark report: tables of times, target ratios, peak memory, CPU time and settings.

use crate::common::{self, Target, median, seconds};
use crate::cpu::{Cpu, per_gib};
use crate::timing::{Timing, cpu_times};
use coffer_ctl::screen;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Report {
    /// The time limit (`--peer-limit`) after which a competing tool is stopped.
    stopped_at: Duration,
    times: Vec<Vec<String>>,
    ratios: Vec<Vec<String>>,
    memory: Vec<Vec<String>>,
    cpu: Vec<Vec<String>>,
    pub(super) settings: Vec<Vec<String>>,
}

impl Report {
    pub(super) fn new(stopped_at: Duration) -> Report {
        Report { stopped_at, ..Report::default() }
    }

    /// Records an operation's time in each round, with its bytes and files.
    pub(super) fn time(&mut self, what: &str, times: &[Duration], (bytes, files): (u64, u64)) {
        let rate = bytes as f64 / 1e6 / median(times).as_secs_f64().max(1e-9);
        let rate = format!("{}{rate:.1} MB/s", if self.is_stopped(times) { "< " } else { "" });
        let size = format!("{files} files, {:.1} MB", bytes as f64 / 1e6);
        self.times.push(vec![what.to_owned(), size, seconds(times), rate]);
    }

    fn is_stopped(&self, times: &[Duration]) -> bool {
        !self.stopped_at.is_zero() && median(times) >= self.stopped_at
    }

    pub(super) fn ratio(&mut self, what: &str, one: &[Duration], other: &[Duration], wanted: Target) {
        let (ratio, shown) = self.divide(one, other);
        self.ratios.push(vec![what.to_owned(), shown, wanted.shown(), verdict(wanted, ratio)]);
    }

    pub(super) fn ratio_without_target(&mut self, what: &str, one: &[Duration], other: &[Duration]) {
        self.ratios.push(vec![what.to_owned(), self.divide(one, other).1, String::new(), String::new()]);
    }

    /// The ratio of the medians, as a number and as text.
    fn divide(&self, one: &[Duration], other: &[Duration]) -> (f64, String) {
        let ratio = median(one).as_secs_f64() / median(other).as_secs_f64().max(1e-9);
        (ratio, format!("{}{ratio:.2}", if self.is_stopped(one) { "> " } else { "" }))
    }

    pub(super) fn memory(&mut self, process: &str, during: &str, peak: u64) {
        self.memory.push(common::memory_row(process, during, peak));
    }

    /// Records the median CPU seconds per GiB of the contender's `own` processes and of the whole machine.
    pub(super) fn cpu(&mut self, what: &str, rounds: &[Timing], own: fn(&Cpu) -> Duration, bytes: u64) {
        let median_of = |part: fn(&Cpu) -> Duration| per_gib(median(&cpu_times(rounds, part)), bytes);
        let (used, machine) = (median_of(own), median_of(Cpu::machine));
        // A tool that was stopped did not move all the bytes.
        let bound = if rounds.iter().any(|round| self.is_stopped(&[round.unsynced])) { "> " } else { "" };
        self.cpu.push(vec![what.to_owned(), format!("{bound}{used:.2}"), format!("{bound}{machine:.2}")]);
    }

    pub(super) fn print(&self) {
        screen::line(&format!("\n{}", screen::table(&["what", "size", "seconds", "median rate"], &self.times)));
        screen::line(&format!("\n{}", screen::table(&["ratio of times", "is", "wanted", ""], &self.ratios)));
        screen::line(&format!("\n{}", screen::table(&["process", "during", "peak", "wanted", ""], &self.memory)));
        if !self.cpu.is_empty() {
            let header = ["CPU seconds per GiB", "is", "whole machine"];
            screen::line(&format!("\n{}", screen::table(&header, &self.cpu)));
        }
        if !self.settings.is_empty() {
            common::print_settings(&self.settings);
        }
    }
}

fn verdict(wanted: Target, value: f64) -> String {
    let verdict = if wanted.holds(value) { "ok" } else { "MISSED" };
    verdict.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_targets_are_flagged() {
        let mut report = Report::default();
        let [two, three] = [2, 3].map(|seconds| vec![Duration::from_secs(seconds)]);
        report.ratio("a", &three, &two, Target::AtMost(1.5));
        report.ratio("b", &three, &two, Target::AtLeast(1.6));
        report.memory("fe-1", "x", 256 << 20);
        report.memory("fe-1", "x", 255 << 20);
        let last = |rows: &[Vec<String>]| rows.iter().filter_map(|row| row.last().cloned()).collect::<Vec<_>>();
        assert_eq!(
            (last(&report.ratios), last(&report.memory)),
            (vec!["ok".to_owned(), "MISSED".to_owned()], vec!["MISSED".to_owned(), "ok".to_owned()])
        );
        assert_eq!(report.ratios[1][1..3], ["1.50", "at least 1.6"]);
        report.stopped_at = three[0];
        report.time("c", &three, (3_000_000, 1));
        report.ratio("c", &three, &two, Target::AtLeast(1.5));
        assert_eq!((report.times[0][3].as_str(), report.ratios[2][1].as_str()), ("< 1.0 MB/s", "> 1.50"));
        report.ratio_without_target("d", &two, &three);
        assert_eq!(report.ratios[3], ["d", "0.67", "", ""]);
    }
}

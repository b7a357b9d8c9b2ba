//! The benchmark report: tables of times, target ratios and peak memory.

use crate::common::{Target, mebibytes, median, memory_limit, seconds};
use coffer_ctl::screen;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Report {
    /// The time limit (`--peer-limit`) after which a competing tool is stopped.
    stopped_at: Duration,
    times: Vec<Vec<String>>,
    ratios: Vec<Vec<String>>,
    memory: Vec<Vec<String>>,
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
        let verdict = if wanted.holds(ratio) { "ok" } else { "MISSED" };
        self.ratios.push(vec![what.to_owned(), shown, wanted.shown(), verdict.to_owned()]);
    }

    pub(super) fn ratio_without_target(&mut self, what: &str, one: &[Duration], other: &[Duration]) {
        self.ratios.push(vec![what.to_owned(), self.divide(one, other).1, String::new(), String::new()]);
    }

    /// The ratio of the medians, as a number and as text.
    fn divide(&self, one: &[Duration], other: &[Duration]) -> (f64, String) {
        let ratio = median(one).as_secs_f64() / median(other).as_secs_f64().max(1e-9);
        (ratio, format!("{}{ratio:.2}", if self.is_stopped(one) { "> " } else { "" }))
    }

    /// Records a process's peak memory during a job with `blobs` blobs.
    pub(super) fn memory(&mut self, process: &str, during: &str, peak: u64, blobs: u64) {
        let limit = memory_limit(blobs);
        let verdict = if peak <= limit { "ok" } else { "MISSED" };
        let cells = [process, during, &mebibytes(peak), &format!("at most {}", mebibytes(limit)), verdict];
        self.memory.push(cells.map(str::to_owned).to_vec());
    }

    pub(super) fn print(&self) {
        screen::line(&format!("\n{}", screen::table(&["what", "size", "seconds", "median rate"], &self.times)));
        screen::line(&format!("\n{}", screen::table(&["ratio of times", "is", "wanted", ""], &self.ratios)));
        screen::line(&format!("\n{}", screen::table(&["process", "during", "peak", "wanted", ""], &self.memory)));
    }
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
        report.memory("fe-1", "x", 257 << 20, 0);
        report.memory("fe-1", "x", 257 << 20, 1 << 14);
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

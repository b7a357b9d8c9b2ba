//! Formats a migration's plan and its final report.

use super::compare::{COLUMNS, Compared, Outcome};
use super::left_behind;
use super::plan::{Request, size};
use super::progress::{JobStats, State};
use super::protection::Protection;
use crate::cli::Output;
use crate::screen;
use coffer_stdx::{Error, Result, fsx};
use serde::Serialize;
use std::path::Path;

/// Exit code of a migration that finished although its source has changed meanwhile.
pub(super) const EXIT_SOURCE_CHANGED: u8 = 3;

/// Advice to print when the source changed after the snapshot.
const CATCH_UP_ADVICE: &str = "\
Do the same at the target. Or move those tables anew: stop their loads, drop or rename them at the target, and migrate
with --tables, a new --dir and, if you gave one, a new --label. The same command again only compares.
To move a database that is taking writes, use --cutover.";

/// Best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    /// All partitions were compared and are equal.
    Equal,
    /// The compared partitions are equal, but the source has changed since the snapshot.
    EqualButSourceWentOn,
    /// No row could be compared with the source.
    NotCompared,
    /// The target was modified after the restore.
    TargetChanged,
    /// A partition differs or is missing.
    Different,
}

impl Verdict {
    fn of(partitions: &[Compared]) -> Verdict {
        let any = |is: fn(&Compared) -> bool| partitions.iter().any(is);
        if any(|one| one.outcome.is_wrong()) {
            Verdict::Different
        } else if any(|one| matches!(one.outcome, Outcome::TargetChanged { .. })) {
            Verdict::TargetChanged
        } else if !partitions.is_empty() && !any(|one| one.outcome.source_changed()) {
            Verdict::Equal
        } else if any(|one| one.outcome == Outcome::Equal && one.rows > Some(0)) {
            Verdict::EqualButSourceWentOn
        } else {
            Verdict::NotCompared
        }
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Verdict::Equal => "ALL EQUAL",
            Verdict::EqualButSourceWentOn => "EQUAL AS FAR AS COMPARED",
            Verdict::NotCompared => "RESTORED, NOT COMPARED",
            Verdict::TargetChanged => "THE TARGET WAS CHANGED",
            Verdict::Different => "NOT EQUAL",
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report<'a> {
    pub(super) result: Verdict,
    pub(super) request: &'a Request,
    pub(super) label: &'a str,
    pub(super) timestamp: &'a str,
    pub(super) backup: &'a JobStats,
    pub(super) restore: &'a JobStats,
    pub(super) partitions: &'a [Compared],
    /// Partitions that changed at the source after the snapshot and must be reloaded or checked.
    pub(super) later: Vec<&'a Compared>,
    /// Total rows counted at the target.
    pub(super) rows: u64,
    /// Descriptions of the source's objects that the migration does not copy.
    pub(super) left_behind: Vec<String>,
    /// `None` in a report on several databases, which says this once for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) protection: Option<Protection>,
}

impl<'a> Report<'a> {
    /// Build the report from the state and the comparison. `none` stands in for missing job statistics.
    pub(super) fn new(state: &'a State, none: &'a JobStats, partitions: &'a [Compared]) -> Report<'a> {
        let later: Vec<&Compared> = partitions.iter().filter(|one| one.outcome.source_changed()).collect();
        Report {
            result: if state.tables.is_empty() && partitions.is_empty() {
                Verdict::Equal
            } else {
                Verdict::of(partitions)
            },
            request: &state.request,
            label: &state.label,
            timestamp: state.timestamp.as_deref().unwrap_or_default(),
            backup: state.backup.as_ref().unwrap_or(none),
            restore: state.restore.as_ref().unwrap_or(none),
            partitions,
            later,
            rows: partitions.iter().filter_map(|one| one.rows).sum(),
            left_behind: Vec::new(),
            protection: None,
        }
    }

    pub(super) fn text(&self) -> String {
        let mut lines = vec![
            format!("Migration of {} from {} to {}", self.request.database, self.request.from, self.request.to),
            format!("snapshot {} of {} in repository {}", self.label, self.timestamp, self.request.repository),
            transfer_summary("backup", self.backup),
            transfer_summary("restore", self.restore),
            String::new(),
        ];
        let version = |version: Option<u64>| version.map_or_else(|| "-".to_owned(), |version| version.to_string());
        let rows = self.partitions.iter().map(|one| {
            vec![
                one.table.clone(),
                one.partition.clone(),
                version(one.snapshot_version),
                version(one.source_version),
                version(one.snapshot_rows),
                version(one.rows),
                one.outcome.describe(),
            ]
        });
        let header =
            ["table", "partition", "version of snapshot", "at source now", "rows in snapshot", "rows at target", ""];
        lines.push(screen::table(&header, &rows.collect::<Vec<_>>()));
        lines.push(String::new());
        if !self.later.is_empty() {
            lines.push("At the source after the snapshot, and not moved:".to_owned());
            lines.extend(self.later.iter().map(|one| {
                let (from, to) = (version(one.snapshot_version), version(one.source_version));
                // Omit the versions of a replaced partition: TRUNCATE restarts them, so they are not comparable.
                let versions = if from == to || one.outcome == Outcome::ReplacedAfter {
                    String::new()
                } else {
                    format!(", version {from} -> {to}")
                };
                format!("  {}.{}: {}{versions}", one.table, one.partition, one.outcome.describe())
            }));
            lines.extend([CATCH_UP_ADVICE.to_owned(), String::new()]);
        }
        for (what, moved) in [("BACKUP", self.backup), ("RESTORE", self.restore)] {
            if !moved.warnings.is_empty() {
                lines.extend([format!("{what} warned: {}", moved.warnings), String::new()]);
            }
        }
        lines.extend(left_behind::lines(&self.left_behind));
        lines.extend(self.protection.iter().flat_map(Protection::lines));
        lines.extend(self.only_counted());
        let equal = self.partitions.iter().filter(|one| one.outcome == Outcome::Equal).count();
        let all = self.partitions.iter().filter(|one| one.partition != COLUMNS).count();
        let columns = if all == self.partitions.len() { "every column" } else { "the columns that both sides share" };
        lines.push(format!(
            "{}: {equal} of {all} partitions and views compared equal in rows and in the checksum of {columns}; {} rows at the target",
            self.result.word(),
            self.rows
        ));
        lines.join("\n")
    }

    /// Summarize the partitions whose rows were counted but not checksummed, because they changed at the source.
    fn only_counted(&self) -> Option<String> {
        let counted = || self.partitions.iter().filter(|one| one.is_only_counted());
        let (all, same) = (counted().count(), counted().filter(|one| one.rows == one.snapshot_rows).count());
        let fewer = counted().filter(|one| one.rows < one.snapshot_rows).count();
        let kinds = [
            (same, "with as many rows as the snapshot"),
            (fewer, "with fewer rows than the snapshot, which is right only after DELETE or where keys merge"),
            (all - same - fewer, "whose rows the snapshot does not list"),
        ];
        let said: Vec<String> =
            kinds.iter().filter(|(count, _)| *count > 0).map(|(count, kind)| format!("{count} {kind}")).collect();
        (all > 0).then(|| format!("Partitions that were only counted, as the source went on: {}", said.join("; ")))
    }
}

fn transfer_summary(what: &str, moved: &JobStats) -> String {
    if moved.seconds < 1.0 {
        return format!("{what}: {} in under a second", size(moved.bytes));
    }
    let rate = (moved.bytes as f64 / moved.seconds) as u64;
    format!("{what}: {} in {:.0} s, {}/s", size(moved.bytes), moved.seconds, size(rate))
}

/// Writes `report.json` and `report.txt`.
pub(super) fn save(dir: &Path, json: &str, text: &str) -> Result<()> {
    fsx::create_dir(dir)?;
    fsx::write_durably(&dir.join("report.json"), json.as_bytes())?;
    fsx::write_durably(&dir.join("report.txt"), format!("{text}\n").as_bytes())
}

/// Writes `status.json`. A failure is only a warning.
pub(super) fn save_status(dir: &Path, status: &serde_json::Value) {
    let saved =
        fsx::create_dir(dir).and_then(|()| fsx::write_durably(&dir.join("status.json"), status.to_string().as_bytes()));
    if let Err(error) = saved {
        screen::stderr_line(&format!("warning: {error}"));
    }
}

pub(super) fn now() -> jiff::Timestamp {
    jiff::Timestamp::from_millisecond(coffer_stdx::time::now_ms().cast_signed()).unwrap_or_default()
}

pub(super) fn print(output: Output, json: &str, text: &str) {
    screen::line(if output == Output::Json { json } else { text });
}

pub(super) fn json(report: &impl Serialize) -> Result<String> {
    serde_json::to_string_pretty(report).map_err(|error| Error::bug(format!("report: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::plan::Plan;
    use crate::migrate::plan::tests::request;

    fn compared(outcome: Outcome) -> Compared {
        let (table, partition) = ("t".to_owned(), "p".to_owned());
        Compared {
            table,
            partition,
            snapshot_version: Some(3),
            source_version: Some(5),
            snapshot_rows: Some(7),
            rows: Some(7),
            outcome,
        }
    }

    fn report_of(partitions: &[Compared]) -> (serde_json::Value, String, serde_json::Value) {
        let mut state =
            State::new(request(), "l".to_owned(), &Plan { tables: vec!["t".to_owned()], ..Plan::default() });
        state.timestamp = Some("2026-01-01-00-00-00".to_owned());
        state.backup = Some(JobStats { bytes: 10 << 20, rows: 7, seconds: 2.0, warnings: String::new() });
        state.restore = Some(JobStats { warnings: "no dynamic partitions".to_owned(), ..JobStats::default() });
        let none = JobStats::default();
        let report = Report::new(&state, &none, partitions);
        (serde_json::json!(report.result), report.text(), serde_json::to_value(&report).unwrap())
    }

    #[test]
    fn the_verdict_follows_from_the_partitions() {
        let (result, text, json) = report_of(&[compared(Outcome::Equal)]);
        assert_eq!(result, "equal");
        assert!(text.contains("RESTORE warned: no dynamic partitions") && !text.contains("BACKUP warned"), "{text}");
        assert_eq!(json["restore"]["warnings"], "no dynamic partitions");
        assert!(text.contains("ALL EQUAL: 1 of 1") && text.contains("10.00 MiB in 2 s, 5.00 MiB/s"), "{text}");
        assert_eq!((&json["partitions"][0]["outcome"], &json["rows"]), (&"equal".into(), &7.into()));

        let (result, text, json) = report_of(&[compared(Outcome::Equal), compared(Outcome::LoadedAfter)]);
        assert_eq!(result, "equal_but_source_went_on");
        assert!(text.contains("t.p: loaded after the snapshot, version 3 -> 5"), "{text}");
        assert_eq!(json["later"].as_array().unwrap().len(), 1);

        let different = Outcome::Different { what: vec!["rows".to_owned()] };
        let (result, text, _) = report_of(&[compared(different), compared(Outcome::LoadedAfter)]);
        assert_eq!(result, "different");
        assert!(text.contains("DIFFERENT: rows") && text.contains("NOT EQUAL"), "{text}");
    }

    #[test]
    fn nothing_is_called_equal_that_was_not_compared() {
        let (result, text, _) =
            report_of(&[compared(Outcome::Equal), compared(Outcome::TargetChanged { source: None })]);
        assert!(result == "target_changed" && !text.contains("EQUAL") && !text.contains(CATCH_UP_ADVICE), "{text}");

        let empty = Compared { rows: Some(0), ..compared(Outcome::Equal) };
        let fewer = Compared { rows: Some(6), ..compared(Outcome::LoadedAfter) };
        let (result, text, _) = report_of(&[empty, fewer, compared(Outcome::LoadedAfter)]);
        assert!(result == "not_compared" && !text.contains("EQUAL") && text.contains(CATCH_UP_ADVICE), "{text}");
        assert!(text.contains("1 with as many rows as the snapshot; 1 with fewer"), "{text}");
        assert_eq!(report_of(&[]).0, "not_compared");
    }
}

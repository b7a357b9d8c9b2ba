//! What an import prints: the plan, its progress, and each table's result.

use super::checksum::Checksum;
use super::plan::{Planned, Start};
use super::table::Direction;
use crate::client::progress;
use crate::cluster::process::Identity;
use crate::screen;
use coffer_stdx::{Error, Result};
use indicatif::ProgressBar;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Minimum interval between progress lines when there is no terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) source: Checksum,
    pub(super) target: Checksum,
    pub(super) difference: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    #[default]
    Planned,
    /// A view or a sequence.
    Ignored,
    Refused,
    Equal,
    Different,
    Failed,
}

#[derive(Debug, Default, Serialize)]
struct Entry {
    status: Status,
    reason: Option<String>,
    notes: Vec<String>,
    /// The CREATE TABLE statement, if the import creates the table.
    definition: Option<String>,
    source_rows: Option<u64>,
    target_rows: Option<u64>,
    source_checksum: Option<String>,
    target_checksum: Option<String>,
}

/// The result of each table, by name. The methods that record a result return the text to print.
#[derive(Debug, Default)]
pub(super) struct Report {
    direction: Direction,
    tables: BTreeMap<String, Entry>,
}

impl Report {
    pub(super) fn new(direction: Direction) -> Report {
        Report { direction, ..Report::default() }
    }

    pub(super) fn ignored(&mut self, name: &str, table_type: &str) -> String {
        let reason = format!(
            "a {} is not {}ed; create it at the target yourself",
            table_type.to_lowercase(),
            self.direction.verb()
        );
        let line = format!("{name}: {reason}");
        self.tables
            .insert(name.to_owned(), Entry { status: Status::Ignored, reason: Some(reason), ..Entry::default() });
        line
    }

    pub(super) fn refused(&mut self, name: &str, error: &Error) -> String {
        let reason = Some(error.message().to_owned());
        self.tables.insert(name.to_owned(), Entry { status: Status::Refused, reason, ..Entry::default() });
        format!("{name}: REFUSED: {}", error.message())
    }

    pub(super) fn planned(&mut self, Planned { table, start }: &Planned, database: &str) -> String {
        let action = match start {
            Start::Create => "create and copy".to_owned(),
            Start::Fill => "copy".to_owned(),
            Start::Resume(progress) if progress.pending().is_empty() => "already copied; compare".to_owned(),
            Start::Resume(progress) => {
                format!("resume after {} of {} chunks", progress.loaded.len(), progress.chunks.len())
            }
        };
        let definition = (*start == Start::Create).then(|| table.create_statement(database));
        let entry = Entry { notes: table.notes.clone(), definition, source_rows: Some(table.rows), ..Entry::default() };
        self.tables.insert(table.name.clone(), entry);
        let notes: String = table.notes.iter().map(|note| format!("\n  note: {note}")).collect();
        format!("{}: {} rows, {action}{notes}", table.name, table.rows)
    }

    pub(super) fn ended(&mut self, name: &str, result: Result<Comparison>) -> String {
        let entry = self.tables.entry(name.to_owned()).or_default();
        let Comparison { source, target, difference } = match result {
            Ok(comparison) => comparison,
            Err(error) => {
                (entry.status, entry.reason) = (Status::Failed, Some(error.message().to_owned()));
                return format!("{name}: FAILED: {}; run the same command to resume", error.message());
            }
        };
        (entry.source_rows, entry.target_rows) = (Some(source.rows), Some(target.rows));
        (entry.source_checksum, entry.target_checksum) = (Some(source.hex()), Some(target.hex()));
        entry.status = if difference.is_some() { Status::Different } else { Status::Equal };
        entry.reason = difference;
        match &entry.reason {
            Some(reason) => format!("{name}: DIFFERENT: {reason}; drop the target table to copy it again"),
            None => format!("{name}: equal, {} rows, checksum {}", source.rows, source.hex()),
        }
    }

    fn count(&self, status: Status) -> usize {
        self.tables.values().filter(|entry| entry.status == status).count()
    }

    pub(super) fn exit_code(&self) -> u8 {
        if self.count(Status::Different) + self.count(Status::Failed) > 0 {
            1
        } else if self.count(Status::Refused) == 0 {
            0
        } else if self.count(Status::Planned) + self.count(Status::Equal) == 0 {
            2
        } else {
            3
        }
    }

    pub(super) fn summary(&self) -> String {
        let planned = format!("can be {}ed", self.direction.verb());
        let words = [
            (Status::Planned, planned.as_str()),
            (Status::Equal, "equal"),
            (Status::Different, "different"),
            (Status::Failed, "failed"),
            (Status::Refused, "refused"),
            (Status::Ignored, "ignored"),
        ];
        let counts = words.iter().map(|(status, word)| (self.count(*status), word)).filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, word)| format!("{count} {word}")).collect();
        format!("Tables: {}.", if counts.is_empty() { "none".to_owned() } else { counts.join(", ") })
    }

    pub(super) fn json(&self, took: Duration) -> serde_json::Value {
        let peak = Identity::of(std::process::id()).memory("VmHWM");
        serde_json::json!({"tables": self.tables, "seconds": took.as_secs_f64(), "peak_memory_bytes": peak})
    }
}

/// Rows copied and compared so far: a bar on a terminal, occasional lines elsewhere.
#[derive(Debug)]
pub(super) struct Meter {
    bar: ProgressBar,
    total: u64,
    counts: Mutex<Counts>,
}

#[derive(Debug)]
struct Counts {
    copied: u64,
    compared: u64,
    printed: Instant,
}

impl Meter {
    pub(super) fn new(total: u64) -> Meter {
        let counts = Mutex::new(Counts { copied: 0, compared: 0, printed: Instant::now() });
        Meter { bar: progress::spinner("rows copied and compared"), total, counts }
    }

    pub(super) fn copied(&self, rows: u64) {
        self.advance(rows, 0);
    }

    pub(super) fn compared(&self, rows: u64) {
        self.advance(0, rows);
    }

    fn advance(&self, copied: u64, compared: u64) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        counts.copied += copied;
        counts.compared += compared;
        progress::set_steps(&self.bar, (counts.copied + counts.compared) / 2, self.total);
        if self.bar.is_hidden() && counts.printed.elapsed() >= PROGRESS_INTERVAL {
            counts.printed = Instant::now();
            screen::line(&format!(
                "  of {} rows, {} copied and {} compared",
                self.total, counts.copied, counts.compared
            ));
        }
    }

    /// Print a line without disturbing the bar.
    pub(super) fn line(&self, text: &str) {
        self.bar.suspend(|| screen::line(text));
    }

    pub(super) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_table_decides_the_exit_code() {
        let compared = |difference: Option<&str>| {
            Ok(Comparison {
                source: Checksum::empty(0),
                target: Checksum::empty(0),
                difference: difference.map(Into::into),
            })
        };
        let mut report = Report::default();
        report.ignored("v", "VIEW");
        assert_eq!(report.exit_code(), 0);
        report.refused("a", &Error::not_supported("BITMAP"));
        assert_eq!(report.exit_code(), 2);
        report.ended("b", compared(None));
        assert_eq!(report.exit_code(), 3);
        for bad in [compared(Some("rows")), Err(Error::timeout("late"))] {
            report.ended("c", bad);
            assert_eq!(report.exit_code(), 1);
        }
        assert_eq!(report.summary(), "Tables: 1 equal, 1 failed, 1 refused, 1 ignored.");
    }
}

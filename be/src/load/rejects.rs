//! Counts the rows that a load rejects and keeps the reasons for the first few. The lists of recent loads stay in
//! memory for `/api/_load_error_log?file=<name>`.

use crate::limits::{KEPT_ERROR_LOGS, KEPT_REASONS};
use crate::sync;
use arrow::array::RecordBatch;
use arrow::util::display::array_value_to_string;
use coffer_table::Schema;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// Bytes of a source line shown in a reason.
const SHOWN_BYTES: usize = 256;
/// Maximum number of warnings per file.
const MAX_WARNINGS: usize = 8;

/// Counts rejected rows and keeps the first reasons, and warnings about rows that were loaded.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Rejects {
    count: u64,
    reasons: Vec<String>,
    warnings: Vec<String>,
}

impl Rejects {
    /// Count a rejected row; `reason` is only called if the reason is kept.
    pub fn add(&mut self, reason: impl FnOnce() -> String) {
        self.count += 1;
        if self.reasons.len() < KEPT_REASONS {
            self.reasons.push(reason());
        }
    }

    /// Records a warning, unless it is a repeat.
    pub(super) fn warn(&mut self, warning: &str) {
        if self.warnings.len() < MAX_WARNINGS && !self.warnings.iter().any(|known| known == warning) {
            self.warnings.push(warning.to_owned());
        }
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub fn merge(&mut self, other: Rejects) {
        self.count += other.count;
        other.warnings.iter().for_each(|warning| self.warn(warning));
        let room = KEPT_REASONS - self.reasons.len();
        self.reasons.extend(other.reasons.into_iter().take(room));
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn first(&self) -> Option<&str> {
        self.reasons.first().map(String::as_str)
    }

    /// The kept reasons and warnings as text, one per line.
    pub fn text(&self) -> String {
        let warnings = self.warnings.iter().map(|warning| format!("Warning: {warning}"));
        let mut text = self.reasons.iter().cloned().chain(warnings).collect::<Vec<_>>().join("\n");
        text.push('\n');
        let more = self.count - self.reasons.len() as u64;
        if more > 0 {
            text.push_str(&format!("... and {more} more rows\n"));
        }
        text
    }
}

pub fn with_line(reason: &str, line: &[u8]) -> String {
    let shown = String::from_utf8_lossy(&line[..line.len().min(SHOWN_BYTES)]);
    let dots = if line.len() > SHOWN_BYTES { "..." } else { "" };
    format!("Reason: {reason}. src line [{shown}{dots}];")
}

/// Formats the given columns of a row as `(name=value, ...)`.
pub fn describe_key(batch: &RecordBatch, schema: &Schema, columns: &[usize], row: usize) -> String {
    let value = |column: &usize| {
        let array = batch.column(*column);
        let text = if array.is_null(row) { Ok("NULL".to_owned()) } else { array_value_to_string(array, row) };
        format!("{}={}", schema.columns[*column].name, text.unwrap_or_default())
    };
    format!("({})", columns.iter().map(value).collect::<Vec<_>>().join(", "))
}

/// The reasons why rows of a load were rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorLog {
    name: String,
    /// The database and table of the load.
    pub table: (String, String),
    /// One reason per line.
    pub text: Arc<str>,
}

/// The error logs of recent loads, by name.
#[derive(Debug, Clone, Default)]
pub struct ErrorLogs {
    logs: Arc<Mutex<VecDeque<ErrorLog>>>,
}

impl ErrorLogs {
    /// Store an error log and return its name.
    pub fn store(&self, database: &str, table: &str, text: String) -> String {
        let name = format!("error_log_{}", uuid::Uuid::new_v4().simple());
        let mut logs = sync::lock(&self.logs);
        if logs.len() >= KEPT_ERROR_LOGS {
            logs.pop_front();
        }
        let table = (database.to_owned(), table.to_owned());
        logs.push_back(ErrorLog { name: name.clone(), table, text: text.into() });
        name
    }

    /// The error log with this name, unless it has been evicted.
    pub fn get(&self, name: &str) -> Option<ErrorLog> {
        sync::lock(&self.logs).iter().find(|log| log.name == name).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counting_continues_past_the_reason_limit() {
        let mut rejects = Rejects::default();
        (0..KEPT_REASONS + 5).for_each(|number| rejects.add(|| format!("r{number}")));
        assert_eq!((rejects.count(), rejects.first()), (KEPT_REASONS as u64 + 5, Some("r0")));
        assert!(rejects.text().ends_with("... and 5 more rows\n"));
        let mut other = Rejects::default();
        other.add(|| "first".to_owned());
        other.merge(rejects);
        assert_eq!((other.count(), other.first()), (KEPT_REASONS as u64 + 6, Some("first")));
    }

    #[test]
    fn old_logs_are_evicted() {
        let logs = ErrorLogs::default();
        let first = logs.store("d", "t", "one".to_owned());
        assert_eq!(logs.get(&first).map(|log| log.text).as_deref(), Some("one"));
        (0..KEPT_ERROR_LOGS).for_each(|_| drop(logs.store("d", "t", "more".to_owned())));
        assert_eq!(logs.get(&first), None);
    }
}

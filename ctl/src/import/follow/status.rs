//! The result of a pass, as text, as JSON and as an exit code. No I/O.

use super::state::TableState;
use coffer_stdx::{ErrorKind, Result};
use serde::Serialize;
use std::collections::BTreeMap;

const FORMAT_VERSION: u32 = 1;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Condition {
    Current,
    /// Copied, but some partitions changed while they were read.
    Unsettled,
    Dropped,
    /// A view, materialized or not.
    Ignored,
    Refused,
    #[default]
    Failed,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct TableStatus {
    pub(super) status: Condition,
    pub(super) reason: Option<String>,
    pub(super) notes: Vec<String>,
    pub(super) synced_ms: Option<u64>,
    pub(super) rows_read: u64,
    pub(super) partitions_copied: usize,
    pub(super) partitions_dropped: usize,
    /// The number of consecutive passes, by partition.
    pub(super) unsettled_partitions: BTreeMap<String, u64>,
    /// The reason, by partition.
    pub(super) failed_partitions: BTreeMap<String, String>,
}

impl TableStatus {
    pub(super) fn finish(&mut self, state: &TableState, result: &Result<()>) {
        self.synced_ms = state.synced_ms;
        for (name, copy) in state.published.iter().flat_map(|copy| &copy.partitions) {
            if copy.unsettled_passes > 0 {
                let shown = if name.is_empty() { &state.source_name } else { name };
                self.unsettled_partitions.insert(shown.clone(), copy.unsettled_passes);
            }
        }
        self.reason = result.as_ref().err().map(|error| error.message().to_owned());
        self.status = match result {
            Ok(()) if self.unsettled_partitions.is_empty() => Condition::Current,
            Ok(()) => Condition::Unsettled,
            Err(error) if error.kind() == ErrorKind::NotSupported && state.published.is_none() => Condition::Refused,
            Err(_) => Condition::Failed,
        };
    }

    /// The text to print; `None` if nothing happened.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        let reason = self.reason.as_deref().unwrap_or_default();
        let TableStatus { partitions_copied: copied, partitions_dropped: dropped, rows_read, .. } = self;
        let mut lines = vec![match self.status {
            Condition::Refused => format!("{name}: REFUSED: {reason}"),
            Condition::Failed => format!("{name}: FAILED: {reason}"),
            Condition::Dropped => {
                format!("{name}: dropped at the source, or no longer granted; its copy is in the recycle bin")
            }
            _ if copied + dropped == 0 => return None,
            _ => format!("{name}: {copied} partitions copied, {dropped} dropped, {rows_read} rows read"),
        }];
        lines.extend(self.notes.iter().map(|note| format!("note: {note}")));
        for (partition, passes) in &self.unsettled_partitions {
            lines.push(format!(
                "partition {partition} has not settled for {passes} passes; the copy has an earlier version"
            ));
        }
        Some(lines.join("\n  "))
    }
}

#[derive(Debug, Default)]
pub(super) struct Status {
    /// By the source's table name.
    pub(super) tables: BTreeMap<String, TableStatus>,
    /// Why the pass ended early.
    pub(super) error: Option<String>,
}

impl Status {
    fn count(&self, condition: Condition) -> usize {
        self.tables.values().filter(|table| table.status == condition).count()
    }

    fn rows_read(&self) -> u64 {
        self.tables.values().map(|table| table.rows_read).sum()
    }

    /// The age of the oldest copy. `None` if a followed table has no copy yet.
    fn lag_seconds(&self, now_ms: u64) -> Option<f64> {
        let is_followed = |table: &&TableStatus| {
            matches!(table.status, Condition::Current | Condition::Unsettled | Condition::Failed)
        };
        let oldest = self.tables.values().filter(is_followed).map(|table| table.synced_ms).min()??;
        Some(now_ms.saturating_sub(oldest) as f64 / 1e3)
    }

    pub(super) fn exit_code(&self) -> u8 {
        if self.error.is_some() || self.count(Condition::Failed) > 0 {
            1
        } else if self.count(Condition::Refused) == 0 {
            0
        } else if self.count(Condition::Current) + self.count(Condition::Unsettled) == 0 {
            2
        } else {
            3
        }
    }

    pub(super) fn summary(&self, now_ms: u64) -> String {
        let lag = self.lag_seconds(now_ms).map_or_else(|| "unknown".to_owned(), |lag| format!("{lag:.1} s"));
        if let Some(error) = &self.error {
            return format!("The pass FAILED: {error}. Lag: {lag}.");
        }
        let [current, unsettled, failed, refused] =
            [Condition::Current, Condition::Unsettled, Condition::Failed, Condition::Refused]
                .map(|one| self.count(one));
        let counts = format!("{current} current, {unsettled} unsettled, {failed} failed, {refused} refused");
        format!("Tables: {counts}. Rows read: {}. Lag: {lag}.", self.rows_read())
    }

    pub(super) fn json(&self, now_ms: u64) -> serde_json::Value {
        serde_json::json!({
            "version": FORMAT_VERSION,
            "time_ms": now_ms,
            "ok": self.exit_code() == 0,
            "reason": self.error,
            "lag_seconds": self.lag_seconds(now_ms),
            "rows_read": self.rows_read(),
            "tables": self.tables,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_stable_and_a_missing_copy_makes_the_lag_unknown() {
        let mut status = Status::default();
        status.tables.insert("a".into(), TableStatus { synced_ms: Some(500), ..TableStatus::default() });
        let golden: serde_json::Value = serde_json::from_str(include_str!("golden-status-1.json")).unwrap();
        assert_eq!(status.json(2_000), golden);
        status.tables.insert("b".into(), TableStatus::default());
        assert_eq!(status.lag_seconds(2_000), None);
    }
}

//! SHOW BACKUP LOG.

use super::answer::RowSet;
use super::context::Context;
use super::filter;
use coffer_fe_backup::log::read::{self, Logged};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_schema::text::time;
use coffer_fe_sql::as_of;
use coffer_fe_sql::ast::{RowFilter, RowOperator};
use std::ops::RangeInclusive;

const TIME: &str = "Time";
const COLUMNS: [&str; 16] = [
    TIME,
    "Kind",
    "Outcome",
    "JobId",
    "Database",
    "Snapshot",
    "Schedule",
    "User",
    "Weakens",
    "Detail",
    "Repository",
    "ClusterId",
    "EntryId",
    "Stored",
    "Databases",
    "Purpose",
];
/// Maximum entries that the WHERE clause may select.
const MAX_ROWS: usize = 100_000;
/// The last millisecond of the year 9999.
const LAST_MS: u64 = 253_402_300_799_999;
const DAY_MS: u64 = 86_400_000;

/// Oldest first, unless the statement has ORDER BY.
pub(super) async fn show(context: &Context, repository: &str, given: &RowFilter) -> Result<RowSet> {
    let conditions = RowFilter { conditions: given.conditions.clone(), order_by: Vec::new(), limit: None, offset: 0 };
    let mut set = filter::apply(RowSet::new(COLUMNS), &conditions)?;
    let mut take = |batch: Vec<Logged>| {
        let rows = RowSet { rows: batch.into_iter().map(row).collect(), ..RowSet::new(COLUMNS) };
        set.rows.extend(filter::apply(rows, &conditions)?.rows);
        if set.rows.len() > MAX_ROWS {
            return Err(Error::limit(format!(
                "Cannot show the log: over {MAX_ROWS} entries match. Choose fewer, as with WHERE Time >= '2026-04-01' AND Time < '2026-04-02'"
            )));
        }
        Ok(())
    };
    Box::pin(read::read(&context.backup(), repository, period(given), &mut take)).await?;
    let order_by =
        given.order_by.iter().cloned().chain([TIME, "EntryId"].map(|column| (column.to_owned(), false))).collect();
    filter::apply(set, &RowFilter { conditions: Vec::new(), order_by, limit: given.limit, offset: given.offset })
}

/// The times that the conditions may select, and perhaps more.
fn period(given: &RowFilter) -> RangeInclusive<u64> {
    let (mut first_ms, mut last_ms) = (0, LAST_MS);
    for condition in given.conditions.iter().filter(|condition| condition.column.eq_ignore_ascii_case(TIME)) {
        // The rows are compared as text, so only the day is certain.
        let day = condition.value.get(.."yyyy-mm-dd".len());
        let Some(day_ms) = day.and_then(|day| as_of::parse(&format!("{day} 00:00:00.000"), "UTC").ok()) else {
            continue;
        };
        match condition.operator {
            RowOperator::Greater | RowOperator::GreaterOrEqual => first_ms = day_ms.max(first_ms),
            RowOperator::Less if day == Some(&condition.value) => last_ms = day_ms.saturating_sub(1).min(last_ms),
            RowOperator::Less | RowOperator::LessOrEqual => last_ms = (day_ms + DAY_MS - 1).min(last_ms),
            RowOperator::Equal | RowOperator::Like => {
                (first_ms, last_ms) = (day_ms.max(first_ms), (day_ms + DAY_MS - 1).min(last_ms))
            }
            RowOperator::NotEqual => {}
        }
    }
    first_ms..=last_ms
}

fn row(Logged { entry, cluster_id, is_stored, .. }: Logged) -> Vec<Option<String>> {
    let cells = [
        time(entry.at_ms),
        entry.kind,
        entry.outcome,
        entry.job.map(|job| job.to_string()).unwrap_or_default(),
        entry.database,
        entry.label,
        entry.schedule,
        entry.user,
        entry.weakens.to_string(),
        entry.detail,
        entry.repository,
        cluster_id,
        entry.id.to_string(),
        is_stored.to_string(),
        entry.databases.map(|all| serde_json::json!(all).to_string()).unwrap_or_default(),
        if entry.for_migration { "MIGRATION" } else { "" }.to_owned(),
    ];
    cells.into_iter().map(Some).collect()
}

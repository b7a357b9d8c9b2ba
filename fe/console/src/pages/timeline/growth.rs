//! The rows and bytes of a sample of a database's snapshots.

use crate::charts::{Window, growth};
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::points::{Kind, Point};
use crate::{format, layout, sql};
use coffer_stdx::Result;
use maud::{Html, html};
use std::collections::BTreeSet;

/// Each sample costs a few requests to the repository.
const MAX_SAMPLES: usize = 24;

/// `None` if the snapshots are still being read.
pub(super) async fn render(
    visit: &Visit,
    repository: &str,
    points: &[Point<'_>],
    window: Window,
) -> Result<Option<Html>> {
    let is_whole = |point: &&Point<'_>| point.kind == Kind::Snapshot && point.is_restorable() && !point.is_partial();
    let all: Vec<&Point<'_>> = points.iter().filter(is_whole).collect();
    let Some(last) = all.len().checked_sub(1) else { return Ok(Some(Html::default())) };
    let sample = || (0..MAX_SAMPLES).map(|at| all[at * last / (MAX_SAMPLES - 1)]);
    let labels = Vec::from_iter(sample().map(Point::label).collect::<BTreeSet<_>>()).join(",");
    let read = visit.start(&sql::proc(&["repositories", repository, "snapshots", &labels])?)?;
    Ok(visit.wait_or_last_listing(read).await.map(|table| match table {
        Ok(table) => charts(&table, visit.fields.get("database"), window, all.len()),
        Err(error) => layout::problem(&error),
    }))
}

fn charts(table: &Table, database: &str, window: Window, snapshots: usize) -> Html {
    let dated = |row| Some((format::parse_timestamp(Row::get(row, "Timestamp"))? * 1_000, row));
    let mut rows: Vec<(i64, Row<'_>)> =
        table.rows().filter(|row| row.get("DbName") == database).filter_map(dated).collect();
    rows.retain(|(ms, _)| window.overlaps(*ms, ms + 999));
    rows.sort_by_key(|(ms, _)| *ms);
    let values = |value: fn(Row<'_>) -> Option<u64>| {
        Vec::from_iter(rows.iter().filter_map(|(ms, row)| Some((*ms, value(*row)?))))
    };
    let cells = |(ms, row): &(i64, Row<'_>)| {
        [
            layout::time(Some(&format::time(ms / 1_000)), ""),
            html! { @if row.number("Rows").is_none() { "at most " } (layout::number(count(*row), "")) },
            layout::bytes(row.number("Bytes").unwrap_or(0)),
        ]
    };
    html! {
        h2 { "Rows and bytes in the snapshots" }
        div.beside {
            div.card {
                (growth::line("Rows", window, &values(count), format::number))
                (growth::line("Stored bytes", window, &values(|row| row.number("Bytes")), format::bytes))
                @if snapshots > MAX_SAMPLES { small { "A sample of " (rows.len()) " of the " (snapshots) " snapshots." } }
            }
            div.scrolls tabindex="0" role="region" aria-label="Rows and bytes of each snapshot" {
                (layout::table(["Snapshot of", "Rows", "Stored"], rows.iter().rev().map(cells)))
            }
        }
    }
}

/// Only schedules count rows. The stored ones include deleted and overwritten rows.
fn count(row: Row<'_>) -> Option<u64> {
    row.number("Rows").or(row.number("StoredRows"))
}

//! What is known about each table at a moment: from its history, the recycle bin and the repository.

use super::source::Source;
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::format;
use crate::layout::{self, Tone};
use crate::sql::moment::{Moment, Place};
use crate::{sql, text};
use coffer_stdx::{Error, ErrorKind, Result};
use maud::{Html, html};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The results of the statements about a moment.
pub(super) struct Facts {
    /// `SHOW PROC '/history/<database>/<time>'`; `None` if the cluster has no such database.
    pub(super) live: Option<Arc<Table>>,
    /// The EXPLAIN of a restore of the whole database.
    pub(super) plan: Result<Arc<Table>>,
    /// The rows of each table in the snapshot, if that is restored alone.
    counts: Arc<Table>,
    bin: Table,
}

impl Facts {
    /// `None` if a statement is still running.
    pub(super) async fn read(visit: &Visit, moment: &Moment<'_>) -> Result<Option<Facts>> {
        let bin = visit.read(&sql::proc(&["recycle_bin", moment.database])?).await?;
        let explain =
            (!moment.repository.is_empty()).then(|| format!("EXPLAIN {}", moment.restore(&[], Place::NewDatabase)));
        let (rows, explain) = (visit.start(&moment.rows()?)?, explain.map(|sql| visit.start(&sql)).transpose()?);
        let live = match visit.wait(rows).await {
            None => return Ok(None),
            Some(Err(error)) if error.kind() == ErrorKind::NotFound => None,
            Some(rows) => Some(rows?),
        };
        let plan = match explain {
            Some(explain) => visit.wait(explain).await,
            None => Some(Err(Error::not_found("There is no repository."))),
        };
        let Some(plan) = plan else { return Ok(None) };
        let mut counts = Arc::default();
        if let Some(source) = plan.as_deref().ok().and_then(Source::of).filter(|source| source.archive.is_none()) {
            let path = ["repositories", moment.repository, "snapshots", source.label, source.timestamp];
            let Some(read) = visit.wait(visit.start(&sql::proc(&path)?)?).await else { return Ok(None) };
            counts = read.unwrap_or_default();
        }
        Ok(Some(Facts { live, plan, counts, bin }))
    }

    pub(super) fn tables(&self, moment: &Moment<'_>) -> BTreeMap<&str, Known<'_>> {
        let mut tables: BTreeMap<&str, Known<'_>> = BTreeMap::new();
        for row in self.live.iter().flat_map(|live| live.rows()) {
            let known = tables.entry(row.get("Table")).or_default();
            (known.history, known.is_view) = (Some(row), row.get("Type") == "VIEW");
        }
        for row in self.plan.iter().flat_map(|plan| plan.rows()).filter(|row| row.optional("Table").is_some()) {
            let known = tables.entry(row.get("Table")).or_default();
            (known.is_in_backup, known.is_view) = (true, row.get("Type") == "VIEW");
        }
        for row in self.counts.rows() {
            tables.entry(row.get("Table")).or_default().rows_in_backup = row.number("Rows");
        }
        let is_later = |entry: &Row<'_>| format::parse_time_ms(entry.get("DropTime")).is_some_and(|ms| ms >= moment.ms);
        for entry in self.bin.rows().filter(|entry| matches!(entry.get("Type"), "Table" | "View")).filter(is_later) {
            tables.entry(entry.get("Name")).or_default().is_in_bin = true;
        }
        tables
    }
}

#[derive(Default)]
pub(super) struct Known<'a> {
    /// Its row in [`Facts::live`].
    history: Option<Row<'a>>,
    pub(super) is_in_backup: bool,
    /// Whether it was dropped since, and can still be recovered.
    pub(super) is_in_bin: bool,
    pub(super) is_view: bool,
    rows_in_backup: Option<u64>,
}

impl Known<'_> {
    pub(super) fn is_in_history(&self) -> bool {
        self.history.is_some_and(|row| row.optional("Changed").is_some())
    }

    /// `earlier` says how much older than the moment the backup is.
    pub(super) fn cells(&self, name: &str, is_checked: bool, earlier: Option<&str>) -> [Html; 4] {
        let number = |column: &str, absent| {
            layout::number(self.history.and_then(|row| row.number(column)), if self.is_view { "view" } else { absent })
        };
        let cell = |column: &str| self.history.map_or("", |row| row.get(column));
        [
            html! {
                label.check {
                    input type="checkbox" name="table" value=(name) checked[is_checked];
                    span {
                        (text::wrap(name))
                        @if cell("Changed") == "true" { " " (layout::badge(Tone::Warning, "CHANGED SINCE")) }
                        @if self.is_in_bin { " " (layout::badge(Tone::Busy, "IN THE RECYCLE BIN")) }
                    }
                }
                input type="hidden" name=(super::LISTED) value=(name);
            },
            html! {
                (number("RowsThen", if self.is_in_history() { "not counted" } else { "not in history" }))
                @if cell("Type") == "TABLE" && !cell("Message").is_empty() { details.note { summary { "Why" } (text::wrap(cell("Message"))) } }
            },
            number("RowsNow", if cell("Type") == "TABLE" { "not counted" } else { "no such table" }),
            html! {
                @match (self.is_in_backup, earlier) {
                    (false, _) => { span.muted { "no" } }
                    (true, None) => { "yes" }
                    (true, Some(earlier)) => { "as it was " (earlier) " earlier" }
                }
                @if let Some(rows) = self.rows_in_backup { small { (format::number(rows)) " rows" } }
            },
        ]
    }
}

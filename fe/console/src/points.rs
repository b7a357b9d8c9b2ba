//! A database's recovery points, parsed from SHOW RECOVERY POINTS, and the gaps between its ranges.

use crate::cluster::{Row, Table};
use crate::format::parse_time_ms;
use std::cmp::Reverse;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Snapshot,
    Range,
    /// Times between two ranges, to which only snapshots can be restored.
    Gap,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Point<'a> {
    pub(crate) kind: Kind,
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
    /// For a gap, the range after it.
    pub(crate) row: Row<'a>,
}

impl<'a> Point<'a> {
    pub(crate) fn label(&self) -> &'a str {
        self.row.get("Snapshot")
    }

    pub(crate) fn state(&self) -> &'a str {
        if self.kind == Kind::Gap { "GAP" } else { self.row.get("State") }
    }

    pub(crate) fn is_restorable(&self) -> bool {
        self.state() == "RESTORABLE"
    }

    pub(crate) fn is_held(&self) -> bool {
        self.kind == Kind::Snapshot && self.row.get("Held") == "true"
    }

    /// Whether it has only some of the database's tables or partitions.
    pub(crate) fn is_partial(&self) -> bool {
        self.kind != Kind::Gap && self.row.get("Tables") != "*"
    }

    pub(crate) fn message(&self) -> &'a str {
        if self.kind == Kind::Gap { "" } else { self.row.get("Message") }
    }
}

/// Whether several databases had the name, in different clusters or one after the other.
pub(crate) fn has_namesakes(points: &[Point<'_>]) -> bool {
    points
        .iter()
        .map(|point| ["ClusterId", "DatabaseId"].map(|column| point.row.get(column)))
        .collect::<BTreeSet<_>>()
        .len()
        > 1
}

/// The points and gaps, newest first. The archive of an idle database has no records, so `archived_ms`, the time up to
/// which this cluster has archived every change, extends the last range.
pub(crate) fn parse(table: &Table, archived_ms: Option<i64>) -> Vec<Point<'_>> {
    let point = |row| {
        let kind = if Row::get(row, "Kind") == "RANGE" { Kind::Range } else { Kind::Snapshot };
        Some(Point {
            kind,
            start_ms: parse_time_ms(row.get("StartTime"))?,
            end_ms: parse_time_ms(row.get("EndTime"))?,
            row,
        })
    };
    let mut all: Vec<Point<'_>> = table.rows().filter_map(point).collect();
    all.sort_by_key(|point| point.start_ms);
    let archived_ms = archived_ms.filter(|_| !has_namesakes(&all));
    let last = all.iter_mut().filter(|point| point.kind == Kind::Range).max_by_key(|point| point.end_ms);
    if let Some((last, archived_ms)) =
        last.filter(|last| last.is_restorable() && last.message().is_empty()).zip(archived_ms)
    {
        last.end_ms = last.end_ms.max(archived_ms);
    }
    let (mut gaps, mut covered_ms) = (Vec::new(), None);
    for range in all.iter().filter(|point| point.kind == Kind::Range && point.is_restorable()) {
        let start_ms = covered_ms.filter(|end_ms| end_ms + 1 < range.start_ms);
        gaps.extend(start_ms.map(|start_ms| Point {
            kind: Kind::Gap,
            start_ms,
            end_ms: range.start_ms,
            row: range.row,
        }));
        covered_ms = covered_ms.max(Some(range.end_ms));
    }
    all.extend(gaps);
    all.sort_by_key(|point| Reverse((point.end_ms, point.kind != Kind::Gap, point.start_ms)));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row is a range's state, its first and last second, its message and its cluster.
    fn spans(rows: &[(&str, u32, u32, &str, &str)], archived_ms: Option<i64>) -> Vec<(Kind, i64, i64)> {
        let time = |second| format!("1970-01-01 00:00:{second:02}.000 UTC");
        let cells = |&(state, start, end, message, cluster): &(&str, u32, u32, &str, &str)| {
            ["RANGE", state, &time(start), &time(end), message, cluster].map(|cell| Some(cell.to_owned())).to_vec()
        };
        let columns = ["Kind", "State", "StartTime", "EndTime", "Message", "ClusterId"].map(str::to_owned);
        let table = Table::new(columns.to_vec(), rows.iter().map(cells).collect());
        parse(&table, archived_ms)
            .iter()
            .map(|point| (point.kind, point.start_ms / 1_000, point.end_ms / 1_000))
            .collect()
    }

    #[test]
    fn a_damaged_range_does_not_close_a_gap() {
        let rows = [
            ("RESTORABLE", 1, 9, "", "a"),
            ("RESTORABLE", 2, 3, "", "a"),
            ("DAMAGED", 9, 19, "", "a"),
            ("RESTORABLE", 20, 30, "", "a"),
        ];
        let gaps: Vec<_> = spans(&rows, None).into_iter().filter(|(kind, ..)| *kind == Kind::Gap).collect();
        assert_eq!(gaps, [(Kind::Gap, 9, 20)]);
    }

    #[test]
    fn only_an_intact_range_that_is_certainly_this_cluster_s_reaches_the_present() {
        let end = |rows: &[_]| spans(rows, Some(50_000))[0].2;
        assert_eq!(end(&[("RESTORABLE", 1, 9, "", "a")]), 50);
        assert_eq!(end(&[("RESTORABLE", 1, 9, "Later changes cannot be restored", "a")]), 9);
        assert_eq!(end(&[("RESTORABLE", 1, 2, "", "a"), ("DAMAGED", 3, 9, "", "a")]), 9);
        assert_eq!(end(&[("RESTORABLE", 1, 2, "", "a"), ("RESTORABLE", 3, 9, "", "b")]), 9);
    }
}

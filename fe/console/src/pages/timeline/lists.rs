//! The tables below a timeline: the recent statements and the recovery points, each with the way back to it.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Tone};
use crate::pages::snapshot_url;
use crate::points::{self, Kind, Point};
use crate::{format, text};
use maud::{Html, html};

/// Further statements are folded.
const OPEN_STATEMENTS: usize = 10;
/// Maximum tables that are named for a statement, and preselected by its link.
const MAX_TABLES: usize = 20;

pub(super) fn statements(database: &str, repository: &str, table: &Table, bin: &Table) -> Html {
    let cells = |row: Row<'_>| {
        let tables: Vec<&str> = row.get("Tables").split(',').filter(|name| !name.is_empty()).collect();
        let named = if tables.len() > MAX_TABLES { format::count(tables.len(), "table") } else { tables.join(", ") };
        let subject = format!("{} {named}", row.get("Kind"));
        let mut query =
            vec![("database", database), ("repository", repository), ("time", row.get("Before")), ("before", &subject)];
        query.extend(tables.iter().filter(|_| tables.len() <= MAX_TABLES).map(|table| ("table", *table)));
        [
            layout::time(Some(row.get("Time")), ""),
            html! {
                strong { (row.get("Kind")) } " " (text::wrap(&named))
                @if let Some(condition) = row.optional("Condition") { small { "WHERE " (text::wrap(condition)) } }
            },
            html! { @if let Some(user) = row.optional("User") { (text::wrap(user)) } @else { span.muted { "the cluster" } } },
            html! {
                div.buttons {
                    @if let Some(table) = row.optional("TableNow").filter(|_| row.get("Kind") == "DELETE") {
                        (layout::link_button("/deleted", &[query[0], ("table", table), ("time", row.get("Time"))], "Put the rows back", &subject))
                    }
                    @if bin.rows().any(|entry| was_dropped_by(entry, row)) { (layout::link_button("/undo", &query[..1], "Recover from the recycle bin", &subject)) }
                    @else { (layout::link_button("/moment", &query, "Go back to just before", &subject)) }
                }
            },
        ]
    };
    let headings = ["Time", "Statement", "User", "Actions"];
    html! {
        h2 { "Recent statements" }
        @if !table.is_empty() { (layout::table(headings, table.rows().take(OPEN_STATEMENTS).map(cells))) }
        @if table.rows().len() > OPEN_STATEMENTS {
            details {
                summary { (format::count(table.rows().len() - OPEN_STATEMENTS, "earlier statement")) }
                (layout::table(headings, table.rows().skip(OPEN_STATEMENTS).map(cells)))
            }
        }
        p.muted {
            @if table.is_empty() { "None. " }
            "DELETE, UPDATE, TRUNCATE, overwrites and DDL are listed for as long as history is kept, by default an hour."
        }
    }
}

/// Whether `statement` is the DROP that put `entry` into the recycle bin, where it has every row.
fn was_dropped_by(entry: Row<'_>, statement: Row<'_>) -> bool {
    let ms = |row: Row<'_>, column: &str| format::parse_time_ms(row.get(column)).unwrap_or(0);
    statement.get("Kind") == if entry.get("Type") == "Partition" { "DROP PARTITION" } else { "DROP" }
        && entry.get("TableName") == statement.get("Tables")
        // `DropTime` has whole seconds, and is read just before the journal's time.
        && (ms(entry, "DropTime") - ms(statement, "Time")).abs() <= 1_500
}

/// The second repository.
pub(super) struct Second<'a> {
    pub(super) repository: &'a str,
    /// `None` if it cannot be listed.
    pub(super) points: Option<&'a [Point<'a>]>,
}

impl Second<'_> {
    /// What it has of the same snapshot or the same times.
    fn cell(&self, point: &Point<'_>) -> Html {
        let name = text::wrap(self.repository);
        let Some(points) = self.points else { return html! { span.muted { "unknown" } } };
        let is_counterpart = |other: &&Point<'_>| match (point.kind, other.kind) {
            (Kind::Snapshot, Kind::Snapshot) => (other.start_ms, other.label()) == (point.start_ms, point.label()),
            (Kind::Range | Kind::Gap, Kind::Range) => other.start_ms <= point.end_ms && other.end_ms >= point.start_ms,
            _ => false,
        };
        let (intact, others): (Vec<&Point<'_>>, Vec<_>) =
            points.iter().filter(is_counterpart).partition(|other| other.is_restorable());
        html! {
            @match (intact.first(), others.first()) {
                (Some(_), _) => { "in " (name) @for range in intact.iter().filter(|one| one.kind == Kind::Range) { small { (times(range)) } } }
                (None, Some(other)) => { (other.state().to_lowercase()) " in " (name) }
                (None, None) => { span.muted { "not in " (name) } }
            }
        }
    }
}

pub(super) fn points(visit: &Visit, repository: &str, all: &[Point<'_>], copy: Option<&Second<'_>>) -> Html {
    let (shown, pages) = layout::paged(visit, "/timeline", all);
    let has_namesakes = points::has_namesakes(all);
    let cells = |point: &Point<'_>| {
        [
            times(point),
            kind(repository, point, has_namesakes),
            state(point),
            copy.map(|copy| copy.cell(point)).unwrap_or_default(),
            actions(visit, repository, point),
        ]
    };
    html! {
        h2 { "Recovery points in " (text::wrap(repository)) }
        @if all.is_empty() { p.muted { "None." } }
        @else { (layout::table(["Time", "Kind", "State", "Copy", "Actions"], shown.iter().map(cells))) (pages) }
    }
}

fn times(point: &Point<'_>) -> Html {
    let time = |ms: i64| layout::time(Some(&format::time(ms / 1_000)), "");
    html! { (time(point.start_ms)) @if point.kind != Kind::Snapshot { " to " (time(point.end_ms)) } }
}

fn kind(repository: &str, point: &Point<'_>, has_namesakes: bool) -> Html {
    html! {
        @match point.kind {
            Kind::Snapshot => { a href=(snapshot_url(repository, point.label(), &format::timestamp(point.start_ms))) { (text::wrap(point.label())) } }
            Kind::Range => { "Any moment" }
            Kind::Gap => { "Only snapshots" }
        }
        @if point.is_partial() { (text::notes(&format!("Only {}", point.row.get("Tables")))) }
        @if has_namesakes && point.kind != Kind::Gap {
            small { "database " (point.row.get("DatabaseId")) " of cluster " (text::wrap(point.row.get("ClusterId"))) }
        }
    }
}

fn state(point: &Point<'_>) -> Html {
    let tone = match point.state() {
        "RESTORABLE" if point.message().is_empty() => Tone::Good,
        "DAMAGED" => Tone::Bad,
        _ => Tone::Warning,
    };
    html! {
        (layout::badge(tone, point.state()))
        @if point.is_held() { " " (layout::badge(Tone::Neutral, "ON HOLD")) }
        (text::notes(point.message()))
    }
}

fn actions(visit: &Visit, repository: &str, point: &Point<'_>) -> Html {
    let (database, label) = (visit.fields.get("database"), point.label());
    let (time, timestamp) = (format::exact_time(point.end_ms), format::timestamp(point.start_ms));
    let moment = [("database", database), ("repository", repository), ("time", &time), ("snapshot", label)];
    let snapshot = [("database", database), ("repository", repository), ("label", label), ("timestamp", &timestamp)];
    html! {
        @match point.kind {
            Kind::Snapshot => { div.buttons { (layout::link_button("/moment", &moment, "Restore", label)) (layout::link_button("/attach", &snapshot, "Attach", label)) } }
            Kind::Range => { (layout::link_button("/moment", &moment, "Restore its end", &time)) }
            Kind::Gap => {}
        }
    }
}

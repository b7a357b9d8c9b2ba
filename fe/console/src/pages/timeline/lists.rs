//! The tables below a timeline: the recent statements and the recovery points, each with the way back to it.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Tone};
use crate::pages::snapshot_url;
use crate::points::{self, Kind, Point};
use crate::{format, text};
use maud::{Markup, html};
use std::collections::HashSet;

/// Further statements are folded.
const OPEN_STATEMENTS: usize = 10;
/// Maximum tables that are named for a statement, and preselected by its link.
const MAX_TABLES: usize = 20;

pub(super) fn statements(database: &str, repository: &str, table: &Table) -> Markup {
    let cells = |row: Row<'_>| {
        let tables: Vec<&str> = row.get("Tables").split(',').filter(|name| !name.is_empty()).collect();
        let named = if tables.len() > MAX_TABLES { format::count(tables.len(), "table") } else { tables.join(", ") };
        let subject = format!("{} {named}", row.get("Kind"));
        let mut query =
            vec![("database", database), ("repository", repository), ("time", row.get("Before")), ("before", &subject)];
        query.extend(tables.iter().filter(|_| tables.len() <= MAX_TABLES).map(|table| ("table", *table)));
        [
            layout::time(Some(row.get("Time")), ""),
            html! { strong { (row.get("Kind")) } " " (text::wrap(&named)) },
            html! { @if let Some(user) = row.optional("User") { (text::wrap(user)) } @else { span.muted { "the cluster" } } },
            layout::link_button("/moment", &query, "Go back to just before", &subject),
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

/// `copy` is the name of the second repository, with its points.
pub(super) fn points(visit: &Visit, repository: &str, all: &[Point<'_>], copy: Option<(&str, &[Point<'_>])>) -> Markup {
    let (shown, pages) = layout::paged(visit, "/timeline", all);
    let in_copy = || copy.iter().flat_map(|(_, points)| points.iter()).filter(|point| point.is_restorable());
    let copied: HashSet<_> =
        in_copy().filter(|point| point.kind == Kind::Snapshot).map(|point| (point.label(), point.start_ms)).collect();
    let copy_cell = |point: &Point<'_>| {
        let ranges = in_copy()
            .filter(|other| other.kind == Kind::Range && (point.start_ms..=point.end_ms).contains(&other.end_ms));
        match (copy, point.kind) {
            (None, _) | (_, Kind::Gap) => Markup::default(),
            (Some((name, _)), Kind::Snapshot) if copied.contains(&(point.label(), point.start_ms)) => {
                html! { "in " (text::wrap(name)) }
            }
            (Some(_), Kind::Range) if ranges.clone().next().is_some() => {
                html! { @for range in ranges { div { (times(range)) } } }
            }
            (Some((name, _)), _) => html! { span.muted { "not in " (text::wrap(name)) } },
        }
    };
    let has_namesakes = points::has_namesakes(all);
    let cells = |point: &Point<'_>| {
        [
            times(point),
            kind(repository, point, has_namesakes),
            state(point),
            copy_cell(point),
            actions(visit, repository, point),
        ]
    };
    html! {
        h2 { "Recovery points in " (text::wrap(repository)) }
        @if all.is_empty() { p.muted { "None." } }
        @else { (layout::table(["Time", "Kind", "State", "Copy", "Actions"], shown.iter().map(cells))) (pages) }
    }
}

fn times(point: &Point<'_>) -> Markup {
    let time = |ms: i64| layout::time(Some(&format::time(ms / 1_000)), "");
    html! { (time(point.start_ms)) @if point.kind != Kind::Snapshot { " to " (time(point.end_ms)) } }
}

fn kind(repository: &str, point: &Point<'_>, has_namesakes: bool) -> Markup {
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

fn state(point: &Point<'_>) -> Markup {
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

fn actions(visit: &Visit, repository: &str, point: &Point<'_>) -> Markup {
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

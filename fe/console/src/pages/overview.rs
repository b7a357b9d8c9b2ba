//! The first screen: which databases are protected, most urgent first.

use super::snapshot_url;
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::format;
use crate::layout::{self, Page, Section, Tone};
use axum::response::Response;
use maud::{Markup, html};

pub(crate) async fn page(visit: Visit) -> Response {
    let content = visit.read("SHOW PROC '/protection'").await.map(|table| content(&visit, &table));
    Page { section: Section::Overview, title: "Is my data safe?", refresh: Some(15) }.render(&visit, content)
}

fn tone(row: Row<'_>) -> Tone {
    match row.get("Status") {
        "OK" => Tone::Good,
        "EMPTY" => Tone::Neutral,
        "WARNING" | "UNKNOWN" => Tone::Warning,
        _ => Tone::Bad,
    }
}

fn content(visit: &Visit, table: &Table) -> Markup {
    if table.is_empty() {
        return layout::empty("There are no databases yet. Create one with a MySQL client:", "CREATE DATABASE shop;");
    }
    let rows: Vec<Row<'_>> = table.rows().collect();
    let count = |wanted: Tone| rows.iter().filter(|row| tone(**row) == wanted).count();
    let (bad, doubtful, good) = (count(Tone::Bad), count(Tone::Warning), count(Tone::Good));
    let total = format::count(bad + doubtful + good, "database");
    let (overall, verdict) = match (bad, doubtful, good) {
        (0, 0, 0) => (Tone::Neutral, "There are no tables to back up yet.".to_owned()),
        (0, 0, _) => {
            let has_notes = rows.iter().any(|row| tone(*row) == Tone::Good && !row.get("Detail").is_empty());
            let notes = if has_notes { " See the notes below." } else { "" };
            (Tone::Good, format!("Yes. Every database has a current backup with no known damage.{notes}"))
        }
        (0, _, _) => (Tone::Warning, format!("Check {doubtful} of {total}.")),
        _ => (Tone::Bad, format!("No. At risk: {bad} of {total}.")),
    };
    let (shown, pages) = layout::paged(visit, "/", &rows);
    let headings = ["Database", "Status", "Last backup", "Next run", "Last verified", "Size", "Actions"];
    html! {
        p.verdict.(overall.class()) { (verdict) }
        (layout::table(headings, shown.iter().copied().map(cells)))
        (pages)
    }
}

fn cells(row: Row<'_>) -> [Markup; 7] {
    let (name, repository) = (row.get("DbName"), row.get("Repository"));
    let snapshot = snapshot_url(repository, row.get("Snapshot"), row.get("Timestamp"));
    [
        html! { strong { (name) } },
        html! { (layout::badge(tone(row), row.get("Status"))) small.lines { (row.get("Detail")) } },
        html! {
            @if let Some(age) = row.number("AgeSeconds") {
                a href=(snapshot) title=(row.get("LastBackup")) { (format::duration(age)) " ago" }
                small { (row.get("Snapshot")) " in " (repository) }
            } @else { span.muted { "none" } }
        },
        layout::time(row.optional("NextRun"), "not scheduled"),
        html! {
            (layout::time(row.optional("LastVerified"), "never"))
            @if row.get("Status") == "DAMAGED" { small { "damage found" } }
            @if let Some(checked) = row.optional("LastChecked").filter(|_| row.optional("LastVerified").is_none()) {
                small { "partly checked " (checked) }
            }
        },
        html! { span.figure { (format::bytes(row.number("DataBytes").unwrap_or(0))) } },
        html! {
            div.buttons {
                a.button href=(url("/backup", &[("database", name), ("repository", repository)]))
                    aria-label={ "Back up now: " (name) } { "Back up now" }
                @if !repository.is_empty() { a.button href=(snapshot) aria-label={ "Restore: " (name) } { "Restore" } }
            }
        },
    ]
}

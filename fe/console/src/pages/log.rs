//! A repository's log, newest first.

use crate::cluster::Row;
use crate::console::Visit;
use crate::layout::{self, Page, Section, Tone};
use crate::{format, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Html, html};

const MAX_ENTRIES: usize = 1_000;
const DAY_MS: i64 = 86_400_000;

pub(crate) async fn page(visit: Visit) -> Response {
    let (fields, now_ms) = (&visit.fields, format::now_ms());
    let day = |field: &str, ms: i64| fields.required(field).map_or_else(|_| format::day(ms), str::to_owned);
    let (from, until, only_weakening) =
        (day("from", now_ms - DAY_MS), day("until", now_ms), !fields.get("weakens").is_empty());
    let form = html! {
        form.filters method="get" action="/log" {
            input type="hidden" name="repository" value=(fields.get("repository"));
            label { "From" input type="date" name="from" value=(from); }
            label { "Until" input type="date" name="until" value=(until); }
            label { "Entries"
                select name="weakens" { option value="" { "All" } option value="true" selected[only_weakening] { "Protection reduced" } }
            }
            div { button { "Filter" } }
        }
    };
    let title = format!("Log of {}", fields.get("repository"));
    let content = content(&visit, [&from, &until], only_weakening).await;
    Page { section: Section::Repositories, title: &title, refresh: None }.render_slow(&visit, &form, content)
}

async fn content(visit: &Visit, days: [&str; 2], only_weakening: bool) -> Result<Option<Html>> {
    let name = visit.fields.required("repository")?;
    super::find_repository(&visit.read("SHOW REPOSITORIES").await?, name)?;
    let read = visit.start(&sql::log(name, days, only_weakening, MAX_ENTRIES))?;
    let Some(table) = visit.wait(read).await.transpose()? else { return Ok(None) };
    let rows: Vec<Row<'_>> = table.rows().collect();
    let (shown, pages) = layout::paged(visit, "/log", &rows);
    Ok(Some(html! {
        @if rows.is_empty() { p.muted { "No entry matches." } }
        @else { (layout::table(["Time", "What", "Outcome", "By", "Detail"], shown.iter().copied().map(cells))) (pages) }
        @if rows.len() == MAX_ENTRIES { p.muted { "These are the newest " (MAX_ENTRIES) " entries. Choose fewer days, or use SHOW BACKUP LOG." } }
    }))
}

fn cells(row: Row<'_>) -> [Html; 5] {
    let tone = match row.get("Outcome") {
        "OK" => Tone::Good,
        "FAILED" | "DAMAGED" => Tone::Bad,
        _ => Tone::Warning,
    };
    [
        layout::time(row.optional("Time"), ""),
        html! { strong { (row.get("Kind")) } " " (text::wrap(row.get("Database"))) small { (text::wrap(row.get("Snapshot"))) } },
        html! {
            (layout::badge(tone, row.get("Outcome")))
            @if row.get("Weakens") == "true" { " " (layout::badge(Tone::Warning, "PROTECTION REDUCED")) }
            @if row.get("Stored") == "false" { small { "not yet in the repository" } }
        },
        html! { (text::wrap(row.get("User"))) @if let Some(name) = row.optional("Schedule") { small { "schedule " (text::wrap(name)) } } },
        text::notes(row.get("Detail")),
    ]
}

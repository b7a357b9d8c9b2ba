//! The jobs of all kinds and databases, with filters.

use crate::cluster::Table;
use crate::console::Visit;
use crate::job::{Job, UNFINISHED};
use crate::layout::{self, PAGE_ROWS, Page, Section};
use crate::{sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Html, html};

/// The form fields, which are also the filters of `SHOW PROC '/jobs/list'`.
const FILTERS: [&str; 5] = ["database", "kind", "activity", "repository", "label"];
const KINDS: [(&str, &str); 6] = [
    ("BACKUP", "Backup"),
    ("RESTORE", "Restore"),
    ("VERIFY", "Verify or drill"),
    ("DRILL", "Drill"),
    ("REPAIR", "Repair"),
    ("COPY", "Copy"),
];
const OUTCOMES: [(&str, &str); 8] = [
    (UNFINISHED, "Not ended"),
    ("STALLED", "Stalled"),
    ("PAUSED", "Paused"),
    ("FINISHED", "Finished"),
    ("FAILED", "Failed"),
    ("DAMAGED", "Damage found"),
    ("CANCELLED", "Cancelled"),
    ("YIELDED", "Yielded"),
];

pub(crate) async fn page(visit: Visit) -> Response {
    let page = Page { section: Section::Jobs, title: "Jobs", refresh: Some(2) };
    // Both reads only fill the form's lists. `content` reports what keeps them from working.
    let (databases, repositories, content) =
        tokio::join!(visit.read("SHOW DATABASES"), visit.read("SHOW REPOSITORIES"), content(&visit));
    let form = repositories.ok().map(|repositories| form(&visit, &databases.unwrap_or_default(), &repositories));
    page.render_below(&visit, &form.unwrap_or_default(), content)
}

fn form(visit: &Visit, databases: &Table, repositories: &Table) -> Html {
    let select = |title: &str, field: &str, options: &[(&str, &str)]| {
        let chosen = visit.fields.get(field);
        html! {
            label { (title)
                select name=(field) {
                    option value="" { "All" }
                    @for (value, name) in options { option value=(value) selected[*value == chosen] { (name) } }
                    @if !chosen.is_empty() && options.iter().all(|(value, _)| *value != chosen) { option selected { (chosen) } }
                }
            }
        }
    };
    let databases = databases.rows().map(|row| row.get("Database")).filter(|name| *name != "information_schema");
    let databases: Vec<_> = databases.map(|name| (name, name)).collect();
    let repositories: Vec<_> = repositories.rows().map(|row| (row.get("RepoName"), row.get("RepoName"))).collect();
    html! {
        form.filters method="get" action="/jobs" {
            (select("Database", "database", &databases))
            (select("Kind", "kind", &KINDS))
            (select("Outcome", "activity", &OUTCOMES))
            (select("Repository", "repository", &repositories))
            label { "Label contains" input name="label" value=(visit.fields.get("label")); }
            div.buttons { button { "Filter" } @if is_filtered(visit) { a href="/jobs" { "Clear" } } }
        }
    }
}

fn is_filtered(visit: &Visit) -> bool {
    FILTERS.iter().any(|name| !visit.fields.get(name).trim().is_empty())
}

async fn content(visit: &Visit) -> Result<Html> {
    let page = visit.fields.get("page").parse::<usize>().unwrap_or(1).max(1);
    // One more row than is shown tells whether there is a next page.
    let (offset, limit) = ((page - 1).saturating_mul(PAGE_ROWS).to_string(), (PAGE_ROWS + 1).to_string());
    let mut filters = FILTERS.map(|name| (name, visit.fields.get(name))).to_vec();
    filters.extend([("offset", offset.as_str()), ("limit", limit.as_str())]);
    let table = visit.read(&sql::job_list(&filters)?).await?;
    if table.is_empty() && page == 1 {
        return Ok(html! {
            div.empty {
                @if is_filtered(visit) { p { "No job matches these filters." } }
                @else { p { "No job has run yet. Start a backup from the " a href="/" { "overview" } "." } }
            }
        });
    }
    let (unfinished, ended): (Vec<Job<'_>>, Vec<Job<'_>>) =
        table.rows().take(PAGE_ROWS).map(Job).partition(|job| job.is_unfinished());
    let backends = if unfinished.is_empty() { Table::default() } else { visit.read("SHOW BACKENDS").await? };
    let has_more = table.rows().len() > PAGE_ROWS;
    Ok(html! {
        @if !unfinished.is_empty() { h2 { "Not ended" } }
        @for job in &unfinished { (job.card(visit, &backends, false)) }
        @if !ended.is_empty() {
            h2 { "Ended" }
            (layout::table(["Job", "Outcome", "Started", "Ended", "Data"], ended.iter().copied().map(cells)))
        }
        @if page > 1 || has_more {
            nav.pages aria-label="Pages" {
                @if page > 1 { (layout::page_link(visit, "/jobs", "Newer", page - 1)) }
                span { "Page " (page) }
                @if has_more { (layout::page_link(visit, "/jobs", "Older", page.saturating_add(1))) }
            }
        }
    })
}

fn cells(job: Job<'_>) -> [Html; 5] {
    let row = job.0;
    [
        html! { (job.link()) @if row.optional("DbName").is_some() { small { "Repository " (text::wrap(row.get("Repository"))) } } },
        html! {
            (job.badge())
            @if let Some(cause) = job.cause() { div.note { (text::message(cause)) } }
            (text::notes(row.get("Warnings")))
        },
        layout::time(row.optional("CreateTime"), ""),
        layout::time(row.optional("FinishedTime"), ""),
        job.data(),
    ]
}

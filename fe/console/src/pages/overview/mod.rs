//! The first screen: whether the data is safe, what is running, and which databases need attention.

mod verdict;

use super::protection;
use super::repair_button;
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::job::{Job, UNFINISHED};
use crate::layout::{self, PAGE_ROWS, Page, Section, Tone};
use crate::reads::Read;
use crate::{format, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Html, html};
use std::collections::HashMap;
use std::sync::Arc;
use verdict::Database;

const MAX_JOBS: usize = 10;
const PROTECTION: &str = "SHOW PROC '/protection'";
const PROBLEMS: &str = "SHOW PROC '/problems'";
const STANDBYS: &str = "SHOW PROC '/standbys'";

pub(crate) async fn page(visit: Visit) -> Response {
    let page = Page { section: Section::Overview, title: "Is my data safe?", refresh: Some(10) };
    // The second statement needs the same privilege as the page. `content` reports what keeps them from working.
    let (databases, allowed) = tokio::join!(visit.read("SHOW DATABASES"), visit.read("SHOW NOTIFICATIONS"));
    let is_large = allowed.is_ok() && databases.is_ok_and(|table| table.rows().len() > PAGE_ROWS);
    let form = html! {
        @if is_large {
            form.toolbar.spaced method="get" action="/" {
                input name="find" value=(visit.fields.get("find")) aria-label="Part of a database's name" placeholder="Database";
                button { "Find" }
            }
        }
    };
    page.render_slow(&visit, &form, content(&visit, is_large).await)
}

/// Runs the statements side by side. Only a large cluster's page may show a recent result instead of waiting.
async fn read_all<const N: usize>(
    visit: &Visit,
    statements: [&str; N],
    is_large: bool,
) -> Result<Option<[Result<Arc<Table>>; N]>> {
    let start = |sql: &&str| {
        if is_large { visit.start_again(sql) } else { Ok(Read::start(&visit.console.cluster, &visit.who, sql)) }
    };
    let mut results = Vec::new();
    for mut read in statements.iter().map(start).collect::<Result<Vec<_>>>()? {
        results.push(if is_large { visit.wait_or_recent(read).await } else { Some(read.result().await) });
    }
    Ok(results.into_iter().collect::<Option<Vec<_>>>().and_then(|all| all.try_into().ok()))
}

async fn content(visit: &Visit, is_large: bool) -> Result<Option<Html>> {
    let unfinished = sql::job_list(&[("activity", UNFINISHED), ("limit", &(MAX_JOBS + 1).to_string())])?;
    let Some([protection, jobs, standbys]) = read_all(visit, [PROTECTION, &unfinished, STANDBYS], is_large).await?
    else {
        return Ok(None);
    };
    // Stalled jobs and late standbys are among the problems, so these two tables may stay empty.
    let (protection, jobs, standbys) = (protection?, jobs.unwrap_or_default(), standbys.unwrap_or_default());
    // The problems come second, so that they rest on what the first statement has just read.
    let Some([problems]) = read_all(visit, [PROBLEMS], is_large).await? else { return Ok(None) };
    let has_problems = !problems.as_ref().is_ok_and(|table| table.is_empty());
    let database = |row| Database { row, tone: protection::tone(row) };
    let mut all: Vec<Database<'_>> = protection.rows().map(database).collect();
    all.sort_by_key(|one| (!protection::is_unreadable(one.row), one.tone != Tone::Bad));
    let part = visit.fields.get("find").trim().to_lowercase();
    let found: Vec<Database<'_>> =
        all.iter().copied().filter(|one| one.row.get("DbName").to_lowercase().contains(&part)).collect();
    let (shown, pages) = layout::paged(visit, "/", &found);
    let mut first_of_group = HashMap::new();
    let rows = Vec::from_iter(shown.iter().map(|Database { row, .. }| {
        let first = *first_of_group.entry(protection::problem_group(*row)).or_insert(row.get("DbName"));
        cells(visit, *row, Some(first).filter(|first| *first != row.get("DbName")))
    }));
    let [loss, copy, restore] = protection::QUESTIONS;
    Ok(Some(html! {
        @if !all.is_empty() || has_problems { (verdict::render(&all, &problems)) }
        @if !jobs.is_empty() {
            h2 { "Jobs" }
            (layout::table(["Job", "State", "Progress"], jobs.rows().take(MAX_JOBS).map(|row| job_cells(Job(row)))))
            @if jobs.rows().len() > MAX_JOBS { p { a href=(url("/jobs", &[("activity", UNFINISHED)])) { "More jobs" } } }
        }
        @if all.is_empty() {
            (layout::empty("There are no databases yet. Create one with a MySQL client:", "CREATE DATABASE shop;"))
        } @else {
            h2 { "Databases" }
            @if found.is_empty() { p.muted { "No database has such a name." } }
            @else { (layout::table(["Database", "Status", loss, copy, restore, "Actions"], rows.into_iter())) }
            (pages)
        }
        @if !standbys.is_empty() {
            h2 #standbys { "Standbys" }
            (layout::table(["Database", "Status", "Lag", "Recovery point"], standbys.rows().map(standby_cells)))
        }
    }))
}

fn cells(visit: &Visit, row: Row<'_>, explained_by: Option<&str>) -> [Html; 6] {
    let (name, repository) = (row.get("DbName"), row.get("Repository"));
    let (timeline, place) = (url("/timeline", &[("database", name)]), [("database", name), ("repository", repository)]);
    let can_repair = row.get("Status") == "DAMAGED" && row.optional("SnapshotBytes").is_some();
    let [loss, copy, restore] = protection::answers(visit, row);
    [
        html! {
            a href=(timeline) aria-label={ "Timeline of " (name) } { strong { (text::wrap(name)) } }
            small { (layout::bytes(row.number("DataBytes").unwrap_or(0))) }
        },
        protection::status(row, explained_by),
        loss,
        copy,
        restore,
        html! {
            div.buttons {
                (protection::lost_tablets_button(row))
                @if can_repair { (repair_button(visit, repository, row.get("Snapshot"), row.get("Timestamp"))) }
                (layout::link_button("/backup", &place, "Back up now", name))
                a.button href=(timeline) aria-label={ "Restore: " (name) } { "Restore" }
            }
        },
    ]
}

fn job_cells(job: Job<'_>) -> [Html; 3] {
    [
        job.link(),
        html! { (job.badge()) @if let Some(cause) = job.cause() { div.note { (text::message(cause)) } } },
        job.progress(),
    ]
}

fn standby_cells(row: Row<'_>) -> [Html; 4] {
    let (name, status) = (row.get("DbName"), row.get("Status"));
    let (tone, note) = match status {
        "CURRENT" => (Tone::Good, ""),
        "WAITING" => (Tone::Busy, "Its first pass has not finished."),
        _ => (Tone::Warning, "Check that cofferctl migrate is running, and see the jobs of this database."),
    };
    [
        html! { a href=(url("/jobs", &[("database", name)])) { strong { (text::wrap(name)) } } },
        html! { (layout::badge(tone, status)) (text::notes(note)) },
        html! {
            @if let Some(lag) = row.number("LagSeconds") { span.figure { (format::duration(lag)) } }
            @if let Some(interval) = row.number("IntervalSeconds") { small { "usually a pass every " (format::duration(interval)) } }
        },
        layout::time(row.optional("RecoveryPoint"), "none"),
    ]
}

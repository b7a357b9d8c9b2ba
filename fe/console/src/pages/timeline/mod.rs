//! The timeline of one database: what can be restored, what happened recently, and the form that chooses a moment.

mod growth;
mod lists;

use super::protection;
use crate::charts::Window;
use crate::charts::timeline::{self, Mark};
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section};
use crate::points::{self, Kind, Point};
use crate::{format, sql, text};
use axum::response::Response;
use coffer_stdx::{ErrorKind, Result};
use maud::{Html, html};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::Instant;

/// The choices of how far back to show, in hours.
const PERIODS: [(&str, &str); 5] =
    [("", "Everything"), ("1", "Last hour"), ("24", "Last day"), ("168", "Last 7 days"), ("720", "Last 30 days")];
/// The shortest time that the charts show.
const MIN_WINDOW_MS: i64 = 10_000;

pub(crate) async fn page(visit: Visit) -> Response {
    let title = format!("Timeline of {}", visit.fields.get("database"));
    let page = Page { section: Section::Overview, title: &title, refresh: None };
    page.render_slow(&visit, &Html::default(), content(&visit).await)
}

/// What this cluster knows about the database. All is empty if it has none of that name.
#[derive(Default)]
struct Live {
    protection: Table,
    /// When `protection` was asked for.
    asked: Option<Instant>,
    statements: Table,
    recycled: Table,
}

impl Live {
    async fn read(visit: &Visit, database: &str) -> Result<Option<Live>> {
        let protection = visit.start(&sql::proc(&["protection", database])?)?;
        let asked = Some(protection.started);
        let recycled = visit.read(&sql::proc(&["recycle_bin", database])?).await?;
        let statements = match visit.read(&sql::proc(&["history", database])?).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(Live { recycled, ..Live::default() })),
            read => read?,
        };
        let Some(protection) = visit.wait(protection).await.transpose()? else { return Ok(None) };
        Ok(Some(Live { protection: Arc::unwrap_or_clone(protection), asked, statements, recycled }))
    }

    fn cell(&self, column: &str) -> Option<&str> {
        self.protection.rows().next()?.optional(column)
    }

    /// The name in its newest backup, if it has been renamed since.
    fn former_name(&self) -> Option<&str> {
        self.cell("FormerName")
    }

    /// The time up to which `repository` has every change. Unknown if the page has a listing from before `protection`,
    /// because the archive may have had a gap since that listing, and its copy may have stalled.
    fn archived_ms(&self, visit: &Visit, repository: &str) -> Option<i64> {
        let age = self.asked.filter(|asked| !visit.has_result_before(*asked))?.elapsed();
        self.cell("ArchiveRepository").filter(|name| *name == repository)?;
        Some(format::now_ms() - age.as_millis() as i64 - 1_000 * self.cell("LossSeconds")?.parse::<i64>().ok()?)
    }
}

/// The recovery points of the database in one repository.
struct Listed<'a> {
    repository: &'a str,
    table: Result<Arc<Table>>,
}

impl Listed<'_> {
    fn points(&self, archived_ms: Option<i64>) -> Vec<Point<'_>> {
        self.table.as_ref().map(|table| points::parse(table, archived_ms)).unwrap_or_default()
    }

    /// The time of the last record in the archive.
    fn last_record(&self) -> Option<&str> {
        self.table.as_ref().ok()?.rows().filter(|row| row.get("Kind") == "RANGE").map(|row| row.get("EndTime")).max()
    }
}

async fn content(visit: &Visit) -> Result<Option<Html>> {
    let database = visit.fields.required("database")?;
    let repositories = visit.read("SHOW REPOSITORIES").await?;
    let Some(live) = Live::read(visit, database).await? else { return Ok(None) };
    let chosen =
        visit.fields.required("repository").ok().or(live.cell("ArchiveRepository")).or(live.cell("Repository"));
    let chosen = chosen.or_else(|| Some(repositories.rows().next()?.get("RepoName")));
    let copy = live.cell("CopyRepository").filter(|copy| Some(*copy) != chosen);
    let mut reads = Vec::new();
    for repository in chosen.into_iter().chain(copy) {
        reads.push((repository, visit.start(&sql::recovery_points(repository, database))?));
    }
    let mut listings = Vec::new();
    for (repository, read) in reads {
        let Some(table) = visit.wait_or_last_listing(read).await else { return Ok(None) };
        listings.push(Listed { repository, table });
    }
    let repository = chosen.unwrap_or_default();
    // A copy with the same last record is as current as the archive.
    let archived_ms = |listed: &Listed<'_>| {
        live.archived_ms(visit, repository).filter(|_| listed.last_record() == listings[0].last_record())
    };
    let [all, copied] =
        [0, 1].map(|at| listings.get(at).map(|listed| listed.points(archived_ms(listed))).unwrap_or_default());
    let window = window(visit, &all, &copied, &live.statements);
    // A misdated point may lie outside every window.
    let is_shown =
        |point: &&Point<'_>| visit.fields.get("hours").is_empty() || window.overlaps(point.start_ms, point.end_ms);
    let shown: Vec<Point<'_>> = all.iter().filter(is_shown).copied().collect();
    let Some(growth) = growth::render(visit, repository, &shown, window).await? else { return Ok(None) };

    let marks = |points: &[Point<'_>], is_wanted: fn(Kind) -> bool| -> Vec<Mark> {
        points.iter().filter(|point| is_wanted(point.kind)).flat_map(timeline::marks_of_point).collect()
    };
    let mut lanes = Vec::new();
    if chosen.is_some() {
        lanes.push((format!("Snapshots in {repository}"), marks(&all, |kind| kind == Kind::Snapshot)));
        let ranges = marks(&all, |kind| kind != Kind::Snapshot);
        lanes.push((format!("Continuous backup{}", if ranges.is_empty() { ": none" } else { "" }), ranges));
    }
    lanes.extend(copy.map(|copy| (format!("Copy in {copy}"), marks(&copied, |_| true))));
    lanes.push(("Statements".to_owned(), live.statements.rows().filter_map(timeline::mark_of_statement).collect()));
    let other_names: BTreeSet<&str> = all
        .iter()
        .filter_map(|point| point.row.optional("OtherNames"))
        .flat_map(|names| names.split(", "))
        .chain(live.former_name())
        .collect();
    let copy = listings
        .get(1)
        .map(|listed| lists::Second { repository: listed.repository, points: listed.table.is_ok().then_some(&copied) });
    Ok(Some(html! {
        @if let Some(row) = live.protection.rows().next() { (answers(visit, row)) }
        @else { p.notice.warning { "This cluster has no database " (text::wrap(database)) ". You can restore it from a recovery point below." } }
        @if !live.recycled.is_empty() {
            p.notice.busy {
                "The " a href=(url("/undo", &[("database", database)])) { "recycle bin" } " has "
                (format::count(live.recycled.rows().len(), "dropped or replaced object")) " of this database."
            }
        }
        @for listed in &listings {
            @if let Err(error) = &listed.table {
                div.notice.bad role="alert" { "The recovery points in " (text::wrap(listed.repository)) " are unknown." (text::message(error.message())) }
            }
        }
        @for name in other_names {
            p.notice.busy { "It also has recovery points under the name " (super::timeline_link(repository, name)) "." }
        }
        (toolbar(visit, &repositories, repository))
        div.card { (timeline::render(window, &lanes)) (moment_form(database, repository, window)) }
        (growth)
        (lists::statements(database, repository, &live.statements, &live.recycled))
        @if chosen.is_some() && listings[0].table.is_ok() { (lists::points(visit, repository, &shown, copy.as_ref())) }
    }))
}

fn window(visit: &Visit, points: &[Point<'_>], copied: &[Point<'_>], statements: &Table) -> Window {
    let dated = || points.iter().chain(copied).filter(|point| point.state() != "MISDATED");
    let statements = || statements.rows().filter_map(|row| format::parse_time_ms(row.get("Before")));
    // The axis of a cached listing ends when that was read, because the time since then would look like a gap in the archive.
    let read_ms = format::now_ms() - visit.age().as_millis() as i64;
    let last_ms = dated().map(|point| point.end_ms).chain(statements()).fold(read_ms, i64::max);
    let first_ms = match visit.fields.get("hours").parse::<u16>() {
        Ok(hours) => last_ms - i64::from(hours) * 3_600_000,
        Err(_) => dated().map(|point| point.start_ms).chain(statements()).fold(last_ms, i64::min),
    };
    Window { first_ms: first_ms.min(last_ms - MIN_WINDOW_MS), last_ms }
}

fn answers(visit: &Visit, row: Row<'_>) -> Html {
    html! {
        dl.card.facts.answers {
            div { dt { "Status" } dd { (protection::status(row, None)) (protection::lost_tablets_button(row)) } }
            @for (question, answer) in protection::QUESTIONS.into_iter().zip(protection::answers(visit, row)) {
                div { dt { (question) } dd { (answer) } }
            }
        }
    }
}

fn toolbar(visit: &Visit, repositories: &Table, repository: &str) -> Html {
    let (database, hours) = (visit.fields.get("database"), visit.fields.get("hours"));
    html! {
        div.toolbar.spaced {
            form method="get" action="/timeline" {
                input type="hidden" name="database" value=(database);
                @if !repositories.is_empty() {
                    select name="repository" aria-label="Repository" {
                        @for name in repositories.rows().map(|row| row.get("RepoName")) { option value=(name) selected[name == repository] { (name) } }
                    }
                }
                select name="hours" aria-label="Period" { @for (value, name) in PERIODS { option value=(value) selected[value == hours] { (name) } } }
                button { "Show" }
            }
            (layout::link_button("/jobs", &[("database", database)], "Jobs", database))
        }
    }
}

fn moment_form(database: &str, repository: &str, window: Window) -> Html {
    html! {
        form.toolbar.moment method="get" action="/moment" {
            input type="hidden" name="database" value=(database);
            input type="hidden" name="repository" value=(repository);
            label { "Go back to " input #time name="time" size="23" required value=(format::exact_time(window.last_ms)); " UTC" }
            button.primary { "Choose tables" }
        }
    }
}

//! One job with its controls, its error, and the damage that it found.

use crate::console::Visit;
use crate::damage::{self, DamagedObject};
use crate::fields::url;
use crate::job::Job;
use crate::layout::{self, Page, Section};
use crate::{sql, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};

const MAX_DAMAGED_OBJECTS: usize = 100;
/// Maximum snapshots, and maximum partitions, named per damaged object.
const MAX_NAMES: usize = 20;

pub(crate) async fn page(visit: Visit) -> Response {
    let title = format!("Job {}", visit.fields.get("id"));
    Page { section: Section::Jobs, title: &title, refresh: Some(2) }.render(&visit, content(&visit).await)
}

async fn content(visit: &Visit) -> Result<Html> {
    let id = sql::job_id(visit.fields.get("id"))?;
    let table = visit.read(&sql::job_list(&[("id", &id.to_string())])?).await?;
    let gone = || Error::not_found(format!("Job {id} does not exist, or is no longer among the recent jobs"));
    let row = table.rows().next().ok_or_else(gone)?;
    let (job, repository) = (Job(row), row.get("Repository"));
    let backends = if job.is_unfinished() { Some(visit.read("SHOW BACKENDS").await?) } else { None };
    let mut damaged = Vec::new();
    if job.activity() == "DAMAGED" {
        let found = visit.read(&format!("SHOW VERIFY WHERE JobId = {id}")).await?;
        damaged.extend(found.rows().flat_map(damage::objects));
    }
    Ok(html! {
        h2 { (text::wrap(&job.title())) }
        @if let Some(backends) = &backends { (job.card(visit, backends, true)) } @else {
            section.card {
                (job.badge())
                @if let Some(cause) = job.cause() { (text::message(cause)) }
                (text::notes(row.get("Warnings")))
            }
        }
        dl.card.facts {
            @if let Some(name) = row.optional("DbName") {
                div { dt { "Database" } dd { a href=(url("/jobs", &[("database", name)])) { (text::wrap(name)) } } }
            }
            div { dt { "Repository" } dd { a href=(url("/repository", &[("name", repository)])) { (text::wrap(repository)) } } }
            @if let Some(name) = row.optional("Schedule") { div { dt { "Schedule" } dd { a href="/schedules" { (text::wrap(name)) } } } }
            div { dt { "Started" } dd { (layout::time(row.optional("CreateTime"), "")) } }
            div { dt { "Ended" } dd { (layout::time(row.optional("FinishedTime"), "not yet")) } }
            @if job.activity() == "FINISHED" { div { dt { "Data" } dd { (job.data()) } } }
        }
        @if !damaged.is_empty() {
            h2 { "Damage" }
            p {
                @if row.get("Kind") == "REPAIR" { "The backends do not have what these objects held. Take a new backup. " }
                a href=(url("/repository", &[("name", repository), ("status", "damaged")])) { "Show the damaged snapshots" }
                " to repair them or to restore their intact tables."
            }
            (layout::table(["Object", "Snapshots", "Cannot be restored"], damaged.iter().take(MAX_DAMAGED_OBJECTS).map(cells)))
            @if damaged.len() > MAX_DAMAGED_OBJECTS { p { "SHOW VERIFY lists more." } }
        }
    })
}

fn cells(damaged: &DamagedObject) -> [Html; 3] {
    let names = |all: &[String]| {
        html! {
            (text::wrap(&all[..all.len().min(MAX_NAMES)].join(", ")))
            @if all.len() > MAX_NAMES { " and " (all.len() - MAX_NAMES) " more" }
        }
    };
    [
        html! { (text::wrap(&damaged.object)) (text::notes(&damaged.problem)) },
        names(&damaged.snapshots),
        names(&damaged.partitions),
    ]
}

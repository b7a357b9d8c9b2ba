//! The form that copies a snapshot, or a whole repository, to another repository.

use super::CREATE_REPOSITORY;
use crate::console::Visit;
use crate::layout::{self, Page, Section};
use crate::{actions, sql};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};

pub(crate) async fn page(visit: Visit) -> Response {
    render(&visit, None).await
}

pub(crate) async fn submit(visit: Visit) -> Response {
    match actions::submit(&visit, sql::copy(&visit.fields), "/jobs").await {
        Ok(response) => response,
        Err(error) => render(&visit, Some(&error)).await,
    }
}

async fn render(visit: &Visit, error: Option<&Error>) -> Response {
    let title = match visit.fields.get("label") {
        "" => format!("Copy repository {}", visit.fields.get("repository")),
        label => format!("Copy snapshot {label}"),
    };
    Page { section: Section::Repositories, title: &title, refresh: None }.render_form(
        visit,
        content(visit).await,
        error,
    )
}

async fn content(visit: &Visit) -> Result<Html> {
    let (source, label) = (visit.fields.required("repository")?, visit.fields.get("label"));
    let table = visit.read("SHOW REPOSITORIES").await?;
    super::find_repository(&table, source)?;
    let writable = table.rows().filter(|row| row.get("IsReadOnly") != "true").map(|row| row.get("RepoName"));
    let targets: Vec<&str> = writable.filter(|name| *name != source).collect();
    if targets.is_empty() {
        return Ok(layout::empty(
            "There is no other writable repository. Create one with a MySQL client:",
            CREATE_REPOSITORY,
        ));
    }
    let inputs = html! {
        div.card.stack {
            p {
                @if label.is_empty() { "All snapshots and the archive are copied. " }
                "Only what the target lacks is sent. To copy every new backup, give a schedule the property " code { "copy_to" } "."
            }
            label { "Target repository"
                select name="target" { @for name in targets { option value=(name) selected[name == visit.fields.get("target")] { (name) } } }
            }
            div { button.primary { "Start the copy" } }
        }
    };
    Ok(layout::form(visit, "/copy", &[("repository", source), ("label", label)], inputs))
}

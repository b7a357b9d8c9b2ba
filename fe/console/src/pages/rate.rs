//! The form that sets a repository's rate limits. It works while the repository is unreachable.

use crate::cluster::Row;
use crate::console::Visit;
use crate::layout::{self, Page, Section};
use crate::{actions, format, sql};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};

pub(crate) async fn page(visit: Visit) -> Response {
    render(&visit, None).await
}

pub(crate) async fn submit(visit: Visit) -> Response {
    match actions::submit(&visit, sql::rate(&visit.fields), "/repositories").await {
        Ok(response) => response,
        Err(error) => render(&visit, Some(&error)).await,
    }
}

async fn render(visit: &Visit, error: Option<&Error>) -> Response {
    let title = format!("Rate limit of {}", visit.fields.get("repository"));
    let page = Page { section: Section::Repositories, title: &title, refresh: None };
    page.render_form(visit, content(visit, error.is_some()).await, error)
}

/// Describes the limits in a row of SHOW REPOSITORIES or SHOW BROKER.
pub(super) fn limits(row: Row<'_>) -> Html {
    let limit = |column: &str| row.number(column).filter(|limit| *limit > 0).map(format::rate);
    let (upload, download) = (limit("MaxUploadBytesPerSecond"), limit("MaxDownloadBytesPerSecond"));
    html! {
        @if let Some(limit) = &upload { div.figure { (limit) " up" } }
        @if let Some(limit) = &download { div.figure { (limit) " down" } }
        @if upload.is_none() && download.is_none() { span.muted { "none" } }
        @else if let Some(hours) = row.optional("RateLimitHours") { small { (hours) } }
    }
}

async fn content(visit: &Visit, was_refused: bool) -> Result<Html> {
    let name = visit.fields.required("repository")?;
    let table = visit.read("SHOW REPOSITORIES").await?;
    let row = super::find_repository(&table, name)?;
    let limit = |column: &str| format::rate_property(row.number(column).unwrap_or(0));
    let (hours, zone) = row.get("RateLimitHours").rsplit_once(' ').unwrap_or_default();
    let input = |title: &str, field: &str, current: &str, placeholder: &str| {
        let value = if was_refused { visit.fields.get(field) } else { current };
        html! { label { (title) input name=(field) value=(value) placeholder=(placeholder); } }
    };
    let inputs = html! {
        div.card.stack {
            p { "The limits apply to all jobs on this repository, also to running ones. Write them as 512K, 100M or 2G." }
            (input("Upload, bytes per second", "upload", &limit("MaxUploadBytesPerSecond"), "unlimited"))
            (input("Download, bytes per second", "download", &limit("MaxDownloadBytesPerSecond"), "unlimited"))
            (input("Only during these hours, such as 08:00-18:00", "hours", hours, "all day"))
            (input("Time zone of the hours, such as Europe/Berlin", "zone", zone, "UTC"))
            div { button.primary { "Set limits" } }
        }
    };
    Ok(layout::form(visit, "/rate", &[("repository", name)], inputs))
}

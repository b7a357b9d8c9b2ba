//! The form that attaches a snapshot as a read-only database.

use crate::console::Visit;
use crate::layout::{self, Page, Section};
use crate::{actions, format, sql, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};

const PERIODS: [(&str, &str); 3] = [("1 DAY", "a day"), ("1 HOUR", "an hour"), ("7 DAY", "a week")];

pub(crate) async fn page(visit: Visit) -> Response {
    render(&visit, None).await
}

pub(crate) async fn submit(visit: Visit) -> Response {
    let attach = async { actions::run(&visit, &[sql::undo::attach(&visit.fields)?], "Done", "/undo").await };
    match attach.await {
        Ok(response) => response,
        Err(error) => render(&visit, Some(&error)).await,
    }
}

async fn render(visit: &Visit, error: Option<&Error>) -> Response {
    let title = format!("Attach {}", visit.fields.get("label"));
    Page { section: Section::Undo, title: &title, refresh: None }.render_form(visit, content(visit).await, error)
}

async fn content(visit: &Visit) -> Result<Html> {
    let fields = &visit.fields;
    let repositories = visit.read("SHOW REPOSITORIES").await?;
    let repository = super::find_repository(&repositories, fields.required("repository")?)?;
    let suffix = format::name_suffix(format::parse_timestamp(fields.get("timestamp")).unwrap_or(0) * 1_000);
    let name =
        fields.required("name").map_or_else(|_| format::suffixed(fields.get("database"), &suffix), str::to_owned);
    let inputs = html! {
        div.card.stack {
            p { "Queries read the snapshot straight from " (text::wrap(repository.get("Location"))) ". Nothing is restored, and no live table changes." }
            label { "Name of the read-only database" input name="name" value=(name) required; }
            label { "Detach it after"
                select name="expire_after" { @for (value, name) in PERIODS { option value=(value) selected[value == fields.get("expire_after")] { (name) } } }
            }
            div { button.primary { "Attach" } }
        }
    };
    Ok(layout::form(
        visit,
        "/attach",
        &["repository", "label", "timestamp"].map(|field| (field, fields.get(field))),
        inputs,
    ))
}

//! The form that starts a backup.

use super::CREATE_REPOSITORY;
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
    match actions::submit(&visit, sql::backup(&visit.fields), "/jobs").await {
        Ok(response) => response,
        Err(error) => render(&visit, Some(&error)).await,
    }
}

async fn render(visit: &Visit, error: Option<&Error>) -> Response {
    let title = format!("Back up {}", visit.fields.get("database"));
    Page { section: Section::Overview, title: &title, refresh: None }.render_form(visit, content(visit).await, error)
}

async fn content(visit: &Visit) -> Result<Html> {
    let fields = &visit.fields;
    let database = fields.required("database")?;
    // Run only to check that the database exists; the result is unused.
    visit.read(&sql::backups(database)).await?;
    let table = visit.read("SHOW REPOSITORIES").await?;
    let writable: Vec<&str> =
        table.rows().filter(|row| row.get("IsReadOnly") != "true").map(|row| row.get("RepoName")).collect();
    if writable.is_empty() {
        return Ok(layout::empty(
            "There is no writable repository. Create one with a MySQL client:",
            CREATE_REPOSITORY,
        ));
    }
    let label =
        fields.required("label").map_or_else(|_| format::default_label(coffer_stdx::time::now_ms()), str::to_owned);
    let inputs = html! {
        div.card.stack {
            label { "Repository"
                select name="repository" {
                    @for name in writable { option value=(name) selected[name == fields.get("repository")] { (name) } }
                }
            }
            label { "Label" input name="label" value=(label) required; }
            label { "Type"
                select name="type" {
                    option value="incremental" { "Incremental: upload only what the repository lacks" }
                    option value="full" selected[fields.get("type") == "full"] { "Full: upload everything" }
                }
            }
            div { button.primary { "Back up now" } }
        }
    };
    Ok(layout::form(visit, "/backup", &[("database", database)], inputs))
}

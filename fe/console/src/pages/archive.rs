//! The page that lists the times to which a repository's databases can be restored.

use crate::cluster::Row;
use crate::console::Visit;
use crate::layout::{self, Page, Section, Tone};
use crate::{format, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Html, html};

const EXAMPLE: &str = "ALTER BACKUP SCHEDULE hourly SET PROPERTIES (\"continuous\" = \"10 SECOND\");";

pub(crate) async fn page(visit: Visit) -> Response {
    let title = format!("Restorable times in {}", visit.fields.get("repository"));
    Page { section: Section::Repositories, title: &title, refresh: None }.render_slow(
        &visit,
        &Html::default(),
        content(&visit).await,
    )
}

async fn content(visit: &Visit) -> Result<Option<Html>> {
    let repository = visit.fields.required("repository")?;
    super::find_repository(&visit.read("SHOW REPOSITORIES").await?, repository)?;
    let Some(table) = visit.wait(visit.start(&sql::archive(repository))?).await.transpose()? else { return Ok(None) };
    if table.is_empty() {
        return Ok(Some(layout::empty(
            "Only snapshots can be restored. To restore any time, make a schedule continuous:",
            EXAMPLE,
        )));
    }
    let rows: Vec<Row<'_>> = table.rows().collect();
    let (shown, pages) = layout::paged(visit, "/archive", &rows);
    Ok(Some(html! {
        (layout::table(["Database", "From", "Until", "Lag", "State"], shown.iter().map(|row| cells(repository, *row))))
        (pages)
    }))
}

fn cells(repository: &str, row: Row<'_>) -> [Html; 5] {
    let tone = match row.get("State") {
        "RESTORABLE" => Tone::Good,
        "DAMAGED" => Tone::Bad,
        _ => Tone::Warning,
    };
    [
        html! { strong { (super::timeline_link(repository, row.get("Database"))) } small { "cluster " (text::wrap(row.get("ClusterId"))) } },
        html! { (row.get("StartTime")) },
        html! { (row.get("EndTime")) },
        html! { (row.get("Lag").parse().map(format::duration).unwrap_or_default()) },
        html! { (layout::badge(tone, row.get("State"))) (text::notes(row.get("Message"))) },
    ]
}

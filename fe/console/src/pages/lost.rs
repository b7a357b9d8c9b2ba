//! Shows how a database's lost tablets would be restored, and starts that once the operator has confirmed the plan.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section, Tone};
use crate::review::Review;
use crate::{actions, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Html, html};

const ALLOW_EMPTY: &str = "allow_empty";

pub(crate) async fn page(visit: Visit) -> Response {
    let title = format!("Restore the lost tablets of {}", visit.fields.get("database"));
    let page = Page { section: Section::Overview, title: &title, refresh: None };
    let (review, plan) = match plan(&visit).await {
        Ok(planned) => planned,
        Err(error) => return page.render(&visit, Err(error)),
    };
    let mut refusal = None;
    if review.is_confirmed(&visit) {
        match actions::run(&visit, &review.statements, "Submitted", "/jobs").await {
            Ok(response) => return response,
            Err(error) => refusal = Some(error),
        }
    }
    page.render_form(&visit, Ok(content(&visit, &review, &plan)), refusal.as_ref())
}

async fn plan(visit: &Visit) -> Result<(Review, Table)> {
    let fields = &visit.fields;
    let statement = sql::restore_lost_tablets(
        fields.required("repository")?,
        fields.required("database")?,
        !fields.get(ALLOW_EMPTY).is_empty(),
    );
    let plan = visit.read(&format!("EXPLAIN {statement}")).await?;
    let effects = plan
        .rows()
        .flat_map(|row| ["Action", "Table", "Tablets", "Snapshot", "LostFrom"].map(|column| row.get(column)));
    Ok((Review::new(vec![statement], effects), plan))
}

fn content(visit: &Visit, review: &Review, plan: &Table) -> Html {
    if plan.is_empty() {
        return html! {
            p.verdict.warning {
                "No tablet counts as lost. Tablets on a backend that is down may still return: see " a href="/nodes" { "Nodes" } "."
            }
        };
    }
    let has = |action: &str| plan.rows().any(|row| row.get("Action") == action);
    let loses_rows = has("ROLL BACK") || has("EMPTY");
    let place = ["database", "repository"].map(|field| (field, visit.fields.get(field)));
    let shown = html! {
        @if loses_rows { p.verdict.warning { "The backup lacks the latest changes of some tablets. All other tablets stay as they are." } }
        @else if has("SKIP") { p.verdict.warning { "Some tablets stay lost." } }
        @else if has("REBUILD") { p.verdict.good { "The tablets get back exactly their rows." } }
        (layout::table(["Action", "Table", "Tablets", "Snapshot", "Changes lost", "Detail"], plan.rows().map(cells)))
        @if plan.rows().any(|row| row.get("Action") == "SKIP" && row.get("Detail").contains(ALLOW_EMPTY)) {
            p { a href=(url("/lost", &[place[0], place[1], (ALLOW_EMPTY, "true")])) { "Plan again, and empty the tablets that no backup has" } }
        }
    };
    if !loses_rows && !has("REBUILD") {
        return shown;
    }
    review.render(visit, shown, html! { a href="/" { "Back" } }, "Restore lost tablets", loses_rows)
}

fn cells(row: Row<'_>) -> [Html; 6] {
    let tone = match row.get("Action") {
        "REBUILD" => Tone::Good,
        "RUNNING" => Tone::Busy,
        "ROLL BACK" => Tone::Warning,
        _ => Tone::Bad,
    };
    [
        layout::badge(tone, row.get("Action")),
        text::wrap(row.get("Table")),
        layout::number(row.number("Tablets"), ""),
        text::wrap(row.get("Snapshot")),
        html! { @if let Some(until) = row.optional("LostUntil") { (layout::time(row.optional("LostFrom"), "the start")) " to " (layout::time(Some(until), "")) } },
        text::notes(row.get("Detail")),
    ]
}

//! Shows what a restore would change, and submits the restore once the operator has confirmed that exact plan.

use super::snapshot;
use crate::console::Visit;
use crate::layout::{self, Page, Section};
use crate::review::Review;
use crate::{actions, format, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::html;

pub(crate) async fn review_or_submit(visit: Visit) -> Response {
    match decide(&visit).await {
        Ok(response) => response,
        Err(error) => snapshot::with_error(&visit, Some(&error)).await,
    }
}

async fn decide(visit: &Visit) -> Result<Response> {
    let statement = sql::restore(&visit.fields)?;
    let plan = visit.execute(&format!("EXPLAIN {statement}")).await?.table;
    let review = Review::of_restore(vec![statement], &plan);
    if review.is_confirmed(visit) {
        return actions::run(visit, &review.statements, "Submitted", "/jobs").await;
    }
    let (fields, database) = (&visit.fields, visit.fields.get("database").trim());
    let taken = format::parse_timestamp(fields.get("timestamp")).map(format::time);
    let facts = html! {
        div { dt { "Snapshot" } dd { (text::wrap(fields.get("label"))) } }
        div { dt { "Taken" } dd { (layout::time(taken.as_deref(), "unknown")) } }
        div { dt { "Repository" } dd { (text::wrap(fields.get("repository"))) } }
    };
    let title = format!("Review restore into {database}");
    let page = Page { section: Section::Repositories, title: &title, refresh: None };
    Ok(page.render(visit, Ok(review.render_restore(visit, facts, &plan, database, "/snapshot"))))
}

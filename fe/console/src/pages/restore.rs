//! Shows what a restore would change, and submits the restore once the operator has confirmed that exact plan.

use super::snapshot;
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Page, Section, Tone};
use crate::{actions, format, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Markup, html};
use std::collections::HashSet;

/// The form field that holds the [`fingerprint`] of the plan that the operator confirmed.
const CONFIRMED: &str = "confirmed";
const MAX_PLAN_ROWS: usize = 1_000;

pub(crate) async fn review_or_submit(visit: Visit) -> Response {
    match decide(&visit).await {
        Ok(response) => response,
        Err(error) => snapshot::with_error(&visit, Some(&error)).await,
    }
}

async fn decide(visit: &Visit) -> Result<Response> {
    let statement = sql::restore(&visit.fields)?;
    let plan = visit.execute(&format!("EXPLAIN {statement}")).await?.table;
    let fingerprint = fingerprint(&statement, &plan);
    if visit.fields.get(CONFIRMED) == fingerprint {
        return actions::submit(visit, Ok(statement), "/jobs").await;
    }
    let title = format!("Review restore into {}", visit.fields.get("database").trim());
    let page = Page { section: Section::Repositories, title: &title, refresh: None };
    Ok(page.render(visit, Ok(review(visit, &statement, &plan, &fingerprint))))
}

/// Hashes the statement and the objects it creates, replaces and drops. Omits sizes, which may change after a review.
fn fingerprint(statement: &str, plan: &Table) -> String {
    let mut hasher = blake3::Hasher::new();
    let cells = plan.rows().flat_map(|row| ["Action", "Type", "Table", "Partition"].map(|column| row.get(column)));
    for text in [statement].into_iter().chain(cells) {
        hasher.update(&text.len().to_le_bytes()).update(text.as_bytes());
    }
    hasher.finalize().to_string()
}

fn is_destructive(row: &Row<'_>) -> bool {
    matches!(row.get("Action"), "REPLACE" | "DROP")
}

fn review(visit: &Visit, statement: &str, plan: &Table, fingerprint: &str) -> Markup {
    let choices: Vec<_> = visit.fields.iter().filter(|(key, _)| !["csrf", CONFIRMED].contains(key)).collect();
    let (fields, database) = (&visit.fields, visit.fields.get("database").trim());
    let is_new = plan.rows().any(|row| row.get("Action") == "CREATE" && row.get("Type") == "DATABASE");
    let taken = format::parse_timestamp(fields.get("timestamp")).map(format::time);
    let mut rows: Vec<Row<'_>> = plan.rows().filter(|row| row.get("Action") != "WARNING").collect();
    let replaced =
        rows.iter().filter(|row| is_destructive(row)).map(|row| row.get("Table")).collect::<HashSet<_>>().len();
    if rows.len() > MAX_PLAN_ROWS {
        rows.sort_by_key(|row| (!matches!(row.get("Action"), "READ" | "TOTAL"), !is_destructive(row)));
    }
    let cells = |row: &Row<'_>| {
        let tone = if is_destructive(row) { Tone::Warning } else { Tone::Neutral };
        [
            html! { (layout::badge(tone, row.get("Action"))) " " (row.get("Type").to_ascii_lowercase()) },
            html! { @if let Some(table) = row.optional("Table") { (text::wrap(&format!("{database}.{table}"))) } },
            text::wrap(row.get("Partition")),
            html! { @if let Some(bytes) = row.number("Bytes").filter(|bytes| *bytes > 0) { span.figure { (format::bytes(bytes)) } } },
            text::wrap(row.get("Detail")),
        ]
    };
    let buttons = html! {
        div.buttons {
            button formaction="/snapshot" { "Change the selection" }
            button.(if replaced > 0 { "danger" } else { "primary" }) name=(CONFIRMED) value=(fingerprint) {
                @if replaced > 0 { "Restore and replace" } @else { "Restore" }
            }
        }
    };
    html! {
        @if !visit.fields.get(CONFIRMED).is_empty() {
            p.notice.bad role="alert" { "Nothing was restored, because the database changed since the last review. Check the plan again." }
        }
        dl.card.facts {
            div { dt { "Target database" } dd { strong { (text::wrap(database)) } @if is_new { ", to be created" } @else { ", which exists" } } }
            div { dt { "Snapshot" } dd { (text::wrap(fields.get("label"))) } }
            div { dt { "Taken" } dd { (layout::time(taken.as_deref(), "unknown")) } }
            div { dt { "Repository" } dd { (text::wrap(fields.get("repository"))) } }
        }
        @if replaced > 0 {
            p.verdict.warning { "This overwrites existing tables or views in " (database) ": " (replaced) ". Overwritten rows go to the recycle bin." }
        } @else {
            p.verdict.good { "No existing data is replaced." }
        }
        @for row in plan.rows().filter(|row| row.get("Action") == "WARNING") { div.notice.warning { (text::message(row.get("Detail"))) } }
        (layout::table(["Action", "Table", "Partition", "Size", "Detail"], rows.iter().take(MAX_PLAN_ROWS).map(cells)))
        @if rows.len() > MAX_PLAN_ROWS { p { (rows.len() - MAX_PLAN_ROWS) " more rows; run EXPLAIN with the statement below to see them all." } }
        h2 { "Statement" }
        pre { (statement) ";" }
        (layout::form(visit, "/restore", &choices, buttons))
    }
}

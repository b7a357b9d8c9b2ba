//! The recycle bin with Recover, and the attached snapshots with Detach.

use super::snapshot_url;
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section};
use crate::review::Review;
use crate::{actions, format, sql, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};

const ATTACHMENTS: &str = "SHOW PROC '/attachments'";
/// The limit of `SHOW PROC '/recycle_bin'`.
const MAX_ENTRIES: usize = 1_000;

pub(crate) async fn page(visit: Visit) -> Response {
    Page { section: Section::Undo, title: "Undo", refresh: None }.render(&visit, content(&visit).await)
}

async fn content(visit: &Visit) -> Result<Html> {
    let database = visit.fields.get("database").trim();
    let (bin, attached) = (visit.read(&sql::proc(&["recycle_bin", database])?).await?, visit.read(ATTACHMENTS).await?);
    let databases = visit.read("SHOW DATABASES").await?;
    let names = || databases.rows().map(|row| row.get("Database")).filter(|name| *name != "information_schema");
    let entries: Vec<Row<'_>> = bin.rows().collect();
    let (shown, pages) = layout::paged(visit, "/undo", &entries);
    Ok(html! {
        h2 { "A wrong DELETE, UPDATE or load" }
        form.card.toolbar method="get" action="/timeline" {
            label { "Go back to an earlier moment of "
                select name="database" required { @for name in names() { option value=(name) selected[name == database] { (name) } } }
            }
            button { "Open its timeline" }
        }
        h2 { "Recycle bin" }
        @if !database.is_empty() || entries.len() > layout::PAGE_ROWS {
            form.toolbar.spaced method="get" action="/undo" {
                input name="database" value=(database) aria-label="Database" placeholder="All databases";
                button { "Filter" }
            }
        }
        @if entries.is_empty() {
            p.muted { "It is empty. It keeps what DROP, TRUNCATE, an overwrite or a restore removes without FORCE, by default for a day." }
        } @else { (layout::table(["Object", "Removed", "Size", "Actions"], shown.iter().map(|entry| cells(visit, *entry, &entries)))) (pages) }
        @if entries.len() >= MAX_ENTRIES { p.muted { "These are the newest entries. SHOW CATALOG RECYCLE BIN lists all." } }
        h2 { "Attached snapshots" }
        (attachments(visit, &attached))
    })
}

fn full_name(entry: Row<'_>) -> String {
    let (database, table, name) = (entry.get("DbName"), entry.get("TableName"), entry.get("Name"));
    match (entry.get("Type"), entry.get("State")) {
        ("Database", _) => name.to_owned(),
        ("Partition", "SWAPS_ROWS") => format!("{database}.{table}"),
        ("Partition", _) => format!("{database}.{table}, {name}"),
        _ => format!("{database}.{name}"),
    }
}

fn cells(visit: &Visit, entry: Row<'_>, all: &[Row<'_>]) -> [Html; 4] {
    let (name, state) = (full_name(entry), entry.get("State"));
    let is_alike = |other: &&Row<'_>| {
        ["Type", "DbName", "TableName", "DropTime"].iter().all(|column| other.get(column) == entry.get(column))
    };
    let together = all.iter().filter(is_alike).count();
    let needs_name = state == "NAME_TAKEN" && !sql::undo::displaces_rows(entry);
    let inputs = html! {
        div.buttons {
            @if needs_name {
                input name="as" required value=(format::suffixed(entry.get("Name"), "_recovered")) aria-label={ "New name for " (name) };
            }
            button aria-label={ "Recover: " (name) } { "Recover" }
        }
        @if needs_name { small { "Its old name is in use." } }
    };
    [
        html! {
            strong { (text::wrap(&name)) }
            small { @if state == "SWAPS_ROWS" { "earlier rows of the table" } @else { (entry.get("Type").to_lowercase()) } }
            @if together > 1 && entry.get("Type") == "Partition" {
                small { "One of " (together) " that were removed together. To get all back at once, use the timeline." }
            }
        },
        layout::time(entry.optional("DropTime"), ""),
        layout::bytes(entry.number("Bytes").unwrap_or(0)),
        match state {
            "PARENT_DROPPED" => html! { span.muted { "Its table or database is gone. Recover that first." } },
            _ => layout::form(visit, "/recover", &[("id", entry.get("Id")), ("database", entry.get("DbName"))], inputs),
        },
    ]
}

fn attachments(visit: &Visit, table: &Table) -> Html {
    let cells = |row: Row<'_>| {
        let (name, repository, label) = (row.get("DbName"), row.get("Repository"), row.get("Snapshot"));
        [
            html! { strong { (text::wrap(name)) } },
            html! { a href=(snapshot_url(repository, label, row.get("Timestamp"))) { (text::wrap(label)) } " in " (text::wrap(repository)) },
            layout::time(row.optional("ExpireTime"), ""),
            layout::button(visit, "/detach", &[("database", name)], "Detach", name),
        ]
    };
    html! {
        @if !table.is_empty() { (layout::table(["Database", "Snapshot", "Until", "Actions"], table.rows().map(cells))) }
        p.muted {
            @if table.is_empty() { "None. " }
            "An attached snapshot is a read-only database that you can query without a restore. Attach one from a timeline, or from its page under "
            a href="/repositories" { "Repositories" } "."
        }
    }
}

pub(crate) async fn recover(visit: Visit) -> Response {
    review_or_recover(&visit).await.unwrap_or_else(|error| actions::notify(&visit, &error, "/undo"))
}

async fn review_or_recover(visit: &Visit) -> Result<Response> {
    let (id, database) = (visit.fields.required("id")?, visit.fields.get("database"));
    let bin = visit.read(&sql::proc(&["recycle_bin", database])?).await?;
    let entry = bin.rows().find(|entry| entry.get("Id") == id);
    let entry = entry.ok_or_else(|| Error::not_found("Nothing was recovered: the entry has left the recycle bin"))?;
    let review =
        Review::new(sql::undo::recover(entry, visit.fields.get("as").trim())?, [entry.get("DropTime")].into_iter());
    if !sql::undo::displaces_rows(entry) || review.is_confirmed(visit) {
        return actions::run(visit, &review.statements, "Done", "/undo").await;
    }
    let plan = html! {
        p.verdict.warning {
            (text::wrap(&full_name(entry))) " gets back the rows that it had until " (layout::time(entry.optional("DropTime"), ""))
            ". Its current rows go to the recycle bin."
        }
    };
    let back = html! { a href=(url("/undo", &[("database", database)])) { "Back" } };
    let page = Page { section: Section::Undo, title: "Review recovery", refresh: None };
    Ok(page.render(visit, Ok(review.render(visit, plan, back, "Recover and replace", true))))
}

pub(crate) async fn detach(visit: Visit) -> Response {
    let detach = async {
        // The statement would also drop an ordinary database that has taken the name since the page was shown.
        let name = visit.fields.required("database")?;
        if visit.read(ATTACHMENTS).await?.rows().all(|row| row.get("DbName") != name) {
            return Err(Error::not_found(format!("Nothing was detached: '{name}' is no longer an attached snapshot")));
        }
        actions::run(&visit, &[sql::undo::detach(name)], "Done", "/undo").await
    };
    detach.await.unwrap_or_else(|error| actions::notify(&visit, &error, "/undo"))
}

//! The list of repositories, and one repository with its snapshots.

use super::{CREATE_REPOSITORY, snapshot_url};
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section, Tone};
use crate::snapshots::Snapshot;
use crate::{charts, format};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Markup, html};
use std::collections::BTreeSet;

pub(crate) async fn list(visit: Visit) -> Response {
    let content = visit.read("SHOW REPOSITORIES").await.map(|table| all(&table));
    Page { section: Section::Repositories, title: "Repositories", refresh: Some(15) }.render(&visit, content)
}

fn all(table: &Table) -> Markup {
    if table.is_empty() {
        return layout::empty("There is no repository yet. Create one with a MySQL client:", CREATE_REPOSITORY);
    }
    let cells = |row: Row<'_>| {
        let name = row.get("RepoName");
        [
            html! { a href=(url("/repository", &[("name", name)])) { strong { (name) } } },
            html! { (row.get("Location")) },
            html! {
                @if row.get("Type") == "BROKER" { "broker " (row.get("Broker")) } @else { "direct" }
                @if row.get("IsReadOnly") == "true" { ", read-only" }
            },
            html! {
                @if let Some(error) = row.optional("ErrMsg") { (layout::badge(Tone::Bad, "ERROR")) small { (error) } }
                @else { span.muted { "none" } }
            },
        ]
    };
    layout::table(["Repository", "Location", "Access", "Last error"], table.rows().map(cells))
}

pub(crate) async fn one(visit: Visit) -> Response {
    let title = format!("Repository {}", visit.fields.get("name"));
    Page { section: Section::Repositories, title: &title, refresh: None }.render(&visit, content(&visit).await)
}

async fn content(visit: &Visit) -> Result<Markup> {
    let (name, database) = (visit.fields.required("name")?, visit.fields.get("database"));
    let repositories = visit.read("SHOW REPOSITORIES").await?;
    let found = repositories.rows().find(|row| row.get("RepoName") == name);
    let found = found.ok_or_else(|| Error::not_found(format!("Repository '{name}' does not exist")))?;
    let all = visit.snapshots(found.get("RepoId"), name, !visit.fields.get("page").is_empty()).await?;
    if all.is_empty() {
        return Ok(
            html! { div.empty { p { "It has no snapshots yet. Start a backup from the " a href="/" { "overview" } "." } } },
        );
    }
    let databases: BTreeSet<&str> =
        all.iter().map(|one| one.database.as_str()).filter(|name| !name.is_empty()).collect();
    let chosen: Vec<&Snapshot> = all.iter().filter(|one| database.is_empty() || one.database == database).collect();
    let complete: Vec<&Snapshot> = chosen.iter().copied().filter(|one| !one.is_incomplete()).collect();
    let sum =
        |bytes: fn(&Snapshot) -> u64| format::bytes(complete.iter().map(|one| bytes(one)).fold(0, u64::saturating_add));
    let (shown, pages) = layout::paged(visit, "/repository", &chosen);
    let headings = ["Snapshot", "Taken", "Database", "Status", "Logical", "Stored", "Last verified"];
    Ok(html! {
        p.muted { (found.get("Location")) }
        div.toolbar {
            form method="get" action="/repository" {
                input type="hidden" name="name" value=(name);
                input type="hidden" name="page" value="1";
                select name="database" aria-label="Database" {
                    option value="" { "All databases" }
                    @for one in databases { option value=(one) selected[one == database] { (one) } }
                }
                button { "Filter" }
            }
            (layout::button(visit, "/verify", &[("repository", name), ("mode", "quick")], "Quick check", name))
            (layout::button(visit, "/verify", &[("repository", name), ("mode", "full")], "Verify every byte", name))
        }
        dl.tiles {
            div { dt { "Snapshots" } dd { (complete.len()) } }
            div { dt { "Damaged" } dd { (complete.iter().filter(|one| one.is_damaged()).count()) } }
            div { dt { "Logical size" } dd { (sum(|one| one.logical_bytes)) } }
            div { dt { "Stored by these backups" } dd { (sum(|one| one.new_bytes)) } }
        }
        div.card {
            (charts::timeline(&complete, (coffer_stdx::time::now_ms() / 1_000).cast_signed()))
            (charts::sizes(shown))
        }
        (layout::table(headings, shown.iter().map(|snapshot| cells(name, snapshot))))
        (pages)
    })
}

fn cells(repository: &str, snapshot: &Snapshot) -> [Markup; 7] {
    [
        html! {
            a href=(snapshot_url(repository, &snapshot.label, &snapshot.timestamp)) { (snapshot.label) }
            small { (snapshot.kind) @if snapshot.held { ", on hold" } }
        },
        html! { time { (format::time(snapshot.time)) } },
        html! { (snapshot.database) },
        html! {
            @if snapshot.is_incomplete() { (layout::badge(Tone::Neutral, "INCOMPLETE")) small { "running, interrupted or being deleted" } }
            @else if snapshot.is_damaged() { (layout::badge(Tone::Bad, "DAMAGED")) small.lines { (snapshot.status) } }
            @else { (layout::badge(Tone::Good, "OK")) }
        },
        html! { span.figure { (format::bytes(snapshot.logical_bytes)) } },
        html! { span.figure { (format::bytes(snapshot.new_bytes)) } },
        layout::time(Some(snapshot.verified.as_str()).filter(|time| !time.is_empty()), "never"),
    ]
}

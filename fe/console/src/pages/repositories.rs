//! The list of repositories, and one repository with its snapshots.

use super::{CREATE_REPOSITORY, find_repository, rate, repair_button, snapshot_url, timeline_link};
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section, Tone};
use crate::snapshots::{self, Snapshot};
use crate::{charts, damage, format, sql, text};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Html, html};
use std::collections::BTreeSet;

pub(crate) async fn list(visit: Visit) -> Response {
    let content = visit.read("SHOW REPOSITORIES").await.map(|table| all(&table));
    Page { section: Section::Repositories, title: "Repositories", refresh: Some(15) }.render(&visit, content)
}

fn all(table: &Table) -> Html {
    if table.is_empty() {
        return layout::empty("There is no repository yet. Create one with a MySQL client:", CREATE_REPOSITORY);
    }
    let cells = |row: Row<'_>| {
        let name = row.get("RepoName");
        [
            html! { a href=(url("/repository", &[("name", name)])) { strong { (text::wrap(name)) } } },
            text::wrap(row.get("Location")),
            html! {
                @if row.get("Type") == "BROKER" { "broker " (text::wrap(row.get("Broker"))) } @else { "direct" }
                @if row.get("IsReadOnly") == "true" { ", read-only" }
                @if let Some(progress) = row.optional("PruneProgress") { small { "Pruning: " (text::wrap(progress)) } }
            },
            html! {
                @if let Some(error) = row.optional("ErrMsg") { (layout::badge(Tone::Bad, "ERROR")) div.note { (text::message(error)) } }
                @else { span.muted { "none" } }
            },
            protection(row),
            rate::limits(row),
            html! { div.buttons { (layout::link_button("/log", &[("repository", name)], "Log", name)) (rate_link(name)) } },
        ]
    };
    layout::table(
        ["Repository", "Location", "Access", "Last error", "Protection", "Rate limit", "Actions"],
        table.rows().map(cells),
    )
}

fn protection(row: Row<'_>) -> Html {
    html! {
        div { @if row.optional("Encryption").is_some() { "encrypted" } @else { span.muted { "not encrypted" } } }
        div { @if let Some(lock) = row.optional("ObjectLock") { "Object Lock: " (lock) } @else { span.muted { "no Object Lock" } } }
    }
}

fn rate_link(name: &str) -> Html {
    layout::link_button("/rate", &[("repository", name)], "Limit rate", name)
}

pub(crate) async fn one(visit: Visit) -> Response {
    let title = format!("Repository {}", visit.fields.get("name"));
    Page { section: Section::Repositories, title: &title, refresh: None }.render_slow(
        &visit,
        &Html::default(),
        content(&visit).await,
    )
}

/// The unreadable entries that the page names. SHOW SNAPSHOT has all.
const MAX_NOTICES: usize = 10;

async fn content(visit: &Visit) -> Result<Option<Html>> {
    let name = visit.fields.required("name")?;
    let repositories = visit.read("SHOW REPOSITORIES").await?;
    let found = find_repository(&repositories, name)?;
    let (listing, size) = (visit.start(&sql::snapshots(name))?, visit.start(&sql::proc(&["repositories", name])?)?);
    let Some(listing) = visit.wait(listing).await.transpose()? else { return Ok(None) };
    let stored_bytes = visit.wait(size).await.and_then(|table| table.ok()?.rows().next()?.number("Bytes"));
    let all = snapshots::parse(&listing);
    Ok(Some(html! {
        div.muted.spaced { (text::wrap(found.get("Location"))) (protection(found)) }
        @if let Some(error) = found.optional("ErrMsg") { div.notice.bad { (text::message(error)) } }
        @for status in snapshots::unreadable_entries(&listing).into_iter().take(MAX_NOTICES) {
            div.notice.bad { (text::message(&damage::describe(status))) }
        }
        @if all.is_empty() {
            div.empty { p { "It has no snapshots. Start a backup from the " a href="/" { "overview" } "." } }
        } @else { (contents(visit, name, &all, stored_bytes)) }
    }))
}

/// `stored_bytes` is the size of all objects in the repository, if they were listed in time.
fn contents(visit: &Visit, name: &str, all: &[Snapshot], stored_bytes: Option<u64>) -> Html {
    let database = visit.fields.get("database");
    let only_damaged = visit.fields.get("status") == "damaged";
    let databases: BTreeSet<&str> =
        all.iter().map(|one| one.database.as_str()).filter(|name| !name.is_empty()).collect();
    let is_chosen =
        |one: &&Snapshot| (database.is_empty() || one.database == database) && (!only_damaged || one.is_damaged());
    let chosen: Vec<&Snapshot> = all.iter().filter(is_chosen).collect();
    let complete: Vec<&Snapshot> = chosen.iter().copied().filter(|one| !one.is_incomplete()).collect();
    let logical = complete.iter().map(|one| one.logical_bytes).fold(0, u64::saturating_add);
    let (shown, pages) = layout::paged(visit, "/repository", &chosen);
    let headings = ["Snapshot", "Taken", "Database", "Status", "Logical", "Uploaded", "Last verified"];
    html! {
        div.toolbar {
            form method="get" action="/repository" {
                input type="hidden" name="name" value=(name);
                input type="hidden" name="page" value="1";
                select name="database" aria-label="Database" {
                    option value="" { "All databases" }
                    @for one in databases { option value=(one) selected[one == database] { (one) } }
                }
                select name="status" aria-label="Status" {
                    option value="" { "Any status" }
                    option value="damaged" selected[only_damaged] { "Damaged" }
                }
                button { "Filter" }
            }
            (layout::button(visit, "/verify", &[("repository", name), ("mode", "quick")], "Quick check", name))
            (layout::button(visit, "/verify", &[("repository", name), ("mode", "full")], "Verify every byte", name))
            (rate_link(name))
            a.button href=(url("/archive", &[("repository", name)])) { "Restorable times" }
            (layout::link_button("/copy", &[("repository", name)], "Copy", name))
            (layout::link_button("/log", &[("repository", name)], "Log", name))
        }
        dl.tiles {
            div { dt { "Snapshots" } dd { (complete.len()) } }
            div { dt { "Damaged" } dd { (complete.iter().filter(|one| one.is_damaged()).count()) } }
            div { dt { "Logical size" } dd { (format::bytes(logical)) } }
            div {
                dt { "Whole repository in storage" }
                dd {
                    @if let Some(bytes) = stored_bytes { (format::bytes(bytes)) }
                    @else { (format::bytes(snapshots::estimate_stored_bytes(all))) small { "estimated from the snapshots" } }
                }
            }
        }
        div.card {
            (charts::snapshots::timeline(&complete, (coffer_stdx::time::now_ms() / 1_000).cast_signed()))
            (charts::snapshots::sizes(shown))
        }
        (layout::table(headings, shown.iter().map(|snapshot| cells(visit, name, snapshot))))
        (pages)
    }
}

fn cells(visit: &Visit, repository: &str, snapshot: &Snapshot) -> [Html; 7] {
    [
        html! {
            a href=(snapshot_url(repository, &snapshot.label, &snapshot.timestamp)) { (text::wrap(&snapshot.label)) }
            small { (snapshot.kind) @if snapshot.held { ", on hold" } }
        },
        layout::time(Some(&format::time(snapshot.time)), ""),
        html! { @if !snapshot.database.is_empty() { (timeline_link(repository, &snapshot.database)) } },
        html! {
            @if snapshot.is_incomplete() { (layout::badge(Tone::Neutral, "INCOMPLETE")) small { "running, interrupted or being deleted" } }
            @else if snapshot.is_damaged() {
                div.buttons {
                    (layout::badge(Tone::Bad, "DAMAGED"))
                    @if snapshot.state == snapshots::State::Damaged { (repair_button(visit, repository, &snapshot.label, &snapshot.timestamp)) }
                }
                (text::notes(&damage::describe(&snapshot.status)))
            }
            @else if snapshot.state == snapshots::State::Unsound { (layout::badge(Tone::Bad, "UNSOUND")) (text::notes(&snapshot.status)) }
            @else if snapshot.state == snapshots::State::LacksTablets { (layout::badge(Tone::Bad, "LACKS TABLETS")) (text::notes(&snapshot.status)) }
            @else { (layout::badge(Tone::Good, "OK")) }
        },
        html! { span.figure { (format::bytes(snapshot.logical_bytes)) } },
        html! { span.figure { (format::bytes(snapshot.new_bytes)) } },
        layout::time(Some(snapshot.verified.as_str()).filter(|time| !time.is_empty()), "never"),
    ]
}

//! The page that lists frontends, backends and brokers.

use super::rate;
use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Page, Section, Tone};
use crate::{format, text};
use axum::response::Response;
use coffer_stdx::Result;
use coffer_stdx::units::shown_bytes;
use maud::{Html, html};

/// A broker's clock is mentioned if it is off by this much.
const NOTABLE_SKEW_MS: u64 = 60_000;

pub(crate) async fn page(visit: Visit) -> Response {
    Page { section: Section::Nodes, title: "Nodes", refresh: Some(5) }.render(&visit, content(&visit).await)
}

async fn content(visit: &Visit) -> Result<Html> {
    // Only SHOW FRONTENDS works without a leader, which is when this page is needed most.
    let (frontends, backends, brokers) =
        tokio::join!(visit.read("SHOW FRONTENDS"), visit.read("SHOW BACKENDS"), visit.read("SHOW BROKER"));
    Ok(html! {
        (section("Frontends", &Ok(frontends?), ["Frontend", "State", "Metadata", "Ports", "Started", "Version"], frontend))
        (section("Backends", &backends, ["Backend", "State", "Data", "Disk", "Tasks", "Started", "Version"], backend))
        (section("Brokers", &brokers, ["Broker", "State", "Requests", "Memory", "Rate limit", "Started", "Version"], broker))
    })
}

/// A table of nodes, those with a problem first.
fn section<const N: usize>(
    title: &str,
    table: &Result<Table>,
    headings: [&str; N],
    cells: fn(Row<'_>) -> [Html; N],
) -> Html {
    let mut rows: Vec<Row<'_>> = table.iter().flat_map(Table::rows).collect();
    rows.sort_by_key(|row| (is_alive(*row), row.optional("ErrMsg").is_none()));
    html! {
        h2 { (title) }
        @if let Err(error) = table { (layout::problem(error)) }
        @else if rows.is_empty() { p.muted { "None." } }
        @else { (layout::table(headings, rows.into_iter().map(cells))) }
    }
}

fn is_alive(row: Row<'_>) -> bool {
    row.get("Alive") == "true"
}

/// `content` if the node is alive. The figures of a dead node are stale or zero.
fn if_alive(row: Row<'_>, content: Html) -> Html {
    if is_alive(row) { content } else { Html::default() }
}

fn address(row: Row<'_>, port: &str, note: &str) -> Html {
    html! { strong { (text::wrap(&format!("{}:{}", row.get("Host"), row.get(port)))) } small { (text::wrap(note)) } }
}

fn state(row: Row<'_>, heartbeat: &str) -> Html {
    let tone = if row.optional("ErrMsg").is_some() { Tone::Warning } else { Tone::Good };
    html! {
        @if is_alive(row) { (layout::badge(tone, "ALIVE")) } @else { (layout::badge(Tone::Bad, "DOWN")) }
        @if row.get("IsMaster") == "true" { " " (layout::badge(Tone::Busy, "LEADER")) }
        @if row.get("SystemDecommissioned") == "true" { " " (layout::badge(Tone::Warning, "DECOMMISSIONED")) }
        @if let Some(time) = row.optional(heartbeat).filter(|_| !is_alive(row)) { small { "Last seen " (layout::time(Some(time), "")) } }
        (text::notes(row.optional("ErrMsg").unwrap_or_default()))
    }
}

fn size(row: Row<'_>, column: &str) -> Html {
    html! { span.figure { (format::bytes(shown_bytes(row.get(column)).unwrap_or(0))) } }
}

fn count(row: Row<'_>, column: &str, noun: &str) -> String {
    format::count(row.get(column).parse().unwrap_or(0), noun)
}

fn started(row: Row<'_>) -> Html {
    if_alive(row, layout::time(row.optional("LastStartTime"), ""))
}

fn frontend(row: Row<'_>) -> [Html; 6] {
    [
        address(row, "EditLogPort", if row.get("Votes") == "Yes" { "votes" } else { "does not vote" }),
        state(row, "LastHeartbeat"),
        if_alive(
            row,
            html! { @if row.get("Lag") == "0" { "up to date" } @else { (count(row, "Lag", "change")) " behind" } },
        ),
        if_alive(row, html! { "MySQL " (row.get("QueryPort")) ", HTTP " (row.get("HttpPort")) }),
        started(row),
        text::wrap(row.get("Version")),
    ]
}

fn backend(row: Row<'_>) -> [Html; 7] {
    let fullest = row.get("MaxDiskUsedPct").trim_end_matches(" %").parse::<f64>().unwrap_or(0.0);
    [
        address(row, "HeartbeatPort", &format!("id {}", row.get("BackendId"))),
        state(row, "LastHeartbeat"),
        html! { (count(row, "TabletNum", "replica")) (if_alive(row, html! { small { (size(row, "DataUsedCapacity")) } })) },
        if_alive(
            row,
            html! { (size(row, "AvailCapacity")) " free" small { "fullest disk " (format!("{fullest:.0}%")) " used" } },
        ),
        if_alive(row, html! { (row.get("RunningTasks")) " running" }),
        started(row),
        text::wrap(row.get("Version")),
    ]
}

fn broker(row: Row<'_>) -> [Html; 7] {
    let ahead_ms = row.get("ClockAheadMs").parse::<i64>().unwrap_or(0);
    [
        address(row, "Port", row.get("Name")),
        html! {
            (state(row, "LastUpdateTime"))
            @if ahead_ms.unsigned_abs() >= NOTABLE_SKEW_MS {
                small { "Its clock is " (format::duration(ahead_ms.unsigned_abs() / 1_000)) @if ahead_ms > 0 { " ahead" } @else { " behind" } }
            }
        },
        if_alive(row, html! { (row.get("Running")) " running" small { (row.get("Waiting")) " waiting" } }),
        if_alive(row, html! { (size(row, "MemoryUsed")) " of " (size(row, "MemoryLimit")) }),
        rate::limits(row),
        started(row),
        text::wrap(row.get("Version")),
    ]
}

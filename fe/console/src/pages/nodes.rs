//! The page that lists frontends, backends and brokers.

use crate::cluster::Row;
use crate::console::Visit;
use crate::layout::{self, Page, Section, Tone};
use axum::response::Response;
use coffer_stdx::Result;
use maud::{Markup, html};

struct Kind {
    title: &'static str,
    statement: &'static str,
    port: &'static str,
    /// Columns to show besides host, port, `Alive` and `ErrMsg`; `None` for all.
    columns: Option<&'static [&'static str]>,
}

const KINDS: [Kind; 3] = [
    Kind {
        title: "Frontends",
        statement: "SHOW FRONTENDS",
        port: "EditLogPort",
        columns: Some(&["Role", "QueryPort", "HttpPort", "Lag", "LastStartTime", "LastHeartbeat", "Version"]),
    },
    Kind {
        title: "Backends",
        statement: "SHOW BACKENDS",
        port: "HeartbeatPort",
        columns: Some(&[
            "BackendId",
            "SystemDecommissioned",
            "TabletNum",
            "DataUsedCapacity",
            "AvailCapacity",
            "MaxDiskUsedPct",
            "RunningTasks",
            "LastStartTime",
            "LastHeartbeat",
            "Version",
        ]),
    },
    Kind { title: "Brokers", statement: "SHOW BROKER", port: "Port", columns: None },
];

pub(crate) async fn page(visit: Visit) -> Response {
    Page { section: Section::Nodes, title: "Nodes", refresh: Some(5) }.render(&visit, content(&visit).await)
}

async fn content(visit: &Visit) -> Result<Markup> {
    let mut sections = Vec::new();
    for kind in &KINDS {
        sections.push((kind, visit.read(kind.statement).await?));
    }
    Ok(html! {
        @for (kind, table) in &sections {
            h2 { (kind.title) }
            @if table.is_empty() { p.muted { "None." } }
            @for row in table.rows() { (card(kind, table.columns(), row)) }
        }
    })
}

fn card(kind: &Kind, columns: &[String], row: Row<'_>) -> Markup {
    let is_shown = |column: &&String| match kind.columns {
        Some(chosen) => chosen.contains(&column.as_str()),
        None => !["Host", kind.port, "Alive", "ErrMsg"].contains(&column.as_str()),
    };
    html! {
        section.card.node {
            div.heading {
                h3 { (row.get("Host")) ":" (row.get(kind.port)) }
                @if row.get("Alive") == "true" { (layout::badge(Tone::Good, "ALIVE")) } @else { (layout::badge(Tone::Bad, "DOWN")) }
                @if row.get("IsMaster") == "true" { (layout::badge(Tone::Busy, "LEADER")) }
            }
            @if let Some(error) = row.optional("ErrMsg") { p.notice.bad { (error) } }
            dl.facts {
                @for column in columns.iter().filter(is_shown) {
                    div { dt { (heading(column)) } dd { (row.optional(column).unwrap_or("–")) } }
                }
            }
        }
    }
}

fn heading(column: &str) -> String {
    let mut text = String::new();
    for letter in column.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.extend([' ', letter.to_ascii_lowercase()]);
        } else {
            text.push(letter);
        }
    }
    text
}

//! One snapshot with its tables and partitions, and the form that starts a restore.

use crate::cluster::Row;
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section, Tone};
use crate::{format, sql};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Markup, html};
use serde::Deserialize;
use std::collections::{HashMap, HashSet};

/// The `Details` column of SHOW SNAPSHOT.
#[derive(Debug, Default, Deserialize)]
struct Details {
    #[serde(default)]
    content: String,
    olap_table_list: Vec<Object>,
    view_list: Vec<Object>,
}

#[derive(Debug, Deserialize)]
struct Object {
    name: String,
    /// Partition names; `None` for a view.
    partition_names: Option<Vec<String>>,
}

/// The snapshot page. A POST comes from the restore review page and carries the restore form's earlier input.
pub(crate) async fn page(visit: Visit) -> Response {
    with_error(&visit, None).await
}

/// Renders the snapshot page with the restore form's input and, if the input was rejected, the error.
pub(super) async fn with_error(visit: &Visit, error: Option<&Error>) -> Response {
    let title = format!("Snapshot {}", visit.fields.get("label"));
    Page { section: Section::Repositories, title: &title, refresh: None }.render_form(
        visit,
        content(visit).await,
        error,
    )
}

async fn content(visit: &Visit) -> Result<Markup> {
    let table = visit.read(&sql::snapshot(&visit.fields)?).await?;
    let row = table.rows().next().ok_or_else(|| Error::not_found("The snapshot does not exist"))?;
    let repository = visit.fields.get("repository");
    let id = [("repository", repository), ("label", row.get("Snapshot")), ("timestamp", row.get("Timestamp"))];
    let details: Option<Details> = serde_json::from_str(row.get("Details")).ok();
    let (new, reused) = (row.number("NewBytes").unwrap_or(0), row.number("ReusedBytes").unwrap_or(0));
    let taken = format::parse_timestamp(row.get("Timestamp")).map(format::time);
    Ok(html! {
        @if row.get("Status") != "OK" { p.notice.bad.lines { (row.get("Status")) } }
        dl.card.facts {
            div { dt { "Repository" } dd { a href=(url("/repository", &[("name", repository)])) { (repository) } } }
            div { dt { "Database" } dd { (row.get("Database")) } }
            div { dt { "Taken" } dd { (layout::time(taken.as_deref(), "unknown")) } }
            div { dt { "Type" } dd { (row.get("Type").to_ascii_lowercase()) @if row.get("Hold") == "true" { " " (layout::badge(Tone::Neutral, "ON HOLD")) } } }
            div { dt { "Size" } dd { (format::bytes(new.saturating_add(reused))) ", " (format::bytes(reused)) " reused" } }
            div { dt { "Last verified" } dd { (layout::time(row.optional("LastVerified"), "never")) } }
        }
        div.toolbar {
            (layout::button(visit, "/verify", &[id[0], id[1], id[2], ("mode", "full")], "Verify every byte", row.get("Snapshot")))
        }
        @if row.get("Type") == "GLOBAL" {
            p { "It holds accounts, schedules and repository definitions. Restore it with RESTORE GLOBAL SNAPSHOT in a MySQL client." }
        } @else if let Some(details) = details {
            h2 { "Restore" }
            @if details.content == "METADATA_ONLY" {
                p.notice.warning { "This snapshot has table definitions but no rows. Restoring it over a table empties that table." }
            }
            (layout::form(visit, "/restore", &id, choices(visit, row, &details)))
        }
    })
}

fn choices(visit: &Visit, row: Row<'_>, details: &Details) -> Markup {
    let fields = &visit.fields;
    let is_new = fields.get("csrf").is_empty();
    let selected: HashSet<&str> = fields.iter().filter(|(key, _)| *key == "table").map(|(_, table)| table).collect();
    let given: HashMap<&str, &str> = fields.iter().collect();
    let cells = |object: &Object| {
        let (name, field) = (object.name.as_str(), format!("{}{}", sql::TARGET_PREFIX, object.name));
        [
            html! { label.check { input type="checkbox" name="table" value=(name) checked[is_new || selected.contains(name)]; (name) } },
            html! {
                @if let Some(partitions) = &object.partition_names {
                    details { summary { (format::count(partitions.len(), "partition")) } small { (partitions.join(", ")) } }
                } @else { "view" }
            },
            html! { input name=(field) value=[given.get(field.as_str())] placeholder=(name) aria-label={ "Restore " (name) " as" }; },
        ]
    };
    let objects = details.olap_table_list.iter().chain(&details.view_list);
    html! {
        div.stack {
            label { "Target database, created if it is missing"
                input name="database" required value=(if is_new { row.get("Database") } else { fields.get("database") });
            }
            label.check hidden { input #all-tables type="checkbox" checked[is_new]; "Select all" }
            (layout::table(["Table", "Content", "Restore as"], objects.map(cells)))
            label.check {
                input type="checkbox" name="replace" checked[!fields.get("replace").is_empty()];
                "Replace existing tables as a whole, even if their columns differ. Otherwise only the snapshot's partitions are replaced."
            }
            div { button.primary { "Review restore" } " " span.muted { "Nothing changes until you confirm." } }
        }
    }
}

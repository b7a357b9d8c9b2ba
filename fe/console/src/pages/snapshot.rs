//! One snapshot with its tables and partitions, and the form that starts a restore.

use super::{drill_button, repair_button};
use crate::cluster::Row;
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section, Tone};
use crate::snapshots::State;
use crate::{damage, format, sql, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};
use serde::Deserialize;
use std::collections::{BTreeSet, HashMap, HashSet};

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

async fn content(visit: &Visit) -> Result<Html> {
    let table = visit.read(&sql::snapshot(&visit.fields)?).await?;
    let row = table.rows().next().ok_or_else(|| Error::not_found("The snapshot does not exist"))?;
    let repository = visit.fields.get("repository");
    let id = [("repository", repository), ("label", row.get("Snapshot")), ("timestamp", row.get("Timestamp"))];
    let database = ("database", row.get("Database"));
    let details: Option<Details> = serde_json::from_str(row.get("Details")).ok();
    let (new, reused) = (row.number("NewBytes").unwrap_or(0), row.number("ReusedBytes").unwrap_or(0));
    let taken = format::parse_timestamp(row.get("Timestamp")).map(format::time);
    let (state, status) = (State::of(row, 0), row.get("Status"));
    let lost = match state {
        State::Ok | State::LacksTablets | State::Unsound => Some(BTreeSet::new()),
        _ => damage::lost_partitions(row, &visit.read(&sql::verifications(repository)).await?),
    };
    Ok(html! {
        @if state != State::Ok {
            div.notice.bad {
                (text::message(&damage::describe(status)))
                @if state == State::Damaged { p { "Repair rewrites damaged packs from the backends, as long as they have the same files." } }
            }
        }
        dl.card.facts {
            div { dt { "Repository" } dd { a href=(url("/repository", &[("name", repository)])) { (text::wrap(repository)) } } }
            div { dt { "Database" } dd { (text::wrap(row.get("Database"))) } }
            div { dt { "Taken" } dd { (layout::time(taken.as_deref(), "unknown")) } }
            div { dt { "Type" } dd { (row.get("Type").to_ascii_lowercase()) @if row.get("Hold") == "true" { " " (layout::badge(Tone::Neutral, "ON HOLD")) } } }
            div { dt { "Size" } dd { (format::bytes(new.saturating_add(reused))) ", " (format::bytes(reused)) " reused" } }
            div { dt { "Last verified" } dd { (layout::time(row.optional("LastVerified"), "never")) } }
        }
        div.toolbar {
            @if state == State::Damaged { (repair_button(visit, repository, row.get("Snapshot"), row.get("Timestamp"))) }
            (layout::button(visit, "/verify", &[id[0], id[1], id[2], ("mode", "full")], "Verify every byte", row.get("Snapshot")))
            @if !matches!(row.get("Type"), "GLOBAL" | "NATIVE") {
                (drill_button(visit, repository, row.get("Snapshot"), row.get("Timestamp"), row.get("Snapshot")))
                (layout::link_button("/attach", &[id[0], id[1], id[2], database], "Attach", row.get("Snapshot")))
            }
            (layout::link_button("/copy", &id[..2], "Copy", row.get("Snapshot")))
        }
        @if row.get("Type") == "GLOBAL" {
            p { "It holds accounts, schedules and repository definitions. Restore it with RESTORE GLOBAL SNAPSHOT in a MySQL client." }
        } @else if row.get("Type") == "NATIVE" {
            p { "It holds a backup of Doris or StarRocks. Write it back with " code { "cofferctl native restore" } "." }
        } @else if let Some(details) = details {
            h2 { "Restore" }
            p {
                "This restores the snapshot alone, without later changes from a continuous backup. For those, "
                a href=(url("/timeline", &[database, id[0]])) { "choose a moment on the timeline" } "."
            }
            @if details.content == "METADATA_ONLY" {
                p.notice.warning { "This snapshot has table definitions but no rows. Restoring it over a table empties that table." }
            }
            @if lost.is_none() {
                p.notice.warning { "No table is preselected, because this cluster has no complete list of the damaged ones. Verify the snapshot to get one." }
            }
            (layout::form(visit, "/restore", &id, choices(visit, row, &details, lost.as_ref())))
        }
    })
}

/// The restore form. `lost` names the partitions that cannot be restored, if they are known.
fn choices(visit: &Visit, row: Row<'_>, details: &Details, lost: Option<&BTreeSet<String>>) -> Html {
    let fields = &visit.fields;
    let is_new = fields.get("csrf").is_empty();
    let selected: HashSet<&str> = fields.all("table").collect();
    let given: HashMap<&str, &str> = fields.iter().collect();
    let cells = |object: &Object| {
        let (name, field) = (object.name.as_str(), format!("{}{}", sql::TARGET_PREFIX, object.name));
        let is_lost = |partition: &&str| {
            lost.is_some_and(|lost| {
                !lost.is_empty() && lost.contains(&format!("{}.{name}.{partition}", row.get("Database")))
            })
        };
        let damaged: Vec<&str> = object.partition_names.iter().flatten().map(String::as_str).filter(is_lost).collect();
        let is_checked = if is_new { lost.is_some() && damaged.is_empty() } else { selected.contains(name) };
        [
            html! {
                label.check {
                    input type="checkbox" name="table" value=(name) checked[is_checked];
                    span { (text::wrap(name)) @if !damaged.is_empty() { " " (layout::badge(Tone::Bad, "DAMAGED")) } }
                }
                @if !damaged.is_empty() { (text::notes(&format!("Partitions that cannot be restored: {}", damaged.join(", ")))) }
            },
            html! {
                @if let Some(partitions) = &object.partition_names {
                    details { summary { (format::count(partitions.len(), "partition")) } small { (text::wrap(&partitions.join(", "))) } }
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
            label.check hidden { input #all-tables type="checkbox" checked[is_new && lost.is_some_and(BTreeSet::is_empty)]; "Select all" }
            (layout::table(["Table", "Content", "Restore as"], objects.map(cells)))
            label.check {
                input type="checkbox" name="replace" checked[!fields.get("replace").is_empty()];
                "Replace existing tables as a whole, even if their columns differ. Otherwise only the snapshot's partitions are replaced."
            }
            div { button.primary { "Review restore" } " " span.muted { "Nothing changes until you confirm." } }
        }
    }
}

//! The page that lists notifications with their last delivery.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Page, Section, Tone};
use crate::text;
use axum::response::Response;
use maud::{Html, html};

const EXAMPLE: &str = "CREATE NOTIFICATION ops URL \"https://chat.example.com/hooks/...\";";

pub(crate) async fn page(visit: Visit) -> Response {
    let content = visit.read("SHOW NOTIFICATIONS").await.map(|table| content(&visit, &table));
    Page { section: Section::Notifications, title: "Notifications", refresh: Some(5) }.render(&visit, content)
}

fn content(visit: &Visit, table: &Table) -> Html {
    if table.is_empty() {
        return layout::empty(
            "There is no notification, so nobody hears of a failed backup. Create one with a MySQL client:",
            EXAMPLE,
        );
    }
    layout::table(
        ["Notification", "Events", "State", "Last delivery", "Actions"],
        table.rows().map(|row| cells(visit, row)),
    )
}

fn cells(visit: &Visit, row: Row<'_>) -> [Html; 5] {
    let (name, state, delivered) = (row.get("Name"), row.get("State"), row.optional("LastDeliveryTime"));
    [
        html! { strong { (text::wrap(name)) } small { (text::wrap(row.get("Url"))) } },
        text::wrap(&row.get("Events").replace(',', ", ")),
        html! {
            @match (state, delivered) {
                ("OK", None) => { (layout::badge(Tone::Neutral, "NO EVENT YET")) }
                ("OK", Some(_)) => { (layout::badge(Tone::Good, state)) }
                _ => { (layout::badge(Tone::Bad, state)) }
            }
            (text::notes(row.optional("LastError").unwrap_or_default()))
        },
        html! {
            (layout::time(delivered, "never"))
            small { (row.get("Delivered")) " delivered, " (row.get("Pending")) " waiting, " (row.get("Dropped")) " dropped" }
        },
        layout::button(visit, "/notifications", &[("name", name)], "Send a test", name),
    ]
}

//! The page that lists backup schedules.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section, Tone};
use crate::{format, text};
use axum::response::Response;
use maud::{Html, html};

const EXAMPLE: &str = "CREATE BACKUP SCHEDULE hourly FOR DATABASE shop TO safe EVERY 1 HOUR\n\
                       PROPERTIES (\"keep_last\" = \"24\", \"keep_daily\" = \"14\", \"verify_every\" = \"7 DAY\");";

pub(crate) async fn page(visit: Visit) -> Response {
    let content = visit.read("SHOW BACKUP SCHEDULES").await.map(|table| content(&visit, &table));
    Page { section: Section::Schedules, title: "Schedules", refresh: Some(5) }.render(&visit, content)
}

fn content(visit: &Visit, table: &Table) -> Html {
    if table.is_empty() {
        return layout::empty("There is no schedule yet. Create one with a MySQL client:", EXAMPLE);
    }
    let rows: Vec<Row<'_>> = table.rows().collect();
    let (shown, pages) = layout::paged(visit, "/schedules", &rows);
    let headings = ["Schedule", "When", "State", "Next run", "Last success", "Actions"];
    html! { (layout::table(headings, shown.iter().map(|row| cells(visit, *row)))) (pages) }
}

fn cells(visit: &Visit, row: Row<'_>) -> [Html; 6] {
    let (name, repository, error) = (row.get("Name"), row.get("Repository"), row.optional("LastError"));
    let action =
        |verb: &str, text: &str| layout::button(visit, "/schedules", &[("verb", verb), ("name", name)], text, name);
    let paused = row.get("State") == "PAUSED";
    let state = match (paused, error, row.get("Activity")) {
        (true, _, _) => layout::badge(Tone::Warning, "PAUSED"),
        (_, Some(_), _) => layout::badge(Tone::Bad, "FAILING"),
        (_, _, "IDLE") => layout::badge(Tone::Good, "ACTIVE"),
        (_, _, activity) => layout::badge(Tone::Busy, activity),
    };
    [
        html! {
            strong { (text::wrap(name)) }
            small {
                @if row.get("Database") == "*" { "all databases" } @else { (text::wrap(row.get("Database"))) }
                " to " a href=(url("/repository", &[("name", repository)])) { (text::wrap(repository)) }
            }
        },
        html! { (row.get("Schedule")) " (" (row.get("TimeZone")) ")" small { (text::wrap(row.get("Properties"))) } },
        html! { (state) (text::notes(error.unwrap_or_default())) },
        layout::time(row.optional("NextRun"), "none"),
        html! {
            (layout::time(row.optional("LastSuccess"), "never"))
            @if let Ok(lag) = row.get("CopyLag").parse() { small { "copy lag " (format::duration(lag)) } }
            @if let Ok(lag) = row.get("ArchiveLag").parse() {
                small { a href=(url("/archive", &[("repository", repository)])) { "archive lag " (format::duration(lag)) } }
            }
        },
        html! {
            div.buttons { (action("RUN", "Run now")) @if paused { (action("RESUME", "Resume")) } @else { (action("PAUSE", "Pause")) } }
        },
    ]
}

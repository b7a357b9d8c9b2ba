//! The step before a change: shows its plan and statements, and tells whether the operator has confirmed exactly those.

use crate::cluster::{Row, Table};
use crate::console::Visit;
use crate::layout::{self, Tone};
use crate::{format, text};
use maud::{Html, html};
use std::collections::HashSet;

/// The form field that holds the fingerprint of what the operator confirmed.
const CONFIRMED: &str = "confirmed";
const MAX_PLAN_ROWS: usize = 1_000;

#[derive(Debug)]
pub(crate) struct Review {
    pub(crate) statements: Vec<String>,
    fingerprint: String,
}

impl Review {
    /// `effects` describe what the statements would do. If they change, the operator is asked again.
    pub(crate) fn new<'a>(statements: Vec<String>, effects: impl Iterator<Item = &'a str>) -> Review {
        let mut hasher = blake3::Hasher::new();
        let mut add = |text: &str| {
            hasher.update(&text.len().to_le_bytes()).update(text.as_bytes());
        };
        statements.iter().for_each(|statement| add(statement));
        effects.for_each(add);
        Review { fingerprint: hasher.finalize().to_string(), statements }
    }

    /// For a `plan` with the columns of EXPLAIN RESTORE. Omits sizes, which may change after a review.
    pub(crate) fn of_restore(statements: Vec<String>, plan: &Table) -> Review {
        let effects = plan.rows().flat_map(|row| {
            let source = (row.get("Action") == "READ").then(|| row.get("Detail"));
            ["Action", "Type", "Table", "Partition"].map(|column| row.get(column)).into_iter().chain(source)
        });
        Review::new(statements, effects)
    }

    pub(crate) fn is_confirmed(&self, visit: &Visit) -> bool {
        // Only a POST has passed the CSRF checks.
        visit.is_post() && visit.fields.get(CONFIRMED) == self.fingerprint
    }

    /// `plan` and the statements, with `back` and a button that posts the request's fields again.
    pub(crate) fn render(&self, visit: &Visit, plan: Html, back: Html, button: &str, is_destructive: bool) -> Html {
        let choices: Vec<_> = visit.fields.iter().filter(|(key, _)| !["csrf", CONFIRMED].contains(key)).collect();
        let buttons = html! {
            div.buttons {
                (back)
                button.(if is_destructive { "danger" } else { "primary" }) name=(CONFIRMED) value=(self.fingerprint) { (button) }
            }
        };
        html! {
            @if !visit.fields.get(CONFIRMED).is_empty() {
                p.notice.bad role="alert" { "Nothing was restored, because the database changed since the last review. Check the plan again." }
            }
            (plan)
            h2 { @if self.statements.len() == 1 { "Statement" } @else { "Statements" } }
            pre { (self.statements.join(";\n")) ";" }
            (layout::form(visit, &visit.path, &choices, buttons))
        }
    }

    /// Like [`Review::render`], for a plan that restores into `database`. `change` is the path of the form before.
    pub(crate) fn render_restore(
        &self,
        visit: &Visit,
        facts: Html,
        plan: &Table,
        database: &str,
        change: &str,
    ) -> Html {
        let is_new = plan.rows().any(|row| row.get("Action") == "CREATE" && row.get("Type") == "DATABASE");
        let replaced = plan.rows().filter(is_destructive).map(|row| row.get("Table")).collect::<HashSet<_>>().len();
        let shown = html! {
            dl.card.facts {
                div { dt { "Target database" } dd { strong { (text::wrap(database)) } @if is_new { ", to be created" } @else { ", which exists" } } }
                (facts)
            }
            @if replaced > 0 {
                p.verdict.warning { "This overwrites existing tables or views in " (database) ": " (replaced) ". Overwritten rows go to the recycle bin." }
            } @else {
                p.verdict.good { "No existing data is replaced." }
            }
            (warnings(plan))
            (changes(plan, database))
        };
        let back = html! { button formaction=(change) { "Change the selection" } };
        self.render(visit, shown, back, if replaced > 0 { "Restore and replace" } else { "Restore" }, replaced > 0)
    }
}

pub(crate) fn warnings(plan: &Table) -> Html {
    html! { @for row in plan.rows().filter(|row| row.get("Action") == "WARNING") { div.notice.warning { (text::message(row.get("Detail"))) } } }
}

fn is_destructive(row: &Row<'_>) -> bool {
    matches!(row.get("Action"), "REPLACE" | "DROP")
}

fn changes(plan: &Table, database: &str) -> Html {
    let mut rows: Vec<Row<'_>> = plan.rows().filter(|row| row.get("Action") != "WARNING").collect();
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
    html! {
        (layout::table(["Action", "Table", "Partition", "Size", "Detail"], rows.iter().take(MAX_PLAN_ROWS).map(cells)))
        @if rows.len() > MAX_PLAN_ROWS { p { (rows.len() - MAX_PLAN_ROWS) " more rows; run EXPLAIN with the statement below to see them all." } }
    }
}

//! Undoes one DELETE from the table's history, and keeps what was written since.

use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section};
use crate::review::Review;
use crate::sql::deleted::{Deletion, Identity};
use crate::{actions, format, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Markup, html};

/// Later changes of other kinds may have been meant to affect the deleted rows too, or may have brought them back.
const LOADS: [&str; 4] = ["INSERT", "STREAM LOAD", "BROKER LOAD", "ADD PARTITION"];

pub(crate) async fn page(visit: Visit) -> Response {
    let page = Page { section: Section::Overview, title: "Put deleted rows back", refresh: None };
    let content = match plan(&visit).await {
        Ok(Some((Some(review), _))) if review.is_confirmed(&visit) => {
            let next = url("/timeline", &[("database", visit.fields.get("database"))]);
            match actions::run(&visit, &review.statements, "Done", &next).await {
                Ok(done) => return done,
                Err(error) => Err(error),
            }
        }
        Ok(Some((Some(review), facts))) => {
            Ok(Some(review.render(&visit, facts, Markup::default(), "Put the rows back", false)))
        }
        other => other.map(|planned| planned.map(|(_, facts)| facts)),
    };
    page.render_slow(&visit, &Markup::default(), content)
}

/// `None` while the rows are being counted. There is no review if nothing is left to put back.
async fn plan(visit: &Visit) -> Result<Option<(Option<Review>, Markup)>> {
    let (database, table) = (visit.fields.required("database")?, visit.fields.required("table")?);
    let unknown = || {
        Error::not_found(format!(
            "Cannot put the rows back, because the history of '{table}' lacks that DELETE. Choose \"Go back to just before\" in the timeline"
        ))
    };
    let at_ms = format::parse_time_ms(visit.fields.required("time")?).ok_or_else(unknown)?;
    let deletion = Deletion::new(database, table, at_ms);
    let [history, columns, definition] = deletion.facts();
    let (history, columns, definition) =
        tokio::try_join!(visit.read(&history), visit.read(&columns), visit.read(&definition))?;
    let mut later = history.rows();
    let delete = later
        .next_back()
        .filter(|row| row.get("Kind") == "DELETE" && format::parse_time_ms(row.get("Time")) == Some(at_ms));
    let (delete, later) = (delete.ok_or_else(unknown)?, Vec::from_iter(later));
    if later.iter().any(|row| row.get("Label") == deletion.label()) {
        return Ok(Some((None, html! { p.verdict.good { "The rows of this DELETE have been put back." } })));
    }
    let identity = Identity::of(&columns, definition.rows().next().map_or("", |row| row.get("Create Table")));
    let Some(counts) = visit.wait(visit.start(&deletion.counts(&identity))?).await.transpose()? else {
        return Ok(None);
    };
    let count = |column| counts.rows().next().and_then(|row| row.number(column));
    let deleted = count("deleted").filter(|deleted| Some(*deleted) == count("found")).ok_or_else(|| Error::invalid(
        "Cannot put the rows back, because some equal rows that stayed, as after DROP COLUMN. Restore the table beside the live one"));
    let deleted = deleted?;
    let missing = count("missing").unwrap_or(deleted);
    let others = Vec::from_iter(later.iter().map(|row| row.get("Kind")).filter(|kind| !LOADS.contains(kind)));
    let facts = html! {
        dl.card.facts {
            div { dt { "Table" } dd { strong { (text::wrap(&format!("{database}.{table}"))) } } }
            div { dt { "Deleted" } dd { (layout::time(Some(delete.get("Time")), "")) " by " (text::wrap(delete.get("User"))) } }
            div { dt { "Rows deleted" } dd { (format::number(deleted)) } }
            div { dt { "Rows to put back" } dd { (format::number(missing)) } }
            @if let Some(condition) = delete.optional("Condition") { div.wide { dt { "Condition" } dd { code { (text::wrap(condition)) } } } }
        }
        p.verdict.good {
            "Rows that were written after the DELETE stay."
            @if identity.replaces { " A key that was written again keeps its later version." }
        }
        @if !others.is_empty() && missing > 0 {
            p.notice.warning {
                "Later statements do not apply to the rows that come back: " (format::list(&others)) "."
                @if !identity.replaces { " If one of them has brought the rows back already, they would count twice." }
            }
        }
    };
    let review = Review::new(vec![deletion.put_back(&identity)], std::iter::empty());
    Ok(Some(((missing > 0).then_some(review), facts)))
}

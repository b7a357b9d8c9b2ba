//! Undoes one DELETE from the table's history, and keeps what was written since.

use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section};
use crate::review::Review;
use crate::sql::deleted::{Deletion, Identity};
use crate::{actions, format, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};

/// Later changes of other kinds may have been meant to affect the deleted rows too.
const LOADS: [&str; 4] = ["INSERT", "STREAM LOAD", "BROKER LOAD", "ADD PARTITION"];
/// The field that says whether to `skip` or `add` the deleted rows that match a live one.
const MATCHES: &str = "matches";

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
            Ok(Some(review.render(&visit, facts, Html::default(), "Put the rows back", false)))
        }
        other => other.map(|planned| planned.map(|(_, facts)| facts)),
    };
    page.render_slow(&visit, &Html::default(), content)
}

/// `None` while the rows are being counted. There is no review if nothing is left to put back, or a choice is open.
async fn plan(visit: &Visit) -> Result<Option<(Option<Review>, Html)>> {
    let (database, table) = (visit.fields.required("database")?, visit.fields.required("table")?);
    let unknown = || {
        Error::not_found(format!(
            "Cannot put the rows back, because the history of '{table}' lacks that DELETE. Choose \"Go back to just before\" in the timeline"
        ))
    };
    let at_ms = format::parse_time_ms(visit.fields.required("time")?).ok_or_else(unknown)?;
    let deletion = Deletion::new(database, table, at_ms);
    let [history, columns, model] = deletion.facts();
    let (history, columns, model) = tokio::try_join!(visit.read(&history), visit.read(&columns), visit.read(&model))?;
    let mut later = history.rows();
    let delete = later
        .next_back()
        .filter(|row| row.get("Kind") == "DELETE" && format::parse_time_ms(row.get("Time")) == Some(at_ms));
    let (delete, later) = (delete.ok_or_else(unknown)?, Vec::from_iter(later));
    if later.iter().any(|row| row.get("Label") == deletion.label()) {
        return Ok(Some((None, html! { p.verdict.good { "The rows of this DELETE have been put back." } })));
    }
    let identity = Identity::of(&columns, model.rows().next().ok_or_else(unknown)?.get("TABLE_MODEL"));
    let Some(counts) = visit.wait(visit.start(&deletion.counts(&identity))?).await.transpose()? else {
        return Ok(None);
    };
    let count = |column| counts.rows().next().and_then(|row| row.number(column));
    let deleted = count("deleted").filter(|deleted| Some(*deleted) == count("found")).ok_or_else(|| Error::invalid(
        "Cannot put the rows back, because the table's current columns do not distinguish the deleted rows from the remaining ones. This can happen after DROP COLUMN. Restore the table beside the live one, and copy the rows from there"));
    let deleted = deleted?;
    let (matches, choice) = (deleted.saturating_sub(count("missing").unwrap_or(0)), visit.fields.get(MATCHES));
    let (skips_live, asks) = (identity.is_unique || choice == "skip", !identity.is_unique && matches > 0);
    let missing = if skips_live { deleted - matches } else { deleted };
    let choose = |choice, text| {
        layout::link_button(
            "/deleted",
            &[("database", database), ("table", table), ("time", delete.get("Time")), (MATCHES, choice)],
            text,
            table,
        )
    };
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
            @if identity.is_unique { " A key that was written again keeps its later version." }
        }
        @if asks {
            div.notice.warning {
                p {
                    "Deleted rows that match a row which was written since: " (format::number(matches)) ". "
                    "If someone has put them back already, adding them counts them twice."
                }
                div.buttons { (choose("skip", "Leave them out")) (choose("add", "Add them too")) }
            }
        }
        @if !others.is_empty() {
            p.notice.warning { "Later statements do not apply to the rows that come back: " (format::list(&others)) "." }
        }
        @if identity.is_unique && later.iter().any(|row| row.get("Kind").ends_with(" LOAD")) {
            p.notice.warning {
                "If a later load has deleted one of these keys with a delete sign, that key comes back too. "
                "With a sequence column it may stay deleted, so that fewer rows return."
            }
        }
    };
    let review = Review::new(vec![deletion.put_back(&identity, skips_live)], std::iter::empty());
    let is_decided = !asks || matches!(choice, "skip" | "add");
    Ok(Some(((missing > 0 && is_decided).then_some(review), facts)))
}

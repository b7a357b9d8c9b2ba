//! Shows what going back to a moment would change, and does it once the operator has confirmed that exact plan.

use super::source::Source;
use super::{HISTORY, LISTED, REPOSITORY};
use crate::cluster::Table;
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section};
use crate::review::Review;
use crate::sql::moment::{Moment, Place};
use crate::{actions, format, sql, text};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::{Html, html};
use std::collections::HashSet;

/// Each table is one statement, for which the browser waits.
const MAX_TABLES_FROM_HISTORY: usize = 100;

pub(crate) async fn review_or_submit(visit: Visit) -> Response {
    match decide(&visit).await {
        Ok(response) => response,
        Err(error) => super::with_error(&visit, Some(&error)).await,
    }
}

async fn decide(visit: &Visit) -> Result<Response> {
    let (moment, tables) = (Moment::of(&visit.fields)?, Vec::from_iter(visit.fields.all("table")));
    let place =
        Place::parse(visit.fields.get("place")).ok_or_else(|| Error::invalid("Choose where to put the tables"))?;
    if tables.is_empty() {
        return Err(Error::invalid("Select at least one table or view to restore"));
    }
    if tables.iter().map(|table| moment.target_table(table, place)).collect::<HashSet<_>>().len() < tables.len() {
        return Err(Error::invalid(
            "Two tables would get the same shortened name. Choose a shorter ending, or a new database",
        ));
    }
    let database = moment.target_database(place);
    let (statements, plan, verb, next) = match visit.fields.get("source") {
        HISTORY => {
            let plan = plan_of_history(visit, &moment, &tables, place).await?;
            (moment.time_travel(&tables, place), plan, "Done", url("/timeline", &[("database", moment.database)]))
        }
        REPOSITORY => {
            let statement = moment.restore(&tables, place);
            let plan = visit.execute(&format!("EXPLAIN {statement}")).await?.table;
            (vec![statement], plan, "Submitted", url("/jobs", &[("database", &database)]))
        }
        _ => {
            return Err(Error::invalid(
                "Choose where to take the tables from. A dropped table may be in the recycle bin",
            ));
        }
    };
    let review = Review::of_restore(statements, &plan);
    if review.is_confirmed(visit) {
        return actions::run(visit, &review.statements, verb, &next).await;
    }
    let facts = html! {
        div { dt { "Moment" } dd { (layout::time(Some(&format::exact_time(moment.ms)), "")) } }
        div.wide { dt { "From" } dd { @if let Some(source) = Source::of(&plan) { (source.describe()) } @else { "The tables' history" } } }
    };
    let title = format!("Review restore into {database}");
    let page = Page { section: Section::Overview, title: &title, refresh: None };
    Ok(page.render(visit, Ok(html! { (notes(visit, &moment, &plan, place)) (review.render_restore(visit, facts, &plan, &database, "/moment")) })))
}

/// What the plan does not show: what is left out, and what remains to be done.
fn notes(visit: &Visit, moment: &Moment<'_>, plan: &Table, place: Place) -> Html {
    let chosen: HashSet<&str> = visit.fields.all("table").collect();
    let is_whole = place == Place::NewDatabase || visit.fields.get("before").is_empty();
    let left_out = Vec::from_iter(visit.fields.all(LISTED).filter(|name| is_whole && !chosen.contains(name)));
    html! {
        @if let Some(source) = Source::of(plan) { (source.warning(moment)) }
        @if !left_out.is_empty() { p.notice.warning { "Not included: " (text::wrap(&format::list(&left_out))) "." } }
        @if place != Place::Replace {
            p { "The live tables stay as they are. Afterwards, copy the rows that you need with " code { "INSERT INTO … SELECT" } "." }
        } @else if visit.fields.get("source") == HISTORY && chosen.len() > 1 {
            p.notice.warning { "The tables are replaced one after the other. If one fails, those before it stay replaced." }
        }
    }
}

/// Describes the copies out of the history in the columns of EXPLAIN RESTORE. Fails if a table's history lacks the moment.
async fn plan_of_history(visit: &Visit, moment: &Moment<'_>, tables: &[&str], place: Place) -> Result<Table> {
    if tables.len() > MAX_TABLES_FROM_HISTORY {
        return Err(Error::limit(format!(
            "Cannot copy over {MAX_TABLES_FROM_HISTORY} tables from their history at once. Select fewer"
        )));
    }
    let (live, databases) = (visit.read(&moment.rows()?).await?, visit.read("SHOW DATABASES").await?);
    let (database, mut rows) = (moment.target_database(place), Vec::new());
    let mut add = |cells: [&str; 4]| rows.push(cells.map(|cell| Some(cell.to_owned())).to_vec());
    let mut taken = Table::default();
    if databases.rows().all(|row| row.get("Database") != database) {
        add(["CREATE", "DATABASE", "", &database]);
    } else if place != Place::Replace {
        taken = visit.read(&sql::tables(&database)).await?;
    }
    for table in tables {
        let gone = || {
            Error::not_found(format!(
                "'{table}' has no history, because it is not a live table. Use the recycle bin or a repository"
            ))
        };
        let (row, target) =
            (live.rows().find(|row| row.get("Table") == *table).ok_or_else(gone)?, moment.target_table(table, place));
        let count = row.number("RowsThen").map_or_else(|| "the".to_owned(), format::number);
        let (action, detail) = match (row.optional("Message"), place) {
            (Some(why), _) => return Err(Error::invalid(why)),
            (_, Place::Replace) if row.get("LacksPartition") == "true" => {
                return Err(Error::invalid(format!(
                    "Cannot put the rows back into '{table}', because a partition was dropped. Recover it from the recycle bin first"
                )));
            }
            (_, Place::Replace) => {
                ("REPLACE", format!("{count} rows of then replace all that the table has when you confirm"))
            }
            _ if taken.rows().any(|row| row.first() == target) => {
                return Err(Error::already_exists(format!(
                    "{database}.{target} exists already. Choose another ending for the new names"
                )));
            }
            _ => ("CREATE", format!("{count} rows of then, without the table's key and partitions")),
        };
        if let Some(commits) = row.number("LaterCommits").filter(|_| place == Place::Replace) {
            add(["WARNING", "", "", &format!("This removes the later commits to '{table}', {commits} so far")]);
        }
        add([action, "TABLE", &target, &detail]);
    }
    Ok(Table::new(["Action", "Type", "Table", "Detail"].map(str::to_owned).to_vec(), rows))
}

//! Shows what going back to a moment would change, and does it once the operator has confirmed that exact plan.

use super::{HISTORY, REPOSITORY, Source};
use crate::cluster::Table;
use crate::console::Visit;
use crate::fields::url;
use crate::layout::{self, Page, Section};
use crate::review::Review;
use crate::sql::moment::{Moment, Place};
use crate::{actions, format};
use axum::response::Response;
use coffer_stdx::{Error, Result};
use maud::html;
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
            (vec![statement], plan, "Submitted", "/jobs".to_owned())
        }
        _ => {
            return Err(Error::invalid(
                "Neither a repository nor the tables' history has this moment. Choose a later one",
            ));
        }
    };
    let review = Review::of_restore(statements, &plan);
    if review.is_confirmed(visit) {
        return actions::run(visit, &review.statements, verb, &next).await;
    }
    let facts = html! {
        div { dt { "Moment" } dd { (layout::time(Some(&format::exact_time(moment.ms)), "")) } }
        div.wide { dt { "From" } dd { @if let Some(source) = Source::of(&plan) { (source.describe(&moment)) } @else { "The tables' history" } } }
    };
    let title = format!("Review restore into {database}");
    let page = Page { section: Section::Overview, title: &title, refresh: None };
    Ok(page.render(visit, Ok(review.render_restore(visit, facts, &plan, &database, "/moment"))))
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
    if databases.rows().all(|row| row.get("Database") != database) {
        add(["CREATE", "DATABASE", "", &database]);
    }
    for table in tables {
        let row = live.rows().find(|row| row.get("Table") == *table).ok_or_else(|| {
            Error::not_found(format!(
                "'{table}' has no history, because it is not a live table. Use the recycle bin or a repository"
            ))
        })?;
        if let Some(why) = row.optional("Message") {
            return Err(Error::invalid(why));
        }
        let count = |column: &str| row.number(column).map_or_else(|| "the".to_owned(), format::number);
        let (action, detail) = match place {
            Place::Replace => {
                ("REPLACE", format!("{} rows of then replace {} rows of now", count("RowsThen"), count("RowsNow")))
            }
            _ => ("CREATE", format!("{} rows of then, without the table's key and partitions", count("RowsThen"))),
        };
        add([action, "TABLE", &moment.target_table(table, place), &detail]);
    }
    Ok(Table::new(["Action", "Type", "Table", "Detail"].map(str::to_owned).to_vec(), rows))
}

//! RECOVER SET ASIDE ROWS and DISMISS SET ASIDE ROWS. Neither changes an existing table or deletes a file.

use super::answer::{Answer, RowSet};
use super::context::Context;
use super::session::Session;
use super::{ddl, insert};
use coffer_fe_cluster::backends::set_aside::{self, Group};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::history::Author;
use coffer_fe_meta::catalog::set_aside::SetAsideTable;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::{Extension, SetAsideChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_raft::authored_by;
use coffer_fe_sql::ast::{Properties, SetAsideScope};
use coffer_fe_sql::quote_identifier;
use coffer_proto::ids::{DbId, TableId, TabletId};
use coffer_stdx::time::now_ms;
use coffer_table::{Comparison, Condition, Predicate};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

/// Takes the rows whose database the catalog does not have.
const DEFAULT_DATABASE: &str = "set_aside";
/// How much of the original's name a new table's name keeps.
const NAME_CHARS: usize = 40;
/// The longest condition of a deletion that a result quotes.
const CONDITION_BYTES: usize = 4_000;
const UNLISTED: &str = "has not listed the replicas that returned to it";
const FAILED: &str = "FAILED";

pub(super) async fn recover(
    context: &Context,
    session: &Session,
    scope: SetAsideScope,
    into: Option<String>,
) -> Result<Answer> {
    let run = Run::new(context, session, &scope)?;
    into.iter().try_for_each(|name| context.meta.view(|state| state.database(name).map(drop)))?;
    in_own_task(session, run.recover(into).boxed()).await
}

pub(super) async fn dismiss(context: &Context, session: &Session, scope: SetAsideScope) -> Result<Answer> {
    in_own_task(session, Run::new(context, session, &scope)?.dismiss().boxed()).await
}

/// There the commands do not take the statement's request id, so a retry after a failover does what is left.
async fn in_own_task(session: &Session, work: BoxFuture<'static, Result<RowSet>>) -> Result<Answer> {
    let mut task = JoinSet::new();
    task.spawn(authored_by(Author { user: session.user.clone(), kind: "RECOVER".to_owned() }, work));
    let ended = task.join_next().await.and_then(Result::ok);
    ended.ok_or_else(|| Error::bug("the task for set-aside rows did not finish"))?.map(Answer::Rows)
}

struct Run {
    context: Context,
    db: Option<DbId>,
    table: Option<TableId>,
    timeout_s: u32,
    result: RowSet,
}

/// A table with set-aside rows.
struct Source<'a> {
    id: TableId,
    database: Option<&'a Database>,
    name: String,
    rows: &'a SetAsideTable,
}

impl Source<'_> {
    /// `None` if the catalog does not have it.
    fn table(&self) -> Option<&Table> {
        self.database?.tables.get(&self.id)
    }
}

impl Run {
    fn new(context: &Context, session: &Session, scope: &SetAsideScope) -> Result<Run> {
        let (state, current) = (context.meta.view(State::clone), session.database.as_deref());
        let db = scope.database.as_ref().map(|name| state.database(name)).transpose()?.map(|database| database.id);
        let table = scope.table.as_ref().map(|name| state.table(name, current)).transpose()?.map(|(_, table)| table.id);
        feature_version::check(
            &state,
            &Extension::SetAside(SetAsideChange::Dismiss { tables: Vec::new(), unlisted: BTreeSet::new() }).at(0),
        )?;
        let result = RowSet::new(["Action", "Database", "Table", "NewTable", "Rows", "Detail"]);
        Ok(Run { context: context.clone(), db, table, timeout_s: insert::timeout_s(session), result })
    }

    /// Asks the backends again. What is recorded about one that does not answer stays.
    async fn refresh(&self) -> State {
        let Context { meta, backends, config, .. } = &self.context;
        let all = meta.view(|state| state.backends.clone());
        let ids = Vec::from_iter(all.keys().copied());
        backends.acquainted(&ids, config.heartbeat_timeout()).await;
        let listings = Vec::from_iter(all.values().map(|backend| set_aside::refresh(meta, backends, backend)));
        for error in futures::future::join_all(listings).await.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "cannot list a backend's set-aside rows");
        }
        meta.view(State::clone)
    }

    fn sources<'a>(&self, state: &'a State) -> Vec<Source<'a>> {
        let mut sources = Vec::new();
        for (&id, rows) in state.extensions().lost.set_aside.tables.iter() {
            let database = rows.origin.as_ref().and_then(|(db, _)| state.databases.get(db));
            let name = database.and_then(|database| database.tables.get(&id)).map(|table| &table.name);
            let name = name.or(rows.origin.as_ref().map(|(_, name)| name)).cloned();
            if self.table.is_none_or(|table| table == id)
                && self.db.is_none_or(|db| database.is_some_and(|one| one.id == db))
            {
                sources.push(Source { id, database, name: name.unwrap_or_else(|| format!("table_{id}")), rows });
            }
        }
        sources
    }

    fn report(&mut self, action: &str, source: &Source<'_>, loaded: Option<(String, u64)>, detail: String) {
        let database = source.database.map(|database| database.name.clone());
        let (table, rows) = loaded.map(|(table, rows)| (table, rows.to_string())).unzip();
        self.result.rows.push(vec![
            Some(action.to_owned()),
            database,
            Some(source.name.clone()),
            table,
            rows,
            Some(detail),
        ]);
    }

    /// Adds a row for each backend and table in scope with returned replicas that are not listed. Returns their tablets.
    fn report_unlisted(&mut self, state: &State, action: &str) -> BTreeSet<TabletId> {
        let (lost, mut found, mut places) = (&state.extensions().lost, BTreeSet::new(), BTreeSet::new());
        for (backend, tablets) in lost.set_aside.unlisted.iter().filter(|(id, _)| state.backends.contains_key(id)) {
            for (tablet, one) in tablets.iter().filter_map(|id| Some((*id, lost.replaced.get(id)?))) {
                let database = state.databases.get(&one.db);
                let table = database.and_then(|database| database.table(&one.table)).map(|table| table.id);
                if self.db.is_none_or(|db| db == one.db) && (self.table.is_none() || self.table == table) {
                    found.insert(tablet);
                    places.insert((database.map(|database| database.name.clone()), one.table.clone(), backend));
                }
            }
        }
        for (database, table, backend) in places {
            self.result.rows.push(vec![
                Some(action.to_owned()),
                database,
                Some(table),
                None,
                None,
                Some(format!("Backend {backend} {UNLISTED}")),
            ]);
        }
        found
    }

    async fn dismiss(mut self) -> Result<RowSet> {
        let state = self.refresh().await;
        let sources = self.sources(&state);
        let unlisted = self.report_unlisted(&state, "DISMISSED");
        let tables = sources.iter().map(|source| source.id).collect();
        self.context
            .meta
            .propose(Extension::SetAside(SetAsideChange::Dismiss { tables, unlisted }).at(now_ms()))
            .await?;
        for source in &sources {
            self.report("DISMISSED", source, None, "The files stay in set_aside/ until you delete them".to_owned());
        }
        self.refresh().await;
        Ok(self.result)
    }

    async fn recover(mut self, into: Option<String>) -> Result<RowSet> {
        let (state, mut failure, mut has_loaded) = (self.refresh().await, None, false);
        if !self.report_unlisted(&state, FAILED).is_empty() {
            failure = Some(Error::unavailable(format!(
                "Cannot load set-aside rows: a backend {UNLISTED}. Start or upgrade it and check its disks, or use DISMISS SET ASIDE ROWS"
            )));
        }
        for source in self.sources(&state) {
            let current = source.table().map(|table| &table.schema);
            let (groups, unreadable) =
                set_aside::choose(&state, &self.context.backends, source.rows.copies.clone(), current).await;
            let mut errors = Vec::from_iter(unreadable.first().map(|first| {
                Error::new(first.kind(), format!("{} tablet(s) have no readable copy: {first}", unreadable.len()))
            }));
            for group in groups {
                match self.load(&source, &group, into.as_deref()).await {
                    Ok(loaded) => {
                        has_loaded = true;
                        self.report("LOADED", &source, Some(loaded), describe(&group, source.table()));
                    }
                    Err(error) => errors.push(error),
                }
            }
            for error in errors {
                let text = format!(
                    "Cannot load set-aside rows of table '{}': {error}. Correct that, and repeat the statement",
                    source.name
                );
                failure.get_or_insert_with(|| Error::new(error.kind(), text.clone()));
                self.report(FAILED, &source, None, text);
            }
        }
        self.refresh().await;
        failure.filter(|_| !has_loaded).map_or(Ok(self.result), Err)
    }

    /// Returns the new table's full name and its number of rows.
    async fn load(&self, source: &Source<'_>, group: &Group, into: Option<&str>) -> Result<(String, u64)> {
        let name = into.or(source.database.map(|database| database.name.as_str()));
        if name.is_none() {
            ddl::create_database(&self.context, DEFAULT_DATABASE, true, &Properties::new()).await?;
        }
        let database = self.context.meta.view(|state| state.database(name.unwrap_or(DEFAULT_DATABASE)).cloned())?;
        let stem = format!("{:.NAME_CHARS$}_set_aside{}", source.name, if group.is_whole { "_whole" } else { "" });
        let (mut table, mut number) = (stem.clone(), 1);
        while database.has(&table) {
            number += 1;
            table = format!("{stem}_{number}");
        }
        let rows = insert::set_aside::load(&self.context, database.id, &table, group, self.timeout_s).await?;
        Ok((format!("{}.{table}", database.name), rows))
    }
}

fn describe(group: &Group, original: Option<&Table>) -> String {
    let rows = match group.is_whole {
        true => {
            "All rows of some tablets, whose later loads cannot be told apart. The original may have some of them, and rows \
             that were deleted later"
        }
        false => "The rows of the loads that were set aside",
    };
    let deletes = if group.has_deletes { describe_deletes(group, original) } else { String::new() };
    let keys =
        if group.schema.model.is_duplicate() { "" } else { ". The original may have newer values for their keys" };
    format!("{rows}{keys}{deletes}")
}

/// A statement that rewrites rows deletes more than it was asked to, and loads the surplus again. Those rows are in the new
/// table, so its rows have to be inserted after these deletions.
fn describe_deletes(group: &Group, original: Option<&Table>) -> String {
    let partitioned = original.filter(|table| !table.partition_columns.is_empty());
    let named = group.deletes.iter().map(|(predicate, partitions)| {
        let names = partitions.iter().filter_map(|id| Some(quote_identifier(&partitioned?.partitions.get(id)?.name)));
        let place = Some(Vec::from_iter(names).join(", ")).filter(|names| !names.is_empty());
        let rows = match Vec::from_iter(predicate.conditions.iter().map(condition_text)).join(" AND ") {
            text if text.is_empty() => "all rows".to_owned(),
            text if text.len() > CONDITION_BYTES => format!("rows by a long condition on {}", columns(predicate)),
            text => format!("the rows WHERE {text}"),
        };
        format!("{rows}{}", place.map(|names| format!(" in PARTITION ({names})")).unwrap_or_default())
    });
    let unnamed = group.has_unnamed_deletes.then(|| "rows whose condition is unknown".to_owned());
    format!(
        ". Deletions were set aside too; repeat them on the original before you insert these rows. They removed {}",
        Vec::from_iter(named.chain(unnamed)).join("; ")
    )
}

fn columns(predicate: &Predicate) -> String {
    Vec::from_iter(predicate.conditions.iter().map(|one| quote_identifier(&one.column))).join(", ")
}

fn condition_text(condition: &Condition) -> String {
    let values = Vec::from_iter(condition.values.iter().map(|value| coffer_mysql::quote(value))).join(", ");
    let test = match condition.comparison {
        Comparison::Equal => format!("= {values}"),
        Comparison::NotEqual => format!("!= {values}"),
        Comparison::Less => format!("< {values}"),
        Comparison::LessOrEqual => format!("<= {values}"),
        Comparison::Greater => format!("> {values}"),
        Comparison::GreaterOrEqual => format!(">= {values}"),
        Comparison::In => format!("IN ({values})"),
        Comparison::NotIn => format!("NOT IN ({values})"),
        Comparison::IsNull => "IS NULL".to_owned(),
        Comparison::IsNotNull => "IS NOT NULL".to_owned(),
    };
    format!("{} {test}", quote_identifier(&condition.column))
}

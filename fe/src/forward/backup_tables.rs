//! Fills the `information_schema` tables about backups by running SHOW statements as the query's user.

use crate::exec::variables::CACHED_SNAPSHOTS;
use crate::exec::{Answer, Context, RowSet, Session, privilege};
use coffer_fe_meta::account::Who;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::state::State;
use coffer_fe_query::{BackupState, ShownRows, StateRequest};
use coffer_fe_schema::text;
use coffer_fe_sql::as_of;
use coffer_mysql::{quote, quote_identifier};
use futures::future::BoxFuture;

/// A condition on more databases reads all of them at once.
const MAX_SEPARATE_DATABASES: usize = 8;
const MAX_ROWS: usize = 200_000;

pub(crate) struct BackupTables(pub(crate) Context);

impl BackupState for BackupTables {
    fn read<'a>(&'a self, who: &'a Who, request: StateRequest) -> BoxFuture<'a, Result<ShownRows>> {
        Box::pin(async move {
            let mut session = Session { account: who.account.clone(), ..Session::new(0, &who.user, &who.host) };
            session.variables.insert(CACHED_SNAPSHOTS.to_owned(), "1".to_owned());
            privilege::need_admin(&self.0, &session)?;
            let (table, mut all) = (&request.table, RowSet::default());
            for (repository, sql) in self.0.meta.view(|state| statements(state, &request)) {
                let explain = |error: Error| match &repository {
                    Some(name) => Error::new(
                        error.kind(),
                        format!(
                            "Cannot read repository '{name}' for information_schema.{table}: {error}. To read only others, add a condition such as repository = 'name'"
                        ),
                    ),
                    None => error,
                };
                let answer = super::run_any(&self.0, &mut session, &sql, coffer_fe_sql::parse_to_run(&sql)?).await;
                let Answer::Rows(mut set) = answer.map_err(explain)? else {
                    return Err(Error::bug("SHOW returned no rows"));
                };
                if table == "snapshots" {
                    set.columns.push("BackupTime".to_owned());
                    set.rows = set.rows.iter().flat_map(|row| single_snapshots(row)).collect();
                }
                all.columns = set
                    .columns
                    .into_iter()
                    .map(|name| if name == "Database" { "DbName".to_owned() } else { name })
                    .collect();
                all.columns.extend(repository.is_some().then(|| "Repository".to_owned()));
                all.rows.extend(
                    set.rows.into_iter().map(|row| row.into_iter().chain(repository.clone().map(Some)).collect()),
                );
                if all.rows.len() > MAX_ROWS {
                    return Err(Error::limit(format!(
                        "Cannot read over {MAX_ROWS} rows of information_schema.{table}. Add a condition on repository or db_name"
                    )));
                }
            }
            Ok((all.columns, all.rows))
        })
    }
}

/// The statements that have the requested rows, each with its repository if it reads only one.
fn statements(state: &State, request: &StateRequest) -> Vec<(Option<String>, String)> {
    let databases = match request.databases.as_ref().filter(|names| names.len() <= MAX_SEPARATE_DATABASES) {
        Some(names) => Vec::from_iter(names.iter().filter(|name| !name.is_empty()).map(|name| Some(name.as_str()))),
        None => vec![None],
    };
    let in_cluster = |path: &str, condition: &str| {
        let existing = databases.iter().filter(|name| name.is_none_or(|name| state.find_database(name).is_some()));
        let paths = existing.map(|name| name.map_or(path.to_owned(), |name| format!("{path}/{condition}{name}")));
        paths.map(|path| (None, format!("SHOW PROC {}", quote(&path)))).collect()
    };
    let in_repositories = |subject: &str, condition: fn(&str) -> String| {
        let mut all = Vec::new();
        let names = state.repositories.values().map(|one| &one.name);
        for name in names.filter(|name| request.repositories.as_ref().is_none_or(|wanted| wanted.contains(*name))) {
            let conditions = databases.iter().map(|database| database.map(condition).unwrap_or_default());
            all.extend(
                conditions
                    .map(|only| (Some(name.clone()), format!("SHOW {subject} ON {} {only}", quote_identifier(name)))),
            );
        }
        all
    };
    match request.table.as_str() {
        "backup_jobs" => in_cluster("/jobs/list/kind=BACKUP,RESTORE,VERIFY,REPAIR,COPY/limit=all", "database="),
        "protection" => in_cluster("/protection", ""),
        "snapshots" => in_repositories("SNAPSHOT", |name| format!("WHERE DATABASE = {}", quote(name))),
        "recovery_points" => {
            in_repositories("RECOVERY POINTS", |name| format!("FOR DATABASE {}", quote_identifier(name)))
        }
        _ => vec![(None, "SHOW BACKUP SCHEDULES".to_owned())],
    }
}

/// Splits a row of SHOW SNAPSHOT whose cells have a line for each snapshot of its label, and adds each one's time.
fn single_snapshots(row: &[Option<String>]) -> Vec<Vec<Option<String>>> {
    let timestamps = Vec::from_iter(row.get(1).and_then(Option::as_deref).unwrap_or_default().split('\n'));
    let single = |(at, timestamp): (usize, &&str)| {
        let own = |cell: &str| {
            cell.split('\n').nth(at).filter(|_| cell.split('\n').count() == timestamps.len()).unwrap_or(cell).to_owned()
        };
        row.iter()
            .map(|cell| cell.as_deref().map(own))
            .chain([as_of::parse(timestamp, "UTC").ok().map(text::time)])
            .collect()
    };
    timestamps.iter().enumerate().map(single).collect()
}

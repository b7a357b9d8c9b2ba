//! The statements for a frontend of Doris or StarRocks, and what their results mean.

use crate::native::format::info::Product;
use crate::sql::{Login, Row, Session};
use coffer_mysql::quote_identifier;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;
use std::time::Duration;

/// BACKUP lists the repository before it answers.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(300);
/// Both products refuse a shorter timeout.
const MIN_JOB_TIMEOUT_S: u64 = 600;
/// The first of each list tells the products apart.
const DORIS_DATABASES: [&str; 3] = ["__internal_schema", "information_schema", "mysql"];
const STARROCKS_DATABASES: [&str; 3] = ["_statistics_", "information_schema", "sys"];

pub(crate) struct Frontend {
    login: Login,
    session: Session,
    repository: String,
}

impl Clone for Frontend {
    fn clone(&self) -> Frontend {
        Frontend::new(self.login.clone(), &self.repository)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum State {
    /// StarRocks shows only a database's last job, and Doris the last ten.
    NotListed,
    Running {
        progress: String,
        /// What its tasks or its last step have failed on. The cluster retries until the job's timeout.
        errors: String,
    },
    Finished,
    /// With the cause.
    Cancelled(String),
}

impl State {
    fn of(row: &Row) -> State {
        match row.get("State") {
            "FINISHED" => State::Finished,
            "CANCELLED" => State::Cancelled(row.summary(&["Status", "TaskErrMsg"])),
            state => State::Running {
                progress: match tablets(row.get("Progress")) {
                    (_, 0) => state.to_owned(),
                    (done, total) => format!("{state}, {done} of {total} tablets"),
                },
                errors: row.summary(if row.get("Status") == "[OK]" {
                    &["TaskErrMsg"]
                } else {
                    &["Status", "TaskErrMsg"]
                }),
            },
        }
    }
}

/// Adds up `[task: done/total], ...`.
fn tablets(progress: &str) -> (u64, u64) {
    let pairs = progress
        .split(|letter: char| !letter.is_ascii_digit() && letter != '/')
        .filter_map(|word| word.split_once('/'));
    let counts = pairs.filter_map(|(done, total)| done.parse::<u32>().ok().zip(total.parse::<u32>().ok()));
    counts.fold((0, 0), |sum, (done, total)| (sum.0 + u64::from(done), sum.1 + u64::from(total)))
}

impl Frontend {
    pub(crate) fn new(login: Login, repository: &str) -> Frontend {
        Frontend { session: Session::of_other_frontend(login.clone()), login, repository: repository.to_owned() }
    }

    async fn query(&mut self, statement: &str) -> Result<Vec<Row>> {
        let late = |_| Error::timeout(format!("{statement}: no answer within {} s", STATEMENT_TIMEOUT.as_secs()));
        tokio::time::timeout(STATEMENT_TIMEOUT, Box::pin(self.session.query(statement))).await.map_err(late)?
    }

    /// The location of the repository, if the cluster can write to it.
    pub(crate) async fn location(&mut self) -> Result<String> {
        let (rows, name) = (self.query("SHOW REPOSITORIES").await?, &self.repository);
        match rows.iter().find(|row| row.get("RepoName") == name) {
            None => Err(Error::invalid(format!("the cluster has no repository '{name}'; see SHOW REPOSITORIES there"))),
            Some(row) if row.get("IsReadOnly") == "true" => {
                Err(Error::invalid(format!("cannot back up to repository '{name}': it is READ ONLY in the cluster")))
            }
            Some(row) => Ok(row.get("Location").to_owned()),
        }
    }

    /// All databases but the product's own. `guess` applies if those do not show the product.
    pub(crate) async fn databases(&mut self, guess: Product) -> Result<BTreeSet<String>> {
        let rows = self.query("SHOW DATABASES").await?;
        let mut names = BTreeSet::from_iter(rows.iter().filter_map(|row| row.cells().first()?.1.clone()));
        let is_doris =
            names.contains(DORIS_DATABASES[0]) || guess == Product::Doris && !names.contains(STARROCKS_DATABASES[0]);
        let own = if is_doris { DORIS_DATABASES } else { STARROCKS_DATABASES };
        names.retain(|name| !own.contains(&name.as_str()));
        if names.is_empty() {
            return Err(Error::invalid(
                "there is nothing to back up: SHOW DATABASES lists no database; check the user's privileges",
            ));
        }
        Ok(names)
    }

    /// The tables and views on which the user has a privilege.
    pub(super) async fn tables(&mut self, database: &str) -> Result<BTreeSet<String>> {
        let rows = self.query(&format!("SHOW TABLES FROM {}", quote_identifier(database))).await?;
        Ok(rows.iter().filter_map(|row| row.cells().first()?.1.clone()).collect())
    }

    /// Backs up `tables`, or everything if there are none. StarRocks 3.4 has added another form of the statement, and keeps
    /// this one.
    pub(super) async fn back_up(
        &mut self,
        database: &str,
        label: &str,
        tables: &[String],
        timeout: Duration,
    ) -> Result<()> {
        let names = Vec::from_iter(tables.iter().map(|name| quote_identifier(name))).join(", ");
        let on = if tables.is_empty() { String::new() } else { format!(" ON ({names})") };
        let [database, label, repository] = [database, label, &self.repository].map(quote_identifier);
        let timeout = timeout.as_secs().max(MIN_JOB_TIMEOUT_S);
        self.query(&format!(
            "BACKUP SNAPSHOT {database}.{label} TO {repository}{on} PROPERTIES (\"timeout\" = \"{timeout}\")"
        ))
        .await
        .map(drop)
    }

    /// A job is known by its label, because its id changes. StarRocks' SHOW BACKUP has no WHERE clause.
    pub(super) async fn state(&mut self, database: &str, label: &str) -> Result<State> {
        let rows = self.query(&format!("SHOW BACKUP FROM {}", quote_identifier(database))).await?;
        Ok(rows.iter().rfind(|row| row.get("SnapshotName") == label).map_or(State::NotListed, State::of))
    }
}

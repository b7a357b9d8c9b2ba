//! Finds out whether a schedule backs up the database on the target, and which statements bring the source's schedules there.

use super::plan::Request;
use super::side::Cluster;
use crate::sql::Row;
use coffer_ddl::properties::quoted;
use coffer_mysql::quote_identifier;
use coffer_stdx::{Error, Result};
use serde::Serialize;

/// The `Database` of a schedule FOR ALL DATABASES.
const ALL: &str = "*";

/// The statements come from SHOW CREATE, which masks secrets.
#[derive(Debug, Default, Serialize)]
pub(super) struct Protection {
    /// Whether the target has a backup, and an active schedule for the whole database; `None` if that could not be read.
    is_protected: Option<bool>,
    error: Option<String>,
    on_target: Vec<String>,
    /// These retire the schedules of this database.
    on_source: Vec<String>,
    /// These retire the schedules for all databases.
    on_source_after_all: Vec<String>,
}

/// What one cluster has defined.
struct Definitions {
    schedules: Vec<Row>,
    repositories: Vec<Row>,
    /// The schedules that back up the database, each with its CREATE statement.
    covering: Vec<(Row, String)>,
}

impl Definitions {
    async fn read(cluster: &mut Cluster, database: &str) -> Result<Definitions> {
        let (schedules, mut covering) = (cluster.query("SHOW BACKUP SCHEDULES").await?, Vec::new());
        for row in schedules.iter().filter(|row| [database, ALL].contains(&row.get("Database"))) {
            covering.push((row.clone(), show_create(cluster, "BACKUP SCHEDULE", row.get("Name")).await?));
        }
        Ok(Definitions { schedules, repositories: cluster.query("SHOW REPOSITORIES").await?, covering })
    }

    /// The covering schedules that select no tables.
    fn whole(&self) -> impl Iterator<Item = &Row> {
        let has_selection =
            |text: &str| text.lines().nth(1).is_some_and(|line| line.starts_with("ON") || line.starts_with("EXCLUDE"));
        self.covering.iter().filter(move |(_, text)| !has_selection(text)).map(|(row, _)| row)
    }

    /// The target's name for a repository of the source. One with the same name stands in for it.
    fn counterpart(&self, original: &Row, request: &Request) -> Option<&Row> {
        let name = original.get("RepoName");
        let named = |name: &str| self.repositories.iter().find(|row| row.get("RepoName") == name);
        let is_at_location =
            |row: &&Row| ["Location", "RemoteName"].iter().all(|key| row.get(key) == original.get(key));
        match name == request.repository {
            true => named(&request.to_repository),
            false => self.repositories.iter().find(is_at_location).or_else(|| named(name)),
        }
    }

    fn free_name(&self, wanted: &str) -> String {
        let is_free = |name: &String| !self.schedules.iter().any(|row| row.get("Name").eq_ignore_ascii_case(name));
        let numbered = (2..=self.schedules.len() + 1).map(|number| format!("{wanted:.50}_{number}"));
        std::iter::once(wanted.to_owned()).chain(numbered).find(is_free).unwrap_or_default()
    }
}

async fn show_create(cluster: &mut Cluster, kind: &str, name: &str) -> Result<String> {
    let rows = cluster.query(&format!("SHOW CREATE {kind} {}", quote_identifier(name))).await?;
    rows.first()
        .map(|row| row.get("CreateStmt").trim_end_matches(';').to_owned())
        .ok_or_else(|| Error::bug("SHOW CREATE returned no row"))
}

/// The two ways in which a schedule's statement names a repository.
fn mentions(repository: &str) -> [String; 2] {
    [format!(" TO {}\n", quote_identifier(repository)), format!("\"copy_to\" = {}", quoted(repository))]
}

impl Protection {
    /// A failed query becomes part of the result, because the database has moved by now.
    pub(super) async fn of(source: &mut Cluster, target: &mut Cluster, request: &Request) -> Protection {
        let mut found = Protection::default();
        match found.read(source, target, request).await {
            Ok(()) => found,
            Err(error) => {
                Protection { is_protected: found.is_protected, error: Some(error.to_string()), ..Protection::default() }
            }
        }
    }

    async fn read(&mut self, source: &mut Cluster, target: &mut Cluster, request: &Request) -> Result<()> {
        let there = Definitions::read(target, &request.database).await?;
        let own = there.whole().max_by_key(|row| row.get("State") == "ACTIVE");
        let is_active = own.is_some_and(|row| row.get("State") == "ACTIVE");
        let is_protected = *self.is_protected.insert(is_active && has_backup(target, &request.database).await?);
        let mut here = Definitions::read(source, &request.database).await?;
        // With --tables, the other tables stay at the source.
        for (row, _) in here.covering.iter().filter(|_| request.tables.is_empty()) {
            let list = if row.get("Database") == ALL { &mut self.on_source_after_all } else { &mut self.on_source };
            list.push(format!("DROP BACKUP SCHEDULE {}", quote_identifier(row.get("Name"))));
        }
        if is_protected {
            return Ok(());
        }
        if let Some(name) = own.map(|row| quote_identifier(row.get("Name"))) {
            self.on_target.extend((!is_active).then(|| format!("RESUME BACKUP SCHEDULE {name}")));
            self.on_target.push(format!("RUN BACKUP SCHEDULE {name}"));
        }
        // The first line has only names. The others have the tables, the timing and the properties.
        here.covering
            .retain(|(_, text)| there.covering.iter().all(|(_, other)| other.lines().skip(1).ne(text.lines().skip(1))));
        for (row, original) in &here.covering {
            let (old_name, name) =
                (quote_identifier(row.get("Name")), quote_identifier(&there.free_name(row.get("Name"))));
            let mut text = original.replacen(&old_name, &name, 1);
            for repository in &here.repositories {
                let own = mentions(repository.get("RepoName"));
                let Some(at) = own.iter().position(|mention| original.contains(mention)) else { continue };
                let attached = there.counterpart(repository, request);
                text = text.replacen(&own[at], &mentions(attached.unwrap_or(repository).get("RepoName"))[at], 1);
                let mut needed = match attached {
                    None => vec![show_create(source, "REPOSITORY FOR", repository.get("RepoName")).await?],
                    Some(attached) => make_writable(target, attached).await?,
                };
                needed.retain(|statement| !self.on_target.contains(statement));
                self.on_target.extend(needed);
            }
            self.on_target.extend([text, format!("RUN BACKUP SCHEDULE {name}")]);
        }
        Ok(())
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.is_protected == Some(false) {
            let advice = if self.on_target.is_empty() { " Create a schedule with CREATE BACKUP SCHEDULE." } else { "" };
            lines.push(format!(
                "The target is UNPROTECTED: the database has no backup or no active schedule there.{advice}"
            ));
        }
        lines.extend(self.error.iter().map(|error| format!("The backup schedules could not be checked: {error}")));
        for (heading, statements) in [
            ("Run on the target, with your secrets in place of masked values:", &self.on_target),
            ("Once the target has a backup and the source takes no more writes, run on the source:", &self.on_source),
            ("Only after ALL its databases have moved, run on the source:", &self.on_source_after_all),
        ] {
            lines.extend((!statements.is_empty()).then(|| heading.to_owned()));
            lines.extend(statements.iter().map(|statement| format!("  {};", statement.replace('\n', "\n    "))));
        }
        lines.extend((!lines.is_empty()).then(String::new));
        lines
    }
}

async fn make_writable(target: &mut Cluster, repository: &Row) -> Result<Vec<String>> {
    if repository.get("IsReadOnly") != "true" {
        return Ok(Vec::new());
    }
    let name = repository.get("RepoName");
    let create = show_create(target, "REPOSITORY FOR", name).await?.replacen("CREATE READ ONLY", "CREATE", 1);
    Ok(vec![format!("DROP REPOSITORY {}", quote_identifier(name)), create])
}

async fn has_backup(target: &mut Cluster, database: &str) -> Result<bool> {
    let rows = target.query("SHOW PROC '/protection'").await?;
    Ok(rows.iter().any(|row| row.get("DbName") == database && !row.get("Cause").contains("UNPROTECTED")))
}

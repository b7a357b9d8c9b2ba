//! Finds out whether a schedule backs up the database on the target, and which statements bring the source's schedules there.

use super::command::{Command, in_parallel};
use super::plan::Request;
use super::side::Cluster;
use crate::sql::Row;
use coffer_ddl::properties::quoted;
use coffer_mysql::{lex, quote_identifier};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use serde::Serialize;
use std::time::Duration;
use tokio::time::Instant;

/// The `Database` of a schedule FOR ALL DATABASES.
const ALL: &str = "*";
/// The target's schedules back up a standby when it is opened. The report waits this long for that.
const BACKUP_WAIT: Duration = Duration::from_secs(10);
const BACKUP_POLL: Duration = Duration::from_millis(200);

/// The statements come from SHOW CREATE, which masks secrets.
#[derive(Debug, Default, Serialize)]
pub(super) struct Protection {
    /// Whether each database has an intact backup of what arrived, and an active schedule; `None` if that could not be read.
    is_protected: Option<bool>,
    unprotected: Vec<String>,
    error: Option<String>,
    on_target: Vec<String>,
    /// These have the paused schedules record a cutover.
    on_source_now: Vec<String>,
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

/// Indents every line but the first, except within a string, whose value that would change.
fn indented(statement: &str) -> String {
    let tokens = lex::tokens(statement, lex::Comments::Whole).map(|(_, range)| &statement[range]);
    tokens.map(|token| if token == "\n" { "\n    " } else { token }).collect()
}

/// The two ways in which a schedule's statement names a repository.
fn mentions(repository: &str) -> [String; 2] {
    [format!(" TO {}\n", quote_identifier(repository)), format!("\"copy_to\" = {}", quoted(repository))]
}

impl Protection {
    pub(super) async fn of(command: &Command<'_>, requests: &[&Request]) -> Protection {
        let deadline = Instant::now() + if command.args.cutover { BACKUP_WAIT } else { Duration::ZERO };
        let work = requests.iter().map(|request| Protection::of_one(command, request, deadline).boxed()).collect();
        let (each, mut all) = (in_parallel(command.args, work).await, Protection::default());
        let is_known = !each.is_empty() && each.iter().all(|one| one.is_protected.is_some());
        for (request, one) in requests.iter().zip(each) {
            all.unprotected.extend((one.is_protected == Some(false)).then(|| request.database.clone()));
            all.error = all.error.or(one.error);
            for (known, mut new) in [
                (&mut all.on_target, one.on_target),
                (&mut all.on_source_now, one.on_source_now),
                (&mut all.on_source, one.on_source),
                (&mut all.on_source_after_all, one.on_source_after_all),
            ] {
                new.retain(|statement| !known.contains(statement));
                known.extend(new);
            }
        }
        all.on_source_now.retain(|_| command.args.cutover);
        all.is_protected = if all.unprotected.is_empty() { is_known.then_some(true) } else { Some(false) };
        all
    }

    /// Call this if the target may lack rows of the source.
    pub(super) fn keep_source_schedules(&mut self) {
        (self.on_source, self.on_source_after_all) = Default::default();
    }

    /// A failed query becomes part of the result, because the database has moved by now.
    async fn of_one(command: &Command<'_>, request: &Request, deadline: Instant) -> Protection {
        let mut found = Protection::default();
        match found.read(&mut command.source.clone(), &mut command.target.clone(), request, deadline).await {
            Ok(()) => found,
            Err(error) => {
                Protection { is_protected: found.is_protected, error: Some(error.to_string()), ..Protection::default() }
            }
        }
    }

    async fn read(
        &mut self,
        source: &mut Cluster,
        target: &mut Cluster,
        request: &Request,
        deadline: Instant,
    ) -> Result<()> {
        let there = Definitions::read(target, &request.database).await?;
        let own = there.whole().max_by_key(|row| row.get("State") == "ACTIVE");
        let is_active = own.is_some_and(|row| row.get("State") == "ACTIVE");
        let is_protected =
            *self.is_protected.insert(is_active && has_backup(target, &request.database, deadline).await?);
        let mut here = Definitions::read(source, &request.database).await?;
        // With --tables, the other tables stay at the source.
        for (row, _) in here.covering.iter().filter(|_| request.tables.is_empty()) {
            let list = if row.get("Database") == ALL { &mut self.on_source_after_all } else { &mut self.on_source };
            let name = quote_identifier(row.get("Name"));
            list.push(format!("DROP BACKUP SCHEDULE {name}"));
            self.on_source_now.extend((row.get("State") != "ACTIVE").then(|| format!("RUN BACKUP SCHEDULE {name}")));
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
                "The target is UNPROTECTED: it has no intact, current backup or no active schedule for {}.{advice}",
                self.unprotected.join(", ")
            ));
        }
        lines.extend(self.error.iter().map(|error| format!("The backup schedules could not be checked: {error}")));
        for (heading, statements) in [
            (
                "A paused schedule has not recorded the cutover, so a recovery from its backups would reopen the source. Run there:",
                &self.on_source_now,
            ),
            ("Run on the target, with your secrets in place of masked values:", &self.on_target),
            ("Once the target has a backup and the source takes no more writes, run on the source:", &self.on_source),
            ("Only after ALL its databases have moved, run on the source:", &self.on_source_after_all),
        ] {
            lines.extend((!statements.is_empty()).then(|| heading.to_owned()));
            lines.extend(statements.iter().map(|statement| format!("  {};", indented(statement))));
        }
        if !self.on_source.is_empty() || !self.on_source_after_all.is_empty() {
            lines.push(
                "Drop a schedule only when SHOW BACKUP SCHEDULES lists it as IDLE, without a LastError.".to_owned(),
            );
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

/// Whether a healthy backup or archive has all that the last restore has brought.
async fn has_backup(target: &mut Cluster, database: &str, deadline: Instant) -> Result<bool> {
    let restores = target.query(&format!("SHOW RESTORE FROM `{database}`")).await?;
    let id = |job: &Row| job.number("JobId").ok().filter(|_| job.get("State") == "FINISHED");
    loop {
        let rows = target.query(&format!("SHOW PROC {}", quoted(&format!("/protection/{database}")))).await?;
        let is_healthy = |row: &&Row| matches!(row.get("Status"), "OK" | "EMPTY") && row.get("LeavesRowsOut") != "true";
        let Some(health) = rows.first().filter(is_healthy) else { return Ok(false) };
        let backups = target.query(&format!("SHOW BACKUP FROM `{database}`")).await?;
        let newest = backups.iter().rfind(|job| job.get("SnapshotName") == health.get("Snapshot")).and_then(id);
        let is_archived = !health.get("ArchiveRepository").is_empty() && health.get("LossSeconds") == "0";
        let is_current =
            is_archived || health.get("Status") == "EMPTY" || newest > restores.iter().filter_map(id).max();
        if is_current || Instant::now() >= deadline {
            return Ok(is_current);
        }
        tokio::time::sleep(BACKUP_POLL).await;
    }
}

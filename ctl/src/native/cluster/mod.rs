//! Issues BACKUP on a Doris or StarRocks cluster.
//!
//! A marker in the vault names each label before the cluster hears of it. After a crash, the next run finds the job by that
//! label, and any run that stores the snapshot records that it has the whole database. A backup that leaves
//! tables out has a label that says so, and one from which the product has left something out loses its marker.

mod frontend;
mod job;
mod refusal;

pub(super) use frontend::Frontend;

use super::run::Taken;
use super::source::Source;
use super::vault::markers;
use coffer_repo::{PackPrefix, Repository};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{StreamExt, stream};
use job::Job;
use refusal::Refusal;
use std::collections::BTreeSet;
use std::time::Duration;

/// An interrupted run's backup stands in for a new one only if it has finished this recently.
const RECENT_MS: u64 = 30 * 60_000;
/// Both products allow labels of 64 characters.
const MAX_DATABASE_CHARS: usize = 28;

pub(super) struct Backups<'a> {
    pub(super) frontend: &'a Frontend,
    pub(super) source: &'a Source,
    pub(super) vault: &'a Repository,
    pub(super) timeout: Duration,
    /// Whether a database without tables may fail.
    pub(super) skips_empty: bool,
    /// The tables to leave out, as `database.table`.
    pub(super) excluded: &'a [String],
    pub(super) is_quiet: bool,
}

impl Backups<'_> {
    pub(super) async fn take(&self, databases: &BTreeSet<String>, parallel: usize) -> Result<Vec<Taken>> {
        let markers = self.vault.vault_markers().await?;
        let all = stream::iter(databases).map(|database| self.take_one(database, &markers));
        Ok(all.buffer_unordered(parallel).collect().await)
    }

    async fn take_one(&self, database: &str, known: &BTreeSet<String>) -> Taken {
        let mut job = Job::new(self.frontend.clone(), self.source, database, self.timeout, self.is_quiet);
        let mut taken = Taken { database: database.to_owned(), snapshot: None, error: None, left_out: Vec::new() };
        match self.run(&mut job, database, known).await {
            Ok(left_out) => taken.left_out = left_out,
            Err(_) if self.skips_empty && job.refusal == Some(Refusal::Empty) => {
                taken.left_out = job.frontend.tables(database).await.map(Vec::from_iter).unwrap_or_default();
            }
            Err(error) => taken.error = Some(error.to_string()),
        }
        let has_job = !job.label.is_empty() && !matches!(job.refusal, Some(Refusal::Empty | Refusal::Final));
        Taken { snapshot: has_job.then_some(job.label), ..taken }
    }

    /// Returns the tables that the finished snapshot lacks.
    async fn run(&self, job: &mut Job<'_>, database: &str, known: &BTreeSet<String>) -> Result<Vec<String>> {
        let (start, before) = (markers::issued_for(&self.source.id(), database), job.tables().await?);
        let is_wanted = |table: &&String| !self.excluded.contains(&format!("{database}.{table}"));
        let wanted = Vec::from_iter(before.iter().filter(is_wanted).cloned());
        let is_partial = wanted.len() < before.len();
        if is_partial && wanted.is_empty() {
            return Err(Error::invalid("there is nothing to back up: --exclude-table names all its tables"));
        }
        let mut is_done = false;
        for label in known.iter().rev().filter_map(|marker| marker.strip_prefix(&start)) {
            label.clone_into(&mut job.label);
            is_done = self.resume(job, &start).await? && markers::is_partial(label) == is_partial;
            if is_done {
                break;
            }
        }
        if !is_done {
            job.label = new_label(database) + if is_partial { markers::PARTIAL } else { "" };
            match self.vault.set_vault_marker(&format!("{start}{}", job.label), true).await {
                // A full vault must not stop the cluster's own backups.
                Err(error) if error.kind() == ErrorKind::NoSpace => {}
                marked => marked?,
            }
            job.submit(if is_partial { &wanted } else { &[] }).await?;
            job.wait().await?;
        }
        let left_out = self.left_out(job, before).await?;
        if !left_out.is_empty() {
            self.vault.set_vault_marker(&format!("{start}{}", job.label), false).await?;
        }
        Ok(left_out)
    }

    /// The tables that the database had `before` the job and still has, but its snapshot does not.
    async fn left_out(&self, job: &mut Job<'_>, mut before: BTreeSet<String>) -> Result<Vec<String>> {
        // The run reports a snapshot that is missing or unreadable.
        let head = self.source.head(job.label.clone()).await?;
        let Some(backup) = self.source.backup_of(&head).await? else { return Ok(Vec::new()) };
        backup.tables.iter().for_each(|table| _ = before.remove(&table.name));
        if before.is_empty() {
            return Ok(Vec::new());
        }
        Ok(job.tables().await?.intersection(&before).cloned().collect())
    }

    /// Continues with the job of an earlier run. Returns false if a new backup is needed.
    async fn resume(&self, job: &mut Job<'_>, marker_start: &str) -> Result<bool> {
        let state = job.state().await?;
        if let frontend::State::Running { .. } = state {
            job.say("continuing the backup of an earlier run");
            return job.wait().await.map(|()| true);
        }
        match self.source.head(job.label.clone()).await?.info {
            Some(info) if !matches!(state, frontend::State::Cancelled(_)) => {
                Ok(coffer_stdx::time::now_ms().abs_diff(info.modified_ms) < RECENT_MS)
            }
            _ => self.vault.set_vault_marker(&format!("{marker_start}{}", job.label), false).await.map(|()| false),
        }
    }
}

fn new_label(database: &str) -> String {
    let name: String = database.chars().filter(char::is_ascii_alphanumeric).take(MAX_DATABASE_CHARS).collect();
    let time = coffer_repo::layout::timestamp_text(coffer_stdx::time::now_ms()).replace('-', "");
    format!("coffer_{name}_{time}_{}", &PackPrefix::random().to_string()[..8])
}

//! Issues BACKUP on a Doris or StarRocks cluster.
//!
//! A marker in the vault names each label before the cluster hears of it. After a crash, the next run finds the job by that
//! label, and any run that stores the snapshot records that it has the whole database.

mod frontend;
mod job;

pub(super) use frontend::Frontend;

use super::run::Taken;
use super::source::Source;
use super::vault::markers;
use coffer_repo::{PackPrefix, Repository};
use coffer_stdx::{ErrorKind, Result};
use futures::{StreamExt, stream};
use job::Job;
use std::collections::BTreeSet;
use std::time::Duration;

/// An interrupted run's backup stands in for a new one only if it has finished this recently.
const RECENT_MS: u64 = 30 * 60_000;
/// Both products allow labels of 64 characters.
const MAX_DATABASE_CHARS: usize = 30;

pub(super) struct Backups<'a> {
    pub(super) frontend: &'a Frontend,
    pub(super) source: &'a Source,
    pub(super) vault: &'a Repository,
    pub(super) timeout: Duration,
    /// Whether a database without tables may fail.
    pub(super) skips_empty: bool,
    pub(super) is_quiet: bool,
}

impl Backups<'_> {
    pub(super) async fn take(&self, databases: &BTreeSet<String>, parallel: usize) -> Result<Vec<Taken>> {
        let markers = self.vault.vault_markers().await?;
        let all = stream::iter(databases).map(|database| self.take_one(database, &markers));
        Ok(all.buffer_unordered(parallel).collect().await)
    }

    async fn take_one(&self, database: &str, known: &BTreeSet<String>) -> Taken {
        let start = markers::issued_for(&self.source.id(), database);
        let mut job = Job::new(self.frontend.clone(), self.source, database, self.timeout, self.is_quiet);
        let finished = async {
            for label in known.iter().rev().filter_map(|marker| marker.strip_prefix(&start)) {
                label.clone_into(&mut job.label);
                if self.resume(&mut job, &start).await? {
                    return Ok(());
                }
            }
            job.label = new_label(database);
            match self.vault.set_vault_marker(&format!("{start}{}", job.label), true).await {
                // A full vault must not stop the cluster's own backups.
                Err(error) if error.kind() == ErrorKind::NoSpace => {}
                marked => marked?,
            }
            job.submit().await?;
            job.wait().await
        };
        let error = finished.await.err();
        let is_empty = error.is_some() && self.skips_empty && job.was_refused && job.frontend.is_empty(database).await;
        let (snapshot, error) = (Some(job.label).filter(|_| !job.was_refused), error.filter(|_| !is_empty));
        Taken { database: database.to_owned(), snapshot, error: error.map(|error| error.to_string()) }
    }

    /// Continues with the job of an earlier run. Returns false if a new backup is needed.
    async fn resume(&self, job: &mut Job<'_>, marker_start: &str) -> Result<bool> {
        let state = job.state().await?;
        if let frontend::State::Running(_) = state {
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

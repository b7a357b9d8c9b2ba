//! The logs of repositories. Entries wait in the replicated state, and [`write`] stores them in batches.
//!
//! The state machine adds the entries of jobs and policies. This module adds those of changes that only a repository sees.

pub(crate) mod dropped;
mod gaps;
pub mod read;
mod traces;
pub(crate) mod write;

use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::backup_log::{Entry, outcome};
use coffer_fe_meta::command::{Extension, LogChange};
use coffer_fe_meta::feature_version::{CLAIMS, LOSSES};
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_repo::verify::DatabaseRead;
use coffer_repo::{Repository, SnapshotId};
use coffer_stdx::Error;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::BTreeMap;

/// Maximum databases that the entry of a verification names.
const MAX_VERIFIED_DATABASES: usize = 10_000;

/// An entry that names the user of the running statement.
pub(crate) fn by_user(kind: &str, repository: &str) -> Entry {
    let mut entry = Entry::new(kind, repository);
    entry.user = coffer_fe_raft::author().user;
    entry
}

/// Logs what has happened. A failure is not the caller's.
pub(crate) async fn note(context: &Context, repository: RepositoryId, entry: Entry) {
    propose(context, LogChange::End { key: String::new(), repository, entry: Some(entry) }).await;
}

/// Names the databases that a verification has read in the entry that its end will log.
pub(crate) async fn verified(context: &Context, job: JobId, read: &[DatabaseRead]) -> Result<()> {
    if context.meta.view(|state| state.rules) < CLAIMS {
        return Ok(());
    }
    let mut databases = BTreeMap::new();
    for one in read.iter().filter(|one| one.read_bytes > 0 || one.is_damaged).take(MAX_VERIFIED_DATABASES) {
        let current = context.meta.view(|state| {
            Some(
                state
                    .databases
                    .get(&DbId(one.database_id))
                    .filter(|_| state.cluster_id == one.cluster_id)?
                    .name
                    .clone(),
            )
        });
        let result =
            databases.entry(current.unwrap_or_else(|| one.database.clone())).or_insert_with(|| outcome::OK.to_owned());
        if one.is_damaged {
            outcome::DAMAGED.clone_into(result);
        }
    }
    context.propose(Extension::Log(LogChange::Verified { job, databases })).await.map(drop)
}

/// Runs `work`, which deletes `snapshot` or changes its hold, and logs it unless it was refused. It is recorded first, so that a crash cannot hide it.
pub(crate) async fn deletion<T>(
    context: &Context,
    repository: RepositoryId,
    open: &Repository,
    snapshot: &SnapshotId,
    entry: Entry,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let begun = Deletion::begin(context, repository, entry).await;
    let result = work.await;
    begun.end(context, open, snapshot, result.as_ref().err()).await;
    result
}

/// The two halves of [`deletion`], for work that covers many snapshots.
pub(crate) struct Deletion {
    key: String,
    repository: RepositoryId,
    entry: Entry,
}

impl Deletion {
    pub(crate) async fn begin(context: &Context, repository: RepositoryId, entry: Entry) -> Deletion {
        let key = uuid::Uuid::new_v4().simple().to_string();
        propose(context, LogChange::Begin { key: key.clone(), repository, entry: entry.clone() }).await;
        Deletion { key, repository, entry }
    }

    pub(crate) async fn end(self, context: &Context, open: &Repository, snapshot: &SnapshotId, error: Option<&Error>) {
        let Deletion { key, repository, mut entry } = self;
        let is_refused =
            within("the repository", async { Ok(open.was_refused(snapshot, error).await) }).await.unwrap_or(false);
        if let Some(error) = error {
            (entry.outcome, entry.detail) = (outcome::UNKNOWN.to_owned(), error.to_string());
        }
        propose(context, LogChange::End { key, repository, entry: (!is_refused).then_some(entry) }).await;
    }
}

async fn propose(context: &Context, change: LogChange) {
    if context.meta.view(|state| state.rules) < LOSSES {
        return;
    }
    if let Err(error) = context.propose_apart(Extension::Log(change).at(now_ms())).await {
        tracing::warn!(%error, "cannot add an entry to the log of a repository");
    }
}

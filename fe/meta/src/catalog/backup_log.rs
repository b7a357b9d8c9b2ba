//! The entries of the repositories' logs, until they are stored there. Times are Unix milliseconds.

use crate::catalog::map::Map;
use coffer_proto::ids::{JobId, RepositoryId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The values of [`Entry::kind`]. A reader must accept others.
pub mod kind {
    pub const BACKUP: &str = "BACKUP";
    pub const COPY: &str = "COPY";
    pub const RESTORE: &str = "RESTORE";
    pub const DROP_REPOSITORY: &str = "DROP_REPOSITORY";
    pub const DROP: &str = "DROP";
    pub const EXPIRE: &str = "EXPIRE";
    pub const PRUNE: &str = "PRUNE";
    pub const HOLD: &str = "HOLD";
    pub const RELEASE: &str = "RELEASE";
    pub const POLICY: &str = "POLICY";
    /// Entries are missing here.
    pub const GAP: &str = "GAP";
}

/// The values of [`Entry::outcome`].
pub mod outcome {
    pub const OK: &str = "OK";
    pub const FAILED: &str = "FAILED";
    pub const CANCELLED: &str = "CANCELLED";
    pub const DAMAGED: &str = "DAMAGED";
    /// A backup left out partitions with lost tablets.
    pub const INCOMPLETE: &str = "INCOMPLETE";
    /// A deletion began, and nobody saw it end.
    pub const UNKNOWN: &str = "UNKNOWN";
}

/// An entry as `repo/FORMAT.md` specifies it. Texts that do not apply are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Entry {
    /// Counts the entries of one cluster. An entry that concerns two repositories has the same id in both.
    pub id: u64,
    pub at_ms: u64,
    pub kind: String,
    pub outcome: String,
    pub job: Option<JobId>,
    /// The repository that was written or checked.
    pub repository: String,
    pub database: String,
    pub label: String,
    pub schedule: String,
    /// Who ran the statement.
    pub user: String,
    pub detail: String,
    /// Whether a person has reduced what can be restored, now or in future.
    pub weakens: bool,
    /// Whether the entry is about a migration's snapshot, or the restore of a standby.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub for_migration: bool,
    /// The databases that a verification read, each with its outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub databases: Option<BTreeMap<String, String>>,
    /// Of a DROP REPOSITORY.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dropped_log: Option<Box<DroppedLog>>,
    /// In the first entry of a stored batch: the time of the last entry that the cluster stored there before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows_ms: Option<u64>,
}

/// Identifies a dropped repository, and says which part of its log no other repository had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DroppedLog {
    pub location: String,
    pub remote_name: String,
    /// When the repository was created in the storage; `None` if it could not be read.
    pub created_ms: Option<u64>,
    /// The first and the last time.
    pub missing_ms: Option<(u64, u64)>,
}

/// The key in [`BackupLog::unfinished`] of the entry that DROP REPOSITORY logs when it is applied.
pub fn drop_key(repository: RepositoryId) -> String {
    format!("repository-{repository}")
}

impl Entry {
    /// A successful entry.
    pub fn new(kind: &str, repository: &str) -> Entry {
        let (kind, outcome, repository) = (kind.to_owned(), outcome::OK.to_owned(), repository.to_owned());
        Entry { kind, outcome, repository, ..Entry::default() }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupLog {
    pub(crate) sequence: u64,
    /// No outbox is empty.
    pub outboxes: Map<RepositoryId, Outbox>,
    /// The deletions that have begun, each under a random key.
    pub unfinished: Map<String, (RepositoryId, Entry)>,
    /// The user and the databases for the entries of running jobs. This and the following are empty before feature version 17.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) running: Map<JobId, Entry>,
    /// The entries that wait for a writable repository to be created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unassigned: Option<Outbox>,
    /// The newest entries of DROP REPOSITORY, by id.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub dropped_repositories: Map<u64, Entry>,
    /// The time of the last entry that each repository has taken.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub stored_ms: Map<RepositoryId, u64>,
}

impl BackupLog {
    pub(crate) fn is_unused(&self) -> bool {
        self.sequence == 0 && self.unfinished.is_empty() && self.running.is_empty()
    }
}

/// The entries that one repository lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Outbox {
    /// By id.
    pub entries: Map<u64, Entry>,
    /// How many entries were discarded because the outbox was full, since the log last said so.
    pub dropped: u64,
}

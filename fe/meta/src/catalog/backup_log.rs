//! The entries of the repositories' logs, until they are stored there. Times are Unix milliseconds.

use crate::catalog::map::Map;
use coffer_proto::ids::{JobId, RepositoryId};
use serde::{Deserialize, Serialize};

/// The values of [`Entry::kind`]. A reader must accept others.
pub mod kind {
    pub const BACKUP: &str = "BACKUP";
    pub const COPY: &str = "COPY";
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
}

impl BackupLog {
    pub(crate) fn is_unused(&self) -> bool {
        self.sequence == 0 && self.unfinished.is_empty()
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

//! Changes to the entries that wait for a repository's log, and to what is known of its locks.

use crate::catalog::backup_log::Entry;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LogChange {
    /// A deletion is about to start. If no `End` follows, the leader logs it with an unknown outcome.
    Begin { key: String, repository: RepositoryId, entry: Entry },
    /// Logs `entry`, if anything happened, in place of what began under `key`.
    End { key: String, repository: RepositoryId, entry: Option<Entry> },
    /// The repository has the entries up to the id `through`, and knows of this many discarded ones.
    Stored { repository: RepositoryId, through: u64, dropped: u64 },
    /// Sets [`Entry::databases`] for a running verification. This and the following need feature version 17.
    Verified { job: JobId, databases: BTreeMap<String, String> },
    /// Sets these fields of a [`RepositoryLock`](crate::catalog::cluster::RepositoryLock). `is_off` forgets the unlocked backups.
    LockPolicy { repository: RepositoryId, adopted: Option<(u64, bool)>, shortfall: Option<String>, is_off: bool },
    /// A backup or copy has been stored, with the repository's lock unless there is a `problem`.
    Locked { repository: RepositoryId, db: DbId, problem: Option<String> },
}

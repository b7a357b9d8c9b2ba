//! Changes to the entries that wait for a repository's log.

use crate::catalog::backup_log::Entry;
use coffer_proto::ids::RepositoryId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LogChange {
    /// A deletion is about to start. If no `End` follows, the leader logs it with an unknown outcome.
    Begin { key: String, repository: RepositoryId, entry: Entry },
    /// Logs `entry`, if anything happened, in place of what began under `key`.
    End { key: String, repository: RepositoryId, entry: Option<Entry> },
    /// The repository has the entries up to the id `through`, and knows of this many discarded ones.
    Stored { repository: RepositoryId, through: u64, dropped: u64 },
}

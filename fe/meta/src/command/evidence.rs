//! What the leader has learnt by reading a repository.

use crate::catalog::verify::UnrecordedDamage;
use coffer_proto::ids::{DbId, RepositoryId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EvidenceChange {
    /// Retention or a statement has found damage outside a job.
    Damage { repository: RepositoryId, found: Vec<UnrecordedDamage> },
    /// Retention has read these packs again in full, and found them intact.
    Intact { repository: RepositoryId, withdrawn: Vec<UnrecordedDamage> },
    /// A verification has read table data of these databases, and found their backups intact.
    ReadBack(Vec<DbId>),
    /// The repository marks this snapshot as having wrong rows. The drill ran in another cluster, or after the export
    /// that this cluster has imported.
    WrongRows { repository: RepositoryId, cluster_id: String, db: DbId, label: String, timestamp: String },
}

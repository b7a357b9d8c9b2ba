//! Changes that concern lost tablets.

use super::NewRestore;
use crate::catalog::lost_tablets::Rebuild;
use coffer_proto::ids::{BackendId, DbId, TabletId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LostChange {
    /// All lost tablets of a database.
    Found { db: DbId, tablets: BTreeSet<TabletId> },
    /// Starts a restore whose targets have only the lost tablets, each as its own source.
    Restore { restore: Box<NewRestore>, rebuilds: Vec<Rebuild> },
    /// A backend has set aside its replicas of these replaced tablets.
    SetAside { backend: BackendId, tablets: Vec<TabletId> },
}

//! Changes that concern lost tablets and set-aside rows.

use super::NewRestore;
use crate::catalog::lost_tablets::Rebuild;
use crate::catalog::set_aside::TabletCopy;
use coffer_proto::ids::{BackendId, DbId, TableId, TabletId, TransactionId};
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

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SetAsideChange {
    /// A backend's unresolved copies. The listing covers its returned replicas of the tablets in `moved`.
    Listed { backend: BackendId, copies: Vec<TabletCopy>, moved: BTreeSet<TabletId> },
    /// This open load reads the copies. Refused if another load has read them, or is reading them.
    Load { transaction: TransactionId, copies: Vec<TabletCopy> },
    Dismiss {
        tables: Vec<TableId>,
        /// Returned replicas that could not be listed.
        unlisted: BTreeSet<TabletId>,
    },
}

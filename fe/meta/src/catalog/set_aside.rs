//! The acknowledged rows that are in no table, but only in the backends' `set_aside/` folders.
//!
//! They are identified by tablet, lineage and version, so resolving one replica resolves all, even one that appears later.

use crate::catalog::map::Map;
use crate::catalog::recovery::Lineage;
use coffer_proto::ids::{BackendId, DbId, TableId, TabletId, TransactionId};
use coffer_proto::v1;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SetAside {
    /// The tables with rows that are neither loaded nor dismissed.
    pub tables: Map<TableId, SetAsideTable>,
    /// Returned replicas of replaced tablets that their backend has yet to list.
    pub unlisted: Map<BackendId, BTreeSet<TabletId>>,
    /// The copies that each running load resolves when it becomes visible.
    pub(crate) loading: Map<TransactionId, Vec<TabletCopy>>,
    /// The copies that were loaded or dismissed.
    pub(crate) resolved: Map<TabletId, Vec<TabletCopy>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SetAsideTable {
    /// The table's database and name when the rows were found; `None` if the catalog did not have it.
    pub origin: Option<(DbId, String)>,
    pub copies: Vec<TabletCopy>,
}

/// A replica in `set_aside/<folder>/<tablet>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TabletCopy {
    pub table: TableId,
    pub tablet: TabletId,
    pub backend: BackendId,
    pub folder: u64,
    pub lineage: Lineage,
    pub version: u64,
    /// No later version added or deleted rows.
    pub changed_version: u64,
    /// The versions up to this one are in the table, or were loaded or dismissed.
    pub after_version: u64,
}

impl TabletCopy {
    /// A copy of which nothing is accounted for yet.
    pub fn new(backend: BackendId, listed: &v1::SetAsideCopy) -> TabletCopy {
        TabletCopy {
            table: TableId(listed.table_id),
            tablet: TabletId(listed.tablet_id),
            backend,
            folder: listed.folder,
            lineage: listed.lineage.as_ref().map(Lineage::from).unwrap_or_default(),
            version: listed.version,
            changed_version: listed.changed_version,
            after_version: 0,
        }
    }

    /// What this copy has beyond `others`, which are copies of the same tablet; `None` if nothing.
    pub fn beyond<'a>(&self, others: impl IntoIterator<Item = &'a TabletCopy>) -> Option<TabletCopy> {
        let shared = |other: &TabletCopy| self.lineage.shared_with(&other.lineage, other.version);
        let mut spans = Vec::from_iter(others.into_iter().map(|other| (other.after_version, shared(other))));
        spans.sort_unstable();
        let extend = |reached: u64, (after, last)| if after <= reached { reached.max(last) } else { reached };
        let after_version = spans.into_iter().fold(self.after_version, extend);
        (after_version < self.changed_version).then(|| TabletCopy { after_version, ..self.clone() })
    }
}

impl SetAside {
    pub(crate) fn is_unused(&self) -> bool {
        *self == SetAside::default()
    }

    /// The part of `copy` that is neither loaded nor dismissed.
    pub fn unresolved(&self, copy: &TabletCopy) -> Option<TabletCopy> {
        copy.beyond(self.resolved.get(&copy.tablet).into_iter().flatten())
    }

    /// Whether some of an unresolved copy's later versions were loaded or dismissed before.
    pub fn overlaps_resolved(&self, copy: &TabletCopy) -> bool {
        self.resolved.get(&copy.tablet).into_iter().flatten().any(|other| {
            copy.lineage.shared_with(&other.lineage, other.version.min(copy.version))
                > other.after_version.max(copy.after_version)
        })
    }

    /// The tables whose set-aside rows were all loaded or dismissed.
    pub fn resolved_tables(&self) -> BTreeSet<TableId> {
        self.resolved.values().flatten().map(|copy| copy.table).filter(|id| !self.tables.contains_key(id)).collect()
    }
}

//! Tablets that have no replica left, and the restores that bring them back.

use crate::catalog::archive::OpenSegment;
use crate::catalog::database::Database;
use crate::catalog::map::Map;
use crate::catalog::set_aside::SetAside;
use crate::catalog::table::{Partition, Table, Tablet};
use coffer_proto::ids::{BackendId, DbId, JobId, PartitionId, TableId, TabletId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The global variable that lets the leader rebuild lost tablets unasked. It is on unless it is `0`.
pub const REBUILD_LOST_TABLETS: &str = "rebuild_lost_tablets";
/// The property that marks a restore job of lost tablets.
pub const RESTORES_LOST_TABLETS: &str = "lost_tablets";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostTablets {
    /// As the leader last found them. Some may have been dropped since.
    pub tablets: Map<DbId, BTreeSet<TabletId>>,
    /// What each running restore of lost tablets does.
    pub rebuilds: Map<JobId, Vec<Rebuild>>,
    /// The tablets whose place a restored one with older rows has taken. Their replicas are never erased.
    pub replaced: Map<TabletId, Replaced>,
    /// The last record before a backend could not supply a change. It still proves the lineage of the other tablets.
    pub broken_archives: Map<DbId, OpenSegment>,
    /// Counts the restores that have changed the catalog, so that committed loads are published again.
    pub switches: u64,
    /// Also covers what a metadata recovery has set aside.
    #[serde(default, skip_serializing_if = "SetAside::is_unused")]
    pub set_aside: SetAside,
}

impl LostTablets {
    pub(crate) fn is_unused(&self) -> bool {
        *self == LostTablets::default()
    }

    /// The lost tablets that `database` still has.
    pub fn of<'a>(&'a self, database: &'a Database) -> impl Iterator<Item = (&'a Table, &'a Partition, &'a Tablet)> {
        self.tablets.get(&database.id).into_iter().flat_map(move |lost| {
            let all = database
                .tables
                .values()
                .flat_map(|table| table.tablets().map(move |(partition, tablet)| (table, partition, tablet)));
            all.filter(move |(.., tablet)| lost.contains(&tablet.id))
        })
    }
}

/// How one lost tablet comes back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rebuild {
    pub table: TableId,
    pub partition: PartitionId,
    pub tablet: TabletId,
    /// Its id in the recovery point, which differs if it has been rolled back since.
    pub source: TabletId,
    /// The version that it gets.
    pub version: u64,
    /// Whether it is proven to get exactly the rows that it had.
    pub is_exact: bool,
    /// The id that it gets. Unless it is exact, that is a new one, so that no replica that returns can pass for it.
    pub new_id: TabletId,
}

impl Rebuild {
    /// An exact rebuild ends at the visible version, and committed loads follow. Any other passes over those too.
    pub fn new(table: TableId, partition: &Partition, tablet: TabletId, is_exact: bool) -> Rebuild {
        let version = if is_exact { partition.visible_version } else { partition.committed_version };
        Rebuild { table, partition: partition.id, tablet, source: tablet, version, is_exact, new_id: tablet }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Replaced {
    pub db: DbId,
    /// The table's name at that time.
    pub table: String,
    /// The restore, which also names the folder under `set_aside/`.
    pub job: JobId,
    /// The backend on which a replica was last set aside, and when.
    pub returned: Option<(BackendId, u64)>,
    /// The version that the tablet was rolled back to. Not recorded before feature version 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_version: Option<u64>,
}

//! The open part of [`State`](crate::state::State), to which new fields are added. Their types live in their subjects' files.

use crate::catalog::backup_log::BackupLog;
use crate::catalog::cluster::RepositoryLock;
use crate::catalog::cluster_recovery::{Provenance, Takeover};
use crate::catalog::copy::{CopyJob, ScheduleCopies};
use crate::catalog::drill::{Drill, DrillRecord, WrongSnapshot};
use crate::catalog::long_jobs::LongJobs;
use crate::catalog::lost_tablets::LostTablets;
use crate::catalog::map::Map;
use crate::catalog::migration::Migrations;
use crate::catalog::schedule::Moved;
use crate::limits::MAX_SOURCES_WITH_WRONG_ROWS;
use coffer_proto::ids::{DbId, JobId, RepositoryId, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extensions {
    /// The running and the last few ended jobs.
    pub copies: Map<JobId, CopyJob>,
    /// By schedule id.
    pub schedule_copies: Map<String, ScheduleCopies>,
    /// By the id of the VERIFY job.
    pub drills: Map<JobId, Drill>,
    pub drilled: Map<DbId, BTreeMap<RepositoryId, DrillRecord>>,
    /// The clusters that this one was recovered from, directly or not, each with the time of its recovery.
    pub predecessors: BTreeMap<String, u64>,
    /// The databases that RESTORE ALL DATABASES has restored.
    pub recovered: Map<DbId, Provenance>,
    /// By the id of the restored schedule.
    pub takeovers: Map<String, Takeover>,
    /// The values of SET GLOBAL, by lower-case name.
    pub global_variables: BTreeMap<String, String>,
    /// This and the following fields are empty before feature version 16.
    #[serde(default, skip_serializing_if = "BackupLog::is_unused")]
    pub backup_log: BackupLog,
    #[serde(default, skip_serializing_if = "LostTablets::is_unused")]
    pub lost: LostTablets,
    /// The schedules that were pointed at another repository, by id.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub moved: Map<String, Moved>,
    /// When a verification last read table data of each database. Empty before feature version 17.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub read_back: Map<DbId, u64>,
    /// Empty before feature version 17, and for a repository that is locked as its properties say.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub locks: Map<RepositoryId, RepositoryLock>,
    /// Empty before feature version 17.
    #[serde(default, skip_serializing_if = "Migrations::is_unused")]
    pub migrations: Migrations,
    /// When a client last stored an export of the metadata. `None` before feature version 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exported_ms: Option<u64>,
    /// The last findings of wrong rows, oldest first. They stay, because a repository with a copy may be attached at any
    /// time. Empty before feature version 17.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wrong_snapshots: Vec<WrongSnapshot>,
    /// See [`Extensions::sources_with_wrong_rows`]. Oldest first, and empty before feature version 17.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    sources_with_wrong_rows: Vec<(String, u64)>,
    /// Empty before feature version 19.
    #[serde(default, skip_serializing_if = "LongJobs::is_unused")]
    pub long_jobs: LongJobs,
    /// The variables that sessions start with, by account key and lower-case name. Empty before feature version 20.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub account_variables: Map<String, BTreeMap<String, String>>,
    /// For each table that a restore or a migration has created, the table that it came from: the hash of that table's
    /// cluster id XOR its id. Empty before feature version 20.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub table_origins: Map<TableId, u64>,
}

impl Extensions {
    /// Whether the schedule has moved to its second repository, where `copy_keep_` rules still expire the earlier copies.
    pub fn has_former_copies(&self, schedule: &str) -> bool {
        self.moved.get(&schedule.to_owned()).is_some_and(|moved| moved.copies.is_some())
    }

    /// The cluster and database ids of other clusters' databases in whose backups a drill has found wrong rows. This
    /// cluster has no live rows to compare them with, so it never clears such a finding.
    pub fn sources_with_wrong_rows(&self) -> impl Iterator<Item = (&String, u64)> {
        self.sources_with_wrong_rows.iter().map(|(cluster, database)| (cluster, *database))
    }

    pub(crate) fn add_source_with_wrong_rows(&mut self, cluster_id: &str, database_id: u64) {
        let (sources, new) = (&mut self.sources_with_wrong_rows, (cluster_id.to_owned(), database_id));
        sources.retain(|one| *one != new);
        sources.push(new);
        sources.drain(..sources.len().saturating_sub(MAX_SOURCES_WITH_WRONG_ROWS));
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Extensions::default()
    }
}

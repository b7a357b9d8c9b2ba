//! Everything that survives a restart, in one struct. Changed only by `apply`.

use crate::account::{Role, User};
use crate::catalog::attachment::Attachment;
use crate::catalog::backup_history::{BackupHistory, PastBackup};
use crate::catalog::cluster::{Backend, BrokerGroup, Frontend, Repository};
use crate::catalog::database::Database;
use crate::catalog::extensions::Extensions;
use crate::catalog::history::History;
use crate::catalog::job::{BackupJob, RestoreJob};
use crate::catalog::job_condition::JobCondition;
use crate::catalog::ledger::Ledger;
use crate::catalog::map::Map;
use crate::catalog::notification::Notifications;
use crate::catalog::recovery::Recovery;
use crate::catalog::recycle_bin::BinEntry;
use crate::catalog::schedule::Schedule;
use crate::catalog::transaction::Transaction;
use crate::catalog::verify::{RepositoryHealth, UnrecordedDamage, VerifyJob};
use crate::requests::Requests;
use coffer_proto::ids::{BackendId, DbId, JobId, RepositoryId, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The replicated state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// The cluster id, set once by `Command::Bootstrap`; empty before that.
    pub cluster_id: String,
    /// The active [feature version](crate::feature_version).
    #[serde(default)]
    pub rules: u32,
    /// The next id; ids are never used twice.
    pub next_id: u64,
    /// Databases by id. Names are unique and case-sensitive.
    pub databases: Map<DbId, Database>,
    /// Frontends by Raft node id.
    #[serde(default)]
    pub frontends: BTreeMap<u64, Frontend>,
    /// The next id of a frontend; ids are never used twice.
    #[serde(default)]
    pub next_frontend: u64,
    /// Outcomes of recent statements, for deduplicating retries.
    #[serde(default, skip_serializing_if = "Requests::is_empty")]
    pub requests: Requests,
    pub backends: BTreeMap<BackendId, Backend>,
    pub brokers: BTreeMap<String, BrokerGroup>,
    /// Repositories by id. Names are unique.
    pub repositories: BTreeMap<RepositoryId, Repository>,
    /// Backup schedules by id; names are unique.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub schedules: Map<String, Schedule>,
    /// The snapshots that each schedule owns, by schedule id. Empty before feature version 10.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub ledgers: Map<String, Ledger>,
    /// Webhooks and their undelivered events. Empty before feature version 11.
    #[serde(default, skip_serializing_if = "Notifications::is_empty")]
    pub notifications: Notifications,
    /// The latest metadata recovery.
    #[serde(default, skip_serializing_if = "Recovery::is_none")]
    pub recovery: Recovery,
    /// Users by account key: `eve` for any host, otherwise for example `eve@10.%`.
    pub users: BTreeMap<String, User>,
    /// Roles by name, excluding the built-in ones.
    #[serde(default)]
    pub roles: BTreeMap<String, Role>,
    /// Load transactions by id. Old ones are purged.
    pub transactions: Map<TransactionId, Transaction>,
    /// Backup jobs by id. The last few ended jobs of each database are kept.
    pub backups: Map<JobId, BackupJob>,
    /// The stalls and pauses of jobs. Empty before feature version 11.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub job_conditions: Map<JobId, JobCondition>,
    /// The recent successful backups of each database.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub backup_history: Map<DbId, BackupHistory>,
    /// Restore jobs by id. The last few ended jobs of each database are kept.
    pub restores: Map<JobId, RestoreJob>,
    /// VERIFY and REPAIR jobs by id. The last few ended jobs are kept.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub verifications: Map<JobId, VerifyJob>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub repository_health: BTreeMap<RepositoryId, RepositoryHealth>,
    /// Empty before feature version 11.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub unrecorded_damage: Map<RepositoryId, Vec<UnrecordedDamage>>,
    /// The recycle bin, keyed by the id of the dropped object.
    #[serde(default)]
    pub bin: Map<u64, BinEntry>,
    /// Recent changes and their archives. Empty before feature version 12.
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
    /// Attached snapshots, by the id of their database.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub attachments: Map<DbId, Attachment>,
    /// [`State::extensions`], under its released and stored name. Empty before feature version 13.
    #[serde(default, skip_serializing_if = "Extensions::is_empty")]
    pub resilience: Extensions,
}

/// The first id that is allocated. Lower ids are reserved for objects outside this state.
pub const FIRST_ID: u64 = 10_001;

impl Default for State {
    fn default() -> State {
        State {
            cluster_id: String::new(),
            rules: 0,
            next_id: FIRST_ID,
            databases: Map::new(),
            frontends: BTreeMap::new(),
            next_frontend: 0,
            requests: Requests::default(),
            backends: BTreeMap::new(),
            brokers: BTreeMap::new(),
            repositories: BTreeMap::new(),
            schedules: Map::new(),
            ledgers: Map::new(),
            notifications: Notifications::default(),
            recovery: Recovery::default(),
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            transactions: Map::new(),
            backups: Map::new(),
            job_conditions: Map::new(),
            backup_history: Map::new(),
            restores: Map::new(),
            verifications: Map::new(),
            repository_health: BTreeMap::new(),
            unrecorded_damage: Map::new(),
            bin: Map::new(),
            history: History::default(),
            attachments: Map::new(),
            resilience: Extensions::default(),
        }
    }
}

impl State {
    /// The fields that were added after this type was closed.
    pub fn extensions(&self) -> &Extensions {
        &self.resilience
    }

    /// Whether a snapshot with this cluster's id belongs to a diverged history: that of a copy of the cluster, or the one
    /// before a rollback.
    pub fn lacks_backup(&self, repository: &Repository, db: DbId, label: &str, timestamp: &str) -> bool {
        self.backup_history.get(&db).is_some_and(|history| history.lacks(repository, label, timestamp))
            && !self.backups.values().any(|job| job.label == label && job.timestamp == timestamp)
    }

    /// The recent backups of a database that count as protection: all but those of migrations.
    pub fn ordinary_backups(&self, db: DbId) -> Option<&BackupHistory> {
        self.resilience.migrations.ordinary_backups.get(&db).or_else(|| self.backup_history.get(&db))
    }

    /// All recorded backups of a database in a repository, newest first, including those that passes have pushed out of
    /// [`State::backup_history`].
    pub fn past_backups(&self, db: DbId, repository: &Repository) -> Vec<PastBackup> {
        let of = |histories: &Map<DbId, BackupHistory>| {
            histories.get(&db).map(|one| one.in_repository(repository)).unwrap_or_default()
        };
        let (mut all, mut older) = (of(&self.backup_history), of(&self.resilience.migrations.ordinary_backups));
        older.retain(|past| all.iter().all(|known| known.job != past.job));
        all.extend(older.into_iter().map(|past| PastBackup { versions: Default::default(), ..past }));
        all.sort_by_key(|past| std::cmp::Reverse(past.job));
        all
    }

    pub(crate) fn backup_histories_mut(&mut self) -> impl Iterator<Item = &mut BackupHistory> {
        self.backup_history.values_mut().chain(self.resilience.migrations.ordinary_backups.values_mut())
    }

    /// The snapshots that `schedule` owns; `None` before feature version 10.
    pub fn ledger(&self, schedule: &Schedule) -> Option<&Ledger> {
        self.ledgers.get(&schedule.id)
    }

    pub(crate) fn take_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        id
    }
}

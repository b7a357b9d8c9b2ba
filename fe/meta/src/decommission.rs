//! Finds the remaining references to a backend that is being decommissioned or replaced, and decides which replicas
//! may move to balance backends. No I/O.

use crate::catalog::job::{BackupJob, BackupState, RestoreJob};
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::{Partition, Table, Tablet};
use crate::command::ReplicaSwap;
pub use crate::compat::in_decommission::*;
use crate::jobs::{JobRef, RunningJob};
use crate::state::State;
use coffer_proto::ids::{BackendId, DbId, TableId};
use std::collections::BTreeMap;

/// A partition, live or in the recycle bin, with the ids of its table and database.
#[derive(Debug, Clone, Copy)]
pub struct PartitionRef<'a> {
    /// The table's database; `None` if the partition is in the recycle bin.
    pub db: Option<DbId>,
    pub table: TableId,
    /// The table's colocation group, if any; `None` if the partition is in the recycle bin.
    pub group: Option<&'a str>,
    pub partition: &'a Partition,
}

impl PartitionRef<'_> {
    /// The version that a copy needs in order to replace a replica, normally the visible version. It is the committed
    /// version if the replica is `lost`, since a load may be waiting for that replica, or if the partition is in the
    /// recycle bin, where no load becomes visible.
    pub fn version_to_copy(&self, lost: bool) -> u64 {
        if lost || self.db.is_none() { self.partition.committed_version } else { self.partition.visible_version }
    }

    /// Whether a tablet needs more replicas. Always false in the recycle bin.
    pub fn lacks_replicas(&self, tablet: &Tablet) -> bool {
        self.db.is_some() && self.partition.lacks_replicas(tablet)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leftovers {
    /// Number of replicas of live tables.
    pub replicas: u64,
    /// Number of replicas in the recycle bin.
    pub in_bin: u64,
    /// An active job that uses the backend.
    pub job: Option<RunningJob>,
}

impl Leftovers {
    /// A description for operators; `None` if no references remain.
    pub fn describe(&self) -> Option<String> {
        let mut parts = Vec::new();
        if self.replicas > 0 {
            parts.push(format!("{} tablets of tables", self.replicas));
        }
        if self.in_bin > 0 {
            parts.push(format!("{} tablets in the recycle bin", self.in_bin));
        }
        if let Some(job) = &self.job {
            let kind = job.kind.name();
            parts.push(format!("{kind} {} with label {}", job.id, job.label));
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

impl State {
    /// All partitions, including those in the recycle bin.
    pub fn all_partitions(&self) -> impl Iterator<Item = PartitionRef<'_>> {
        let live = self.databases.values().flat_map(|database| {
            database.tables.values().flat_map(move |table| of_table(table, Some(database.id), table.group()))
        });
        let dropped = self.bin.values().flat_map(|entry| of_dropped(&entry.what));
        live.chain(dropped)
    }

    /// Whether some backend has not been reconciled with the last metadata recovery.
    pub fn is_recovering(&self) -> bool {
        self.recovery.waiting.iter().any(|backend| self.backends.contains_key(backend))
    }

    /// Whether a replica may move just to balance backends: it belongs to a live table whose database has no running
    /// job, and no metadata recovery is in progress.
    pub fn may_balance(&self, swap: &ReplicaSwap) -> bool {
        let has_partition = |table: &Table| table.partitions.contains_key(&swap.partition);
        let database = self.databases.values().find(|db| db.tables.get(&swap.table).is_some_and(has_partition));
        let is_idle = database.is_some_and(|database| self.running_job(database.id).is_none());
        is_idle && !swap.lost && !swap.adds() && !self.is_recovering()
    }

    /// What keeps a decommissioned backend in the cluster, for operators; `None` if it may be removed.
    pub fn removal_blocker(&self, backend: BackendId) -> Option<String> {
        let unarchived = Some(self.unarchived_tablets(backend)).filter(|count| *count > 0).map(|count| {
            format!("{count} dropped tablets until a continuous backup has archived them (see SHOW BACKUP SCHEDULES)")
        });
        self.leftovers(backend)
            .describe()
            .into_iter()
            .chain(unarchived)
            .reduce(|left, right| format!("{left}, {right}"))
    }

    /// Counts the tablets on `backend` that only an archive still needs. They are not moved.
    fn unarchived_tablets(&self, backend: BackendId) -> usize {
        let mut erased: BTreeMap<_, _> =
            self.unarchived_partitions().into_iter().map(|partition| (partition.id, partition)).collect();
        for placed in self.all_partitions() {
            erased.remove(&placed.partition.id);
        }
        // The journal does not follow moves in the recycle bin, so the replica of a removed backend may be on any other.
        let may_be_here = |replica: &BackendId| *replica == backend || !self.backends.contains_key(replica);
        let tablets = erased.values().flat_map(|partition| &partition.tablets);
        tablets.filter(|tablet| tablet.replicas.iter().any(may_be_here)).count()
    }

    pub fn leftovers(&self, backend: BackendId) -> Leftovers {
        let mut left = Leftovers::default();
        for placed in self.all_partitions() {
            let here =
                placed.partition.tablets.iter().filter(|tablet| tablet.replicas.contains(&backend)).count() as u64;
            *(if placed.db.is_some() { &mut left.replicas } else { &mut left.in_bin }) += here;
        }
        let uses_backend = |job: &JobRef<'_>| match job {
            JobRef::Backup(job) => backup_uses_backend(job, backend),
            JobRef::Restore(job) => restore_uses_backend(job, backend),
            JobRef::Verify(_) => false,
        };
        left.job = self.active_jobs().find(uses_backend).map(RunningJob::from);
        left
    }
}

fn of_table<'a>(table: &'a Table, db: Option<DbId>, group: Option<&'a str>) -> impl Iterator<Item = PartitionRef<'a>> {
    table.partitions.values().map(move |partition| PartitionRef { db, table: table.id, group, partition })
}

fn of_dropped(what: &Dropped) -> Vec<PartitionRef<'_>> {
    match what {
        Dropped::Database(database) => database.tables.values().flat_map(|table| of_table(table, None, None)).collect(),
        Dropped::Table { table, .. } => of_table(table, None, None).collect(),
        Dropped::Partition { table, partition, .. } => {
            vec![PartitionRef { db: None, table: *table, group: None, partition }]
        }
        Dropped::View { .. } => Vec::new(),
    }
}

fn backup_uses_backend(job: &BackupJob, backend: BackendId) -> bool {
    let holds = match &job.state {
        BackupState::UploadSnapshot { holders } => holders.iter().any(|(holder, _)| *holder == backend),
        BackupState::Uploading { parts } => parts.values().any(|part| part.backend == backend),
        _ => false,
    };
    let pinned = |(_, tablet): (&Partition, &Tablet)| tablet.replicas.contains(&backend);
    holds || job.tables.iter().any(|table| table.tablets().any(pinned))
}

fn restore_uses_backend(job: &RestoreJob, backend: BackendId) -> bool {
    let mut tablets = job.targets.iter().flat_map(|target| target.table.tablets());
    tablets.any(|(_, tablet)| job.replicas(tablet).contains(&backend))
}

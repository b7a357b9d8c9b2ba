//! Dynamic partitions: partitions are created ahead of time and dropped when they are too old.
//!
//! A table's properties define the policy ([`spec`]). The changes due are a pure function of the policy, the table's
//! partitions and the time ([`plan_changes`]). The leader (`partition_scheduler`) applies them with one log entry per
//! partition; after a crash, the next check finishes the rest. Dropped partitions go to the recycle bin.

pub(crate) use coffer_fe_schema::dynamic::spec::{is_on, is_wanted};

use coffer_fe_meta::catalog::table::Partition;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_schema::dynamic::spec::Spec;
use coffer_fe_schema::dynamic::{plan, spec};
use coffer_proto::ids::{PartitionId, TableId};
use coffer_stdx::time::now_ms;
use coffer_table::{ColumnType, KeyRange};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The result of a table's latest dynamic partition check. Kept only in the leader's memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CheckStatus {
    /// When a partition was last created or dropped, in Unix milliseconds; 0 if never.
    pub(crate) updated_ms: u64,
    pub(crate) checked_ms: u64,
    /// Why a partition could not be created; empty if there was no error.
    pub(crate) create_error: String,
    /// Why a partition could not be dropped; empty if there was no error.
    pub(crate) drop_error: String,
}

#[derive(Debug, Clone, Default)]
pub struct Dynamics {
    statuses: Arc<Mutex<BTreeMap<TableId, CheckStatus>>>,
}

impl Dynamics {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TableId, CheckStatus>> {
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn of(&self, table: TableId) -> CheckStatus {
        self.lock().get(&table).cloned().unwrap_or_default()
    }

    pub(super) fn update(&self, table: TableId, change: impl FnOnce(&mut CheckStatus)) {
        change(self.lock().entry(table).or_default());
    }

    pub(super) fn retain(&self, known: impl Fn(TableId) -> bool) {
        self.lock().retain(|table, _| known(*table));
    }
}

/// Refuses properties that would need more than `most` partitions at once. Disabled dynamic partitions need none.
pub(super) fn check_partition_count(properties: &BTreeMap<String, String>, most: u64) -> Result<()> {
    match spec::read(properties) {
        Ok(Some(spec)) if spec.enable => plan::check_number(&spec, most),
        _ => Ok(()),
    }
}

/// The initial dynamic partitions of a new table.
pub(super) fn first_partitions(
    spec: &Spec,
    kind: ColumnType,
    existing: &[(String, KeyRange)],
) -> Result<Vec<(String, KeyRange)>> {
    if !spec.enable {
        return Ok(Vec::new());
    }
    let there = existing.iter().map(|(name, range)| Partition {
        id: PartitionId(0),
        name: name.clone(),
        range: Some(range.clone()),
        replication_num: 1,
        visible_version: 1,
        visible_ms: 0,
        committed_version: 1,
        tablets: Vec::new(),
    });
    let there: Vec<_> = there.collect();
    let planned =
        plan::plan_changes(spec, kind, there.iter(), spec.local(now_ms())?, limits::MAX_PARTITIONS_PER_TABLE as u64);
    match planned.conflict {
        Some(conflict) if planned.add.is_empty() => Err(Error::invalid(conflict)),
        _ => Ok(planned.add),
    }
}

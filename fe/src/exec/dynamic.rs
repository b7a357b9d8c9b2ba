//! Dynamic partitions: tables that get partitions ahead of time and lose those that are too old.
//!
//! What a table wants is in its properties ([`spec`]); what is to be done at a given moment is a pure function of those,
//! its partitions and that moment ([`plan`]); the leader does it (`partition_scheduler`), partition by partition through the log. A
//! crash in between leaves some of them done; the next look does the rest. Dropped partitions go to the recycle bin.

pub(crate) use coffer_fe_schema::dynamic::spec::{is_on, is_wanted};

use coffer_fe_meta::catalog::table::Partition;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use coffer_fe_schema::dynamic::plan;
use coffer_fe_schema::dynamic::spec;
use coffer_fe_schema::dynamic::spec::Spec;
use coffer_proto::ids::{PartitionId, TableId};
use coffer_stdx::time::now_ms;
use coffer_table::{ColumnType, KeyRange};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What happened to a table when it was looked at; in the leader's memory only.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    /// When a partition was last made or dropped, milliseconds; 0: never.
    pub(crate) updated_ms: u64,
    /// When it was last looked at.
    pub(crate) looked_ms: u64,
    /// What was in the way of a new partition; empty: nothing.
    pub(crate) create_error: String,
    /// What was in the way of dropping one.
    pub(crate) drop_error: String,
}

/// The tables the scheduler has looked at; cloned freely.
#[derive(Debug, Clone, Default)]
pub struct Dynamics {
    seen: Arc<Mutex<BTreeMap<TableId, Seen>>>,
}

impl Dynamics {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TableId, Seen>> {
        // Nothing panics while it holds the lock.
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What happened to a table.
    pub(crate) fn of(&self, table: TableId) -> Seen {
        self.lock().get(&table).cloned().unwrap_or_default()
    }

    pub(super) fn note(&self, table: TableId, change: impl FnOnce(&mut Seen)) {
        change(self.lock().entry(table).or_default());
    }

    pub(super) fn keep(&self, known: impl Fn(TableId) -> bool) {
        self.lock().retain(|table, _| known(*table));
    }
}

/// Refuse properties under which a table would want more than `most` partitions at once. Asleep it wants none.
pub(super) fn check_number(properties: &BTreeMap<String, String>, most: u64) -> Result<()> {
    match spec::read(properties) {
        Ok(Some(spec)) if spec.enable => plan::check_number(&spec, most),
        _ => Ok(()),
    }
}

/// The first partitions of a table that is being made.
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
        plan::plan(spec, kind, there.iter(), (spec.local(now_ms())?, limits::MAX_PARTITIONS_PER_TABLE as u64));
    match planned.conflict {
        Some(conflict) if planned.add.is_empty() => Err(Error::invalid(conflict)),
        _ => Ok(planned.add),
    }
}

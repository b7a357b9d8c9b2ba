//! Starts a recovery epoch, and records what the leader found on the backends afterwards.

use super::{cancel_job, copy, job, journal, notification, schedule, transaction, use_rules};
use crate::catalog::job::{JobError, Sweep};
use crate::catalog::recovery::{Lineage, Recovery};
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::Partition;
use crate::catalog::transaction::TransactionState;
use crate::command::{Outcome, RollForward, Settlement};
use crate::error::{ErrorKind, Result};
use crate::feature_version;
use crate::jobs::JobRef;
use crate::state::State;
use coffer_ddl::properties::NEXT_ID;
use coffer_proto::ids::{JobId, PartitionId, TransactionId};
use std::collections::BTreeMap;

/// Converts the time to an epoch's first id, in microseconds, so that two imports of one export get different ids. A
/// cluster issues far fewer than a million ids per second, and the ids stay exact in JSON until the year 2255.
const IDS_PER_MS: u64 = 1_000;
/// Number of ids to skip if the clock is behind the ids already issued.
const IDS_SKIPPED: u64 = 1_000_000_000;

/// Makes a recovered state safe to use, although backends and repositories may hold changes made after it was saved.
/// The offline tools call this when they make a frontend the only one in its cluster.
pub fn begin_epoch(state: &mut State, now_ms: u64) {
    use_rules(state, feature_version::KNOWN);
    let by_clock = now_ms.saturating_mul(IDS_PER_MS);
    let epoch = if by_clock > state.next_id { by_clock } else { state.next_id + IDS_SKIPPED };
    state.next_id = epoch;
    end_jobs(state, now_ms);
    // From here on, equal tablet ids and versions no longer mean equal rows. PRUNE removes the uploads once their leases expire.
    state.resilience.long_jobs.leftovers.clear();
    let writing = state.transactions.values().filter(|load| load.state == TransactionState::Prepared);
    abort_all(state, &writing.map(|load| load.id).collect::<Vec<_>>(), now_ms);
    schedule::pause_for_recovery(state);
    copy::stop_for_recovery(state, now_ms);
    if !state.history.is_empty() {
        journal::restart(state, now_ms, journal::RECOVERED);
    }
    state.resilience.migrations.standbys.clear();
    state.backup_histories_mut().for_each(|history| history.break_lineage());
    let original = Lineage::default();
    let branch = |partition: &Partition| {
        let before = state.recovery.lineage(partition.id).unwrap_or(&original);
        (partition.id, before.branch(partition.committed_version, epoch))
    };
    state.recovery = Recovery {
        epoch,
        started_ms: now_ms,
        waiting: state.backends.keys().copied().collect(),
        lineages: state.all_partitions().map(|placed| branch(placed.partition)).collect(),
        ..Recovery::default()
    };
}

/// End all running jobs. A backup may have finished after this state was saved, so no backup's objects are deleted from
/// its repository; PRUNE removes the leftovers of unfinished backups.
fn end_jobs(state: &mut State, now_ms: u64) {
    let message = "the metadata was recovered while the job was running. A backup may have finished all the same, see SHOW \
                   SNAPSHOT; otherwise submit the job again";
    let error = JobError { kind: ErrorKind::Cancelled.name().to_owned(), message: message.to_owned() };
    for id in state.active_jobs().map(JobRef::id).collect::<Vec<JobId>>() {
        // Ignore the error for a restore that has already installed its tables and only has to clean up.
        if cancel_job(state, id, &error, now_ms).is_ok() {
            notification::job_interrupted(state, id);
        }
    }
    state.backups.values_mut().for_each(|backup| backup.sweep = Sweep::Over);
    for id in state.backups.values().filter(|backup| !backup.cleaned).map(|backup| backup.id).collect::<Vec<_>>() {
        // `cleaned` cannot fail, because the job has ended.
        let _ = job::cleaned(state, id);
    }
}

fn abort_all(state: &mut State, loads: &[TransactionId], now_ms: u64) {
    for id in loads {
        // Ignore the error for a load that has committed in the meantime.
        let _ = transaction::abort(state, *id, "the metadata was recovered during the load; send it again", now_ms);
    }
}

pub(super) fn settle(state: &mut State, settlement: &Settlement) -> Result<Outcome> {
    let wanted: BTreeMap<PartitionId, &RollForward> =
        settlement.forward.iter().map(|forward| (forward.partition, forward)).collect();
    let may_move = |partition: &Partition| {
        let forward = wanted.get(&partition.id).filter(|forward| forward.version > partition.committed_version)?;
        state.recovery.is_undecided(partition).then_some((partition.id, *forward))
    };
    let moves: BTreeMap<_, _> = state.all_partitions().filter_map(|placed| may_move(placed.partition)).collect();
    if !moves.is_empty() || !settlement.loaded.is_empty() {
        update_tables(state, &moves, settlement);
    }
    abort_all(state, &settlement.abort, settlement.now_ms);
    state.recovery.altered.extend(&settlement.altered);
    state.recovery.waiting.retain(|backend| !settlement.backends.contains(backend));
    Ok(Outcome::Done)
}

/// Advances the partitions in `moves` to their replicas' versions, and raises AUTO_INCREMENT counters past used ids.
fn update_tables(state: &mut State, moves: &BTreeMap<PartitionId, &RollForward>, settlement: &Settlement) {
    let State { databases, bin, recovery, .. } = state;
    let epoch = recovery.epoch;
    let mut advance = |partition: &mut Partition| {
        let Some(forward) = moves.get(&partition.id) else { return false };
        if !recovery.rolled_forward.contains_key(&partition.id) {
            recovery.rolled_forward.insert(partition.id, partition.committed_version);
        }
        recovery.lineages.insert(partition.id, forward.lineage.branch(forward.version, epoch));
        (partition.committed_version, partition.visible_version) = (forward.version, forward.version);
        partition.visible_ms = settlement.now_ms;
        true
    };
    let mut tables: Vec<_> = databases.values_mut().flat_map(|database| database.tables.values_mut()).collect();
    for entry in bin.values_mut() {
        match &mut entry.what {
            Dropped::Database(database) => tables.extend(database.tables.values_mut()),
            Dropped::Table { table, .. } => tables.push(table),
            Dropped::Partition { partition, .. } => drop(advance(partition)),
            Dropped::View { .. } => {}
        }
    }
    for table in tables {
        for partition in table.partitions.values_mut() {
            // The versions that a partition advances over may be DELETEs, so assume that they are.
            table.had_deletes |= advance(partition);
        }
        if let Some(next) = table.next_id().filter(|_| settlement.loaded.contains(&table.id)) {
            // Jump to the clock-based `epoch`; if users pushed the counter beyond it, skip a fixed margin instead.
            let next = if next < epoch { epoch } else { next.saturating_add(IDS_SKIPPED) };
            table.properties.insert(NEXT_ID.to_owned(), next.to_string());
        }
    }
}

#[cfg(test)]
mod tests;

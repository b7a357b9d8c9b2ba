//! Records lost tablets, leaves them out of scheduled backups, and puts restored ones in their place.

use super::extra_runs::request_backups;
use super::{notification, transaction};
use crate::catalog::database::LOST_PARTITIONS;
use crate::catalog::job::RestoreJob;
use crate::catalog::lost_tablets::{Rebuild, Replaced};
use crate::catalog::table::{Partition, Tablet};
use crate::catalog::transaction::TransactionState;
use crate::error::{Error, Result};
use crate::feature_version::CLAIMS;
use crate::limits::MAX_REPLACED_TABLETS;
use crate::state::State;
use coffer_proto::ids::{BackendId, DbId, JobId, TabletId};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn found(state: &mut State, db: DbId, tablets: &BTreeSet<TabletId>) {
    let is_kept = !tablets.is_empty() && state.databases.contains_key(&db);
    state.resilience.lost.tablets.set(db, is_kept.then(|| tablets.clone()));
}

/// Takes the partitions with lost tablets out of a backup that has just been created, and marks its snapshot.
pub(super) fn leave_out(state: &mut State, id: JobId) {
    let Some(lost) = state.backups.get(&id).and_then(|job| state.resilience.lost.tablets.get(&job.db)) else { return };
    let Some(job) = state.backups.get_mut(&id) else { return };
    let mut left_out: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for table in &mut job.tables {
        let is_whole = |partition: &Partition| !partition.tablets.iter().any(|tablet| lost.contains(&tablet.id));
        for partition in table.partitions.values().filter(|partition| !is_whole(partition)) {
            left_out.entry(table.name.clone()).or_default().push(partition.name.clone());
        }
        table.partitions.retain(|_, partition| is_whole(partition));
        if let Some((_, named)) =
            job.objects.iter_mut().find(|(name, _)| *name == table.name && left_out.contains_key(name))
        {
            *named = table.partitions.values().map(|partition| partition.name.clone()).collect();
        }
    }
    if left_out.is_empty() {
        return;
    }
    job.tables.retain(|table| !table.partitions.is_empty() || !left_out.contains_key(&table.name));
    job.objects.retain(|(name, partitions)| !partitions.is_empty() || !left_out.contains_key(name));
    job.partial = true;
    job.warnings.push(format!(
        "{} partition(s) with lost tablets are left out, such as one of table '{}'; use RESTORE LOST TABLETS",
        left_out.values().map(Vec::len).sum::<usize>(),
        left_out.keys().next().map_or("", String::as_str)
    ));
    job.db_properties.insert(LOST_PARTITIONS.to_owned(), serde_json::to_string(&left_out).unwrap_or_default());
}

/// Fails unless the catalog still has each tablet, with the versions that `rebuilds` was planned for.
pub(super) fn check(state: &State, db: DbId, rebuilds: &[Rebuild]) -> Result<()> {
    for rebuild in rebuilds {
        let partition =
            state.table_by_id(db, rebuild.table).and_then(|(_, table)| table.partitions.get(&rebuild.partition));
        let partition = partition.filter(|found| found.tablets.iter().any(|tablet| tablet.id == rebuild.tablet));
        if partition.is_none_or(|found| {
            Rebuild::new(rebuild.table, found, rebuild.tablet, rebuild.is_exact).version != rebuild.version
        }) {
            return Err(Error::conflict(format!(
                "Cannot restore tablet {}: its partition was changed or loaded meanwhile; run the statement again",
                rebuild.tablet
            )));
        }
    }
    Ok(())
}

/// Moves each roll-back to its partition's current version, since other tablets may have been loaded after the plan.
pub(super) fn bring_up_to_date(state: &State, db: DbId, rebuilds: &[Rebuild]) -> Vec<Rebuild> {
    let current = |one: &Rebuild| {
        let partition = state.table_by_id(db, one.table)?.1.partitions.get(&one.partition)?;
        (!one.is_exact).then(|| Rebuild { version: partition.committed_version, ..one.clone() })
    };
    rebuilds.iter().map(|one| current(one).unwrap_or_else(|| one.clone())).collect()
}

/// Makes the restore `job` one of lost tablets.
pub(super) fn begin(state: &mut State, job: JobId, mut rebuilds: Vec<Rebuild>) {
    for rebuild in rebuilds.iter_mut().filter(|rebuild| !rebuild.is_exact) {
        rebuild.new_id = TabletId(state.take_id());
    }
    state.resilience.lost.rebuilds.insert(job, rebuilds);
}

/// Puts the rebuilt tablets in place of the lost ones. The job's own tablets lose their claim when it ends.
pub(super) fn switch(state: &mut State, job: &RestoreJob, planned: &[Rebuild], now_ms: u64) -> Result<()> {
    // An exact rebuild on one of the tablet's own backends is in service at once, so committed loads may have moved on.
    let is_done = |one: &Rebuild| one.is_exact && check(state, job.db, std::slice::from_ref(one)).is_err();
    let rebuilds: Vec<Rebuild> = planned.iter().filter(|one| !is_done(one)).cloned().collect();
    check(state, job.db, &rebuilds)?;
    let mut homes: BTreeMap<TabletId, Vec<BackendId>> =
        job.restored_tablets().map(|(source, _, tablet)| (source, job.replicas(tablet))).collect();
    let versions: BTreeMap<TabletId, u64> =
        job.restored_tablets().map(|(source, partition, _)| (source, partition.visible_version)).collect();
    let lost = &mut state.resilience.lost;
    lost.tablets
        .get_mut(&job.db)
        .into_iter()
        .for_each(|ids| planned.iter().for_each(|one| _ = ids.remove(&one.tablet)));
    for rebuild in rebuilds {
        let table = state.databases.get_mut(&job.db).and_then(|database| database.tables.get_mut(&rebuild.table));
        let Some((table, replicas)) = table.zip(homes.remove(&rebuild.source)) else { continue };
        let mut tablets = table.partitions.get_mut(&rebuild.partition).into_iter().flat_map(|found| &mut found.tablets);
        if let Some(tablet) = tablets.find(|tablet| tablet.id == rebuild.tablet) {
            *tablet = Tablet { id: rebuild.new_id, replicas };
        }
        if !rebuild.is_exact {
            let restored_version = versions.get(&rebuild.source).copied().filter(|_| state.rules >= CLAIMS);
            lost.replaced.insert(
                rebuild.tablet,
                Replaced { db: job.db, table: table.name.clone(), job: job.id, returned: None, restored_version },
            );
        }
    }
    lost.tablets.retain(|_, ids| !ids.is_empty());
    lost.switches += 1;
    if lost.replaced.len() > MAX_REPLACED_TABLETS {
        let mut by_age: Vec<_> = lost.replaced.iter().map(|(id, replaced)| (replaced.job, *id)).collect();
        by_age.sort_unstable();
        by_age[..by_age.len() - MAX_REPLACED_TABLETS].iter().for_each(|(_, id)| _ = lost.replaced.remove(id));
    }
    abort_prepared_loads(state, job.db, now_ms)?;
    rename_in_loads(state, planned);
    cut_history(state, job.db, planned, now_ms);
    // The newest backups may lack the tablets, or have them under their old ids.
    request_backups(state, job.db);
    Ok(())
}

/// A prepared load with rows in a replaced tablet must not commit without them.
fn abort_prepared_loads(state: &mut State, db: DbId, now_ms: u64) -> Result<()> {
    let prepared = state
        .transactions
        .values()
        .filter(|load| load.db == db && matches!(load.state, TransactionState::Precommitted { .. }));
    let affected =
        prepared.filter(|load| load.tablets.iter().any(|tablet| state.resilience.lost.replaced.contains_key(tablet)));
    for load in affected.map(|load| load.id).collect::<Vec<_>>() {
        transaction::abort(state, load, "a tablet with its rows was lost; load again", now_ms)?;
    }
    Ok(())
}

/// Loads are published again on a replica that has lost its disk. Unless they name the new id, it would come back empty.
fn rename_in_loads(state: &mut State, rebuilds: &[Rebuild]) {
    let new_ids: BTreeMap<TabletId, TabletId> = rebuilds.iter().map(|one| (one.tablet, one.new_id)).collect();
    let affected = state.transactions.values().filter(|load| load.tablets.iter().any(|id| new_ids.contains_key(id)));
    for load in affected.map(|load| load.id).collect::<Vec<_>>() {
        for tablet in state.transactions.get_mut(&load).into_iter().flat_map(|load| &mut load.tablets) {
            *tablet = new_ids.get(tablet).copied().unwrap_or(*tablet);
        }
    }
}

/// A rebuilt tablet has no past versions, so time travel cannot read them, and an archive cannot catch up with them.
fn cut_history(state: &mut State, db: DbId, rebuilds: &[Rebuild], now_ms: u64) {
    let (tables, start_ms) =
        (BTreeSet::from_iter(rebuilds.iter().map(|one| one.table)), now_ms.max(state.history.clock_ms));
    let Some(journal) = state.history.journals.get_mut(&db) else { return };
    tables.iter().for_each(|table| journal.start_no_earlier(*table, start_ms));
    let can_continue = rebuilds.iter().all(|rebuild| rebuild.is_exact)
        && journal.entries_from(journal.archived()).all(|(_, entry)| entry.tables().is_disjoint(&tables));
    if !can_continue {
        journal.archives.values_mut().for_each(|archive| archive.end_timeline("lost tablets were restored", now_ms));
    }
}

pub(super) fn set_aside(state: &mut State, backend: BackendId, tablets: &[TabletId], now_ms: u64) {
    let mut counts: BTreeMap<(DbId, JobId), usize> = BTreeMap::new();
    for tablet in tablets {
        if let Some(replaced) = state.resilience.lost.replaced.get_mut(tablet) {
            replaced.returned = Some((backend, now_ms));
            *counts.entry((replaced.db, replaced.job)).or_default() += 1;
        }
    }
    if state.rules >= CLAIMS {
        state.resilience.lost.set_aside.unlisted.get_or_default(backend).extend(tablets);
    }
    for ((db, job), count) in counts {
        let text = format!(
            "backend {backend} has {count} replica(s) of the tablets that restore job {job} replaced. They may have newer rows, \
             and are kept in set_aside/{job} in its data directories"
        );
        notification::replicas_returned(state, db, &text, now_ms);
        state.restores.get_mut(&job).into_iter().for_each(|job| job.warnings.push(text.clone()));
    }
}

#[cfg(test)]
mod tests;

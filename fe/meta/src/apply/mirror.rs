//! Installs what has changed in a standby. All other tables and partitions keep their ids and their tablets.

use super::catalog::known_database;
use crate::catalog::job::{RestoreJob, RestoreTarget};
use crate::catalog::migration::{Comparison, Mirror, Pass};
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::Table;
use crate::catalog::view::View;
use crate::error::{Error, Result};
use crate::state::State;
use coffer_proto::ids::{DbId, JobId, PartitionId};
use std::collections::BTreeMap;

/// Fails if the standby is no longer as the pass has found it.
pub(super) fn check(state: &State, db: DbId, pass: &Pass) -> Result<()> {
    if state.resilience.migrations.standbys.get(&db).and_then(|mirror| mirror.job) == pass.after {
        return Ok(());
    }
    Err(Error::conflict("the standby was changed after this restore was planned; run the restore again"))
}

/// Returns what has left the database, and the standby's new description. `targets` have their final replicas.
pub(super) fn switch(
    state: &mut State,
    job: &RestoreJob,
    targets: Vec<RestoreTarget>,
    pass: &Pass,
    now_ms: u64,
) -> Result<(Vec<Dropped>, Mirror)> {
    check(state, job.db, pass)?;
    let (db, mut database, mut gone) = (job.db, known_database(state, job.db)?.clone(), Vec::new());
    let mut mirror = state.resilience.migrations.standbys.get(&db).cloned().unwrap_or_default();
    mirror.job = Some(job.id);
    for table in job.options.drop_tables.iter().filter_map(|id| database.tables.remove(id)) {
        mirror.tables.remove(&table.id);
        table.partitions.keys().for_each(|id| mirror.partitions.set(*id, None));
        gone.push(Dropped::Table { db, table });
    }
    let mut sources = pass.partitions.iter();
    for (target, source) in targets.into_iter().zip(&pass.tables) {
        let mut table = Table { created_ms: now_ms, ..target.table };
        let brought = std::mem::take(&mut table.partitions);
        let mut is_altered = false;
        if let Some(old) = target.into.and_then(|id| database.tables.remove(&id)) {
            let (before, after) = (&old.schema.past, &table.schema.past);
            is_altered =
                (before.changes, &before.columns, &before.retired) != (after.changes, &after.columns, &after.retired);
            (table.created_ms, table.partitions) = (old.created_ms, old.partitions);
        }
        for id in Vec::from_iter(table.partitions.keys().copied()) {
            if let Some(name) = pass.renamed.get(&id) {
                table.partitions.get_mut(&id).into_iter().for_each(|partition| partition.name.clone_from(name));
            } else if pass.dropped.contains(&id) {
                mirror.partitions.remove(&id);
                let partition = table.partitions.remove(&id);
                gone.extend(partition.map(|partition| Dropped::Partition { db, table: table.id, partition }));
            }
        }
        for (mut partition, (source, _)) in brought.into_values().zip(&mut sources) {
            partition.visible_ms = now_ms;
            mirror.partitions.insert(partition.id, source.clone());
            table.partitions.insert(partition.id, partition);
        }
        // The same files may now give other rows, as after a column was dropped and added again.
        for id in table.partitions.keys().filter(|_| is_altered) {
            mirror.partitions.get_mut(id).into_iter().for_each(|known| known.compared = None);
        }
        mirror.tables.insert(table.id, *source);
        database.tables.insert(table.id, table);
    }
    let replaced = Vec::from_iter(job.views.iter().filter_map(|new| Some(database.view(&new.view.name)?.id)));
    let views = replaced.iter().chain(&job.options.drop_views).filter_map(|id| database.views.remove(id));
    gone.extend(views.map(|view| Dropped::View { db, view }));
    for new in &job.views {
        database.views.insert(new.view.id, View { created_ms: now_ms, ..new.view.clone() });
    }
    state.databases.insert(db, database);
    Ok((gone, mirror))
}

pub(super) fn record_comparisons(state: &mut State, db: DbId, partitions: &[(PartitionId, Comparison)]) {
    let Some(mirror) = state.resilience.migrations.standbys.get_mut(&db) else { return };
    for (id, comparison) in partitions {
        if let Some(known) = mirror.partitions.get_mut(id).filter(|known| comparison.version <= known.version) {
            known.compared = Some(comparison.clone());
        }
    }
}

/// For each partition that a pass has brought, the erased one that had an earlier version of its rows.
pub(super) fn predecessors(state: &State, id: JobId) -> BTreeMap<PartitionId, PartitionId> {
    let job = state.restores.get(&id).filter(|job| !job.purged.is_empty());
    let Some((job, pass)) = job.zip(state.resilience.migrations.passes.get(&id)) else { return BTreeMap::new() };
    let brought = job.targets.iter().flat_map(|target| target.table.partitions.keys());
    brought.zip(&pass.partitions).filter_map(|(new, (_, old))| Some((*new, (*old)?))).collect()
}

//! Restore jobs: assigns ids to the planned tables, and installs them all atomically in one log entry (the *switch*).

use super::catalog::known_database;
use super::job::{check_state, check_tablets, forget_old_jobs, invalid_transition, unknown};
use super::job_condition::give_way;
use super::{cluster_recovery, lost_tablets, mirror, recycle_bin, table_origins};
use crate::catalog::cluster_recovery::{Provenance, RECOVERS_CLUSTER};
use crate::catalog::database::{Database, STANDBY_SNAPSHOT};
use crate::catalog::job::{JobTimes, ReplicaMove, RestoreJob, RestoreState, RestoreTarget, RestoreView, RestoredBytes};
use crate::catalog::map::Map;
use crate::catalog::migration::Mirror;
use crate::catalog::partition_retention;
use crate::catalog::recycle_bin::Dropped;
use crate::catalog::table::{Partition, Table, reserve_periods};
use crate::catalog::view::View;
use crate::command::{NewRestore, Outcome, RestoreStep};
use crate::error::{self, Error, Result};
use crate::feature_version;
use crate::job_control::Claim;
use crate::state::State;
use coffer_proto::ids::{BackendId, JobId, PartitionId, TableId, TabletId};
use std::collections::BTreeMap;

pub(super) fn create(state: &mut State, new: &NewRestore) -> Result<Outcome> {
    let database = state.databases.get(&new.db).ok_or_else(|| error::unknown_database(&new.db.to_string()))?;
    let repository = state
        .repositories
        .get(&new.repository)
        .ok_or_else(|| Error::not_found(format!("Repository {} does not exist", new.repository)))?;
    let claim = if new.standby_owner().is_some() { Claim::Routine } else { Claim::Restore };
    let yielding = state.claim_database(new.db, &new.label, claim)?;
    for (at, target) in new.targets.iter().enumerate() {
        if !new.options.mirror {
            check_table_slot(database, target)?;
        }
        check_target(state, target)?;
        if new.targets[..at].iter().any(|other| other.table.name == target.table.name) {
            return Err(Error::invalid(format!("Duplicated table: {}", target.table.name)));
        }
    }
    for (at, target) in new.views.iter().enumerate() {
        if !new.options.mirror {
            check_view_name(database, target)?;
        }
        let name = &target.view.name;
        let table = new.targets.iter().any(|other| other.table.name == *name);
        if table || new.views[..at].iter().any(|other| other.view.name == *name) {
            return Err(Error::invalid(format!("Duplicated table: {name}")));
        }
    }
    check_tablets(state, new.targets.iter().map(|target| target.table.tablets().count()).sum(), "restore")?;
    let (db_name, repository_name) = (database.name.clone(), repository.name.clone());
    let id = JobId(state.take_id());
    let targets = new.targets.iter().map(|target| with_ids(state, target)).collect();
    let views = new.views.iter().map(|target| {
        let view = View { id: TableId(state.take_id()), ..target.view.clone() };
        RestoreView { view, replaces: target.replaces }
    });
    let views = views.collect();
    let job = RestoreJob {
        id,
        label: new.label.clone(),
        timestamp: new.timestamp.clone(),
        db: new.db,
        db_name,
        repository: new.repository,
        repository_name,
        objects: new.objects.clone(),
        properties: new.properties.clone(),
        timeout_s: new.timeout_s,
        targets,
        views,
        manifests: new.manifests.clone(),
        state: RestoreState::Pending,
        times: JobTimes { created: new.now_ms, ..JobTimes::default() },
        bytes: new.bytes,
        files: new.files,
        shares: new.shares.clone(),
        error: None,
        cleaned: false,
        options: new.options.clone(),
        moves: Vec::new(),
        repeats: 0,
        warnings: new.warnings.clone(),
        used_ms: 0,
        restored: BTreeMap::new(),
        purged: Vec::new(),
    };
    table_origins::record(state, &job, &new.targets);
    state.restores.insert(id, job);
    yielding.into_iter().for_each(|backup| give_way(state, backup, id, new.now_ms));
    forget_old_jobs(state, new.db);
    Ok(Outcome::Created(id.0))
}

/// The request that restores the same as the `ended` job, on the same backends.
pub(super) fn repetition(state: &State, ended: &RestoreJob, timeout_s: u64, now_ms: u64) -> NewRestore {
    let targets = ended.targets.iter().map(|target| {
        let sources = (0..).map(TabletId).zip(target.sources.iter().map(|(_, source)| *source)).collect();
        let mut again = RestoreTarget { sources, ..with_moved_replicas(ended, target) };
        again.table.id = target.into.unwrap_or_else(|| table_origins::id_in_snapshot(state, ended, target.table.id));
        again
    });
    NewRestore {
        db: ended.db,
        label: ended.label.clone(),
        timestamp: ended.timestamp.clone(),
        repository: ended.repository,
        objects: ended.objects.clone(),
        properties: ended.properties.clone(),
        timeout_s,
        targets: targets.collect(),
        views: ended.views.clone(),
        manifests: ended.manifests.clone(),
        bytes: ended.bytes,
        files: ended.files,
        shares: ended.shares.clone(),
        now_ms,
        options: ended.options.clone(),
        warnings: ended.warnings.clone(),
    }
}

fn check_target(state: &State, target: &RestoreTarget) -> Result<()> {
    let name = &target.table.name;
    let tablets = target.table.tablets().count();
    if target.sources.iter().any(|(index, _)| index.0 as usize >= tablets) || target.sources.len() != tablets {
        return Err(Error::bug(format!("the plan of table '{name}' does not name one source for each tablet")));
    }
    for (partition, tablet) in target.table.tablets() {
        if tablet.replicas.is_empty() {
            return Err(Error::bug(format!("a tablet of partition {} without replicas", partition.name)));
        }
        if let Some(gone) = tablet.replicas.iter().find(|backend| !state.backends.contains_key(backend)) {
            return Err(Error::conflict(format!("backend {gone} was dropped meanwhile; try again")));
        }
    }
    Ok(())
}

/// Check that the table that `target` extends or replaces exists, or for a new table that its name is unused.
fn check_table_slot(database: &Database, target: &RestoreTarget) -> Result<()> {
    let name = &target.table.name;
    match target.into.or(target.replaces) {
        None if database.has(name) => Err(error::table_exists(name)),
        Some(existing) if !database.tables.contains_key(&existing) => Err(error::unknown_table(name)),
        None | Some(_) => Ok(()),
    }
}

/// Check that a view's name is unused, or belongs to a view that may be replaced.
fn check_view_name(database: &Database, target: &RestoreView) -> Result<()> {
    let name = &target.view.name;
    if database.table(name).is_some() || (!target.replaces && database.view(name).is_some()) {
        return Err(error::table_exists(name));
    }
    Ok(())
}

/// A copy of `target` with new ids, assigned in order: the table, then each partition followed by its tablets.
fn with_ids(state: &mut State, target: &RestoreTarget) -> RestoreTarget {
    let id = target.into.unwrap_or_else(|| TableId(state.take_id()));
    let mut tablets = Vec::new();
    let mut partitions = Map::new();
    for partition in target.table.partitions.values() {
        let mut made = partition.clone();
        made.id = PartitionId(state.take_id());
        for tablet in &mut made.tablets {
            tablet.id = TabletId(state.take_id());
            tablets.push(tablet.id);
        }
        partitions.insert(made.id, made);
    }
    // `check_target` has verified that every index is in range.
    let sources = target.sources.iter().map(|(index, source)| (tablets[index.0 as usize], *source)).collect();
    let table = Table { id, partitions, ..target.table.clone() };
    RestoreTarget { table, into: target.into, sources, replaces: target.replaces }
}

pub(super) fn advance(state: &mut State, id: JobId, from: &str, to: RestoreStep, now_ms: u64) -> Result<Outcome> {
    let job = state.restores.get(&id).ok_or_else(|| unknown(id))?;
    check_state(id, job.state.name(), from)?;
    let next = match to {
        RestoreStep::Snapshoting => RestoreState::Snapshoting,
        RestoreStep::Download => RestoreState::Download,
        RestoreStep::Downloading => RestoreState::Downloading { done: Vec::new() },
        RestoreStep::Commit => RestoreState::Commit,
        RestoreStep::Committing => RestoreState::Committing,
        RestoreStep::Finished => RestoreState::Finished,
    };
    if job.state.is_over() || next.step() != job.state.step() + 1 {
        return Err(invalid_transition(id, job.state.name(), next.name()));
    }
    if next == RestoreState::Committing {
        install(state, &job.clone(), now_ms)?;
    }
    let job = state.restores.get_mut(&id).ok_or_else(|| unknown(id))?;
    match to {
        RestoreStep::Snapshoting => job.times.meta_prepared = now_ms,
        RestoreStep::Download => job.times.snapshot_finished = now_ms,
        RestoreStep::Commit => job.times.transfer_finished = now_ms,
        RestoreStep::Finished => job.times.finished = now_ms,
        RestoreStep::Downloading | RestoreStep::Committing => {}
    }
    job.state = next;
    Ok(Outcome::Done)
}

/// Puts what the job has restored into the catalog, atomically.
fn install(state: &mut State, job: &RestoreJob, now_ms: u64) -> Result<()> {
    let mut described = None;
    if let Some(rebuilds) = state.resilience.lost.rebuilds.get(&job.id).cloned() {
        lost_tablets::switch(state, job, &rebuilds, now_ms)?;
    } else if let Some(pass) = state.resilience.migrations.passes.get(&job.id).cloned() {
        let (gone, mirror) = mirror::switch(state, job, final_targets(state, job), &pass, now_ms)?;
        dispose(state, job.id, gone, now_ms)?;
        described = Some(mirror);
    } else {
        switch(state, job, now_ms)?;
    }
    state.resilience.migrations.standbys.set(job.db, described);
    Ok(())
}

fn final_targets(state: &State, job: &RestoreJob) -> Vec<RestoreTarget> {
    let mut targets: Vec<RestoreTarget> = job.targets.iter().map(|target| with_moved_replicas(job, target)).collect();
    targets.iter_mut().for_each(|target| recycle_bin::inherit_auto_increment(state, job.db, &mut target.table));
    targets
}

fn switch(state: &mut State, job: &RestoreJob, now_ms: u64) -> Result<()> {
    let (id, targets) = (job.id, final_targets(state, job));
    let (db, options, views) = (job.db, job.options.clone(), job.views.clone());
    let provenance = job.properties.get(RECOVERS_CLUSTER).and_then(|text| Provenance::decode(text));
    let database = state.databases.get_mut(&db).ok_or_else(|| error::unknown_database(&db.to_string()))?;
    let (mut gone, mut gone_views) = (Vec::new(), Vec::new());
    if options.mirror {
        gone.extend(std::mem::take(&mut database.tables).into_values().map(|table| Dropped::Table { db, table }));
        gone_views.extend(std::mem::take(&mut database.views).into_values());
    } else {
        check_switch(database, &targets, &views, options.clean_partitions)?;
    }
    let mut warnings = Vec::new();
    for mut target in targets {
        let restored: Vec<PartitionId> = target.table.partitions.keys().copied().collect();
        // Turn off partition retention if it would drop restored partitions, unless a `mirror` must match its source.
        let mut spare = |table: &mut Table| {
            warnings.extend(
                (!options.mirror && provenance.is_none())
                    .then(|| partition_retention::disable_if_restored_expire(table, &restored, now_ms))
                    .flatten(),
            );
        };
        for partition in target.table.partitions.values_mut() {
            partition.visible_ms = now_ms;
        }
        if let Some(existing) = target.into.and_then(|into| database.tables.get_mut(&into)) {
            prepare_for(existing, &target.table, state.rules);
            let new = &target.table.partitions;
            let goes = |old: &Partition| options.clean_partitions || is_among(new, &old.name);
            let leaving: Vec<PartitionId> =
                existing.partitions.values().filter(|old| goes(old)).map(|old| old.id).collect();
            for id in leaving {
                let (table, old) = (existing.id, existing.partitions.remove(&id));
                gone.extend(old.map(|partition| Dropped::Partition { db, table, partition }));
            }
            for partition in target.table.partitions.into_values() {
                existing.partitions.insert(partition.id, partition);
            }
            let periods = options.reserves.iter().filter(|(table, _)| *table == existing.id);
            periods.for_each(|(_, periods)| reserve_periods(&mut existing.properties, periods));
            spare(existing);
        } else {
            spare(&mut target.table);
            let replaced = target.replaces.and_then(|replaced| database.tables.remove(&replaced));
            gone.extend(replaced.map(|table| Dropped::Table { db, table }));
            target.table.created_ms = now_ms;
            database.tables.insert(target.table.id, target.table);
        }
    }
    for table in &options.drop_tables {
        gone.extend(database.tables.remove(table).map(|table| Dropped::Table { db, table }));
    }
    for RestoreView { view, .. } in views {
        if let Some(before) = database.view(&view.name).map(|before| before.id) {
            gone_views.extend(database.views.remove(&before));
        }
        database.views.insert(view.id, View { created_ms: now_ms, ..view });
    }
    gone_views.extend(options.drop_views.iter().filter_map(|view| database.views.remove(view)));
    database.merge_properties(&job.recovered_role());
    if options.settles {
        gone.extend(gone_views.into_iter().map(|view| Dropped::View { db, view }));
    }
    if let Some(job) = state.restores.get_mut(&id) {
        job.warnings.extend(warnings);
    }
    provenance.into_iter().for_each(|from| cluster_recovery::database_recovered(state, id, db, from));
    dispose(state, id, gone, now_ms)
}

/// Erase the objects that a restore replaced or dropped, or move them to the recycle bin.
fn dispose(state: &mut State, id: JobId, gone: Vec<Dropped>, now_ms: u64) -> Result<()> {
    let job = state.restores.get(&id).ok_or_else(|| unknown(id))?;
    let (options, database) = (&job.options, known_database(state, job.db)?);
    let mirror = state.resilience.migrations.standbys.get(&job.db);
    let is_spared =
        options.purge && state.rules >= feature_version::RECOVERY && has_local_data(database, mirror, &gone);
    if options.purge && !is_spared {
        purge(state, id, gone);
        return Ok(());
    }
    if !options.recycle && !is_spared {
        return Ok(());
    }
    let settles = options.settles;
    let mut warnings = Vec::from_iter(is_spared.then(|| {
        format!(
            "what database '{}' held before it became a standby is in the recycle bin; open the database to RECOVER it",
            database.name
        )
    }));
    if state.rules < feature_version::WHOLE_BIN {
        warnings.extend(recycle_bin::legacy_recycle(state, gone, now_ms).into_iter().filter(|_| settles));
    } else {
        warnings.extend(gone.iter().filter(|one| !recycle_bin::is_settled(one)).map(unpublished_load_warning));
        gone.into_iter().for_each(|one| recycle_bin::put(state, one, now_ms));
    }
    if let Some(job) = state.restores.get_mut(&id) {
        job.warnings.extend(warnings);
    }
    Ok(())
}

/// Whether `gone` has data that a standby did not get from its source: this is its first restore, or it was loaded
/// since the last one. Without a `mirror`, that shows in the timestamps: a restore gives a table and its partitions equal
/// ones, and any load changes them.
fn has_local_data(database: &Database, mirror: Option<&Mirror>, gone: &[Dropped]) -> bool {
    let was_loaded = |one: &Dropped| {
        let Dropped::Table { table, .. } = one else { return false };
        table.partitions.values().any(|partition| match mirror {
            Some(mirror) => !mirror.describes(partition),
            None => partition.visible_ms != table.created_ms || !partition.is_settled(),
        })
    };
    let is_first = !database.properties.contains_key(STANDBY_SNAPSHOT);
    database.is_standby() && !gone.is_empty() && (is_first || gone.iter().any(was_loaded))
}

/// Prepare an existing table to receive restored partitions.
fn prepare_for(existing: &mut Table, restored: &Table, rules: u32) {
    existing.had_deletes |= restored.had_deletes;
    if let Some((here, there)) = existing.next_id().zip(restored.next_id()) {
        existing.properties.insert(coffer_ddl::properties::NEXT_ID.to_owned(), here.max(there).to_string());
    }
    // Merge the column histories, unless the stored columns differ: then backends have already rewritten the files.
    if rules < feature_version::COLUMN_HISTORY || existing.schema.first_storage_mismatch(&restored.schema).is_none() {
        existing.schema.take_files_of(&restored.schema);
    }
}

/// Check that the restored tables and views still fit the database. `alone` means that no old partition is kept.
fn check_switch(database: &Database, targets: &[RestoreTarget], views: &[RestoreView], alone: bool) -> Result<()> {
    for target in targets {
        check_table_slot(database, target).map_err(|error| match target.into.or(target.replaces) {
            Some(_) => Error::conflict(format!("table '{}' was dropped during its restore", target.table.name)),
            None => error,
        })?;
        if let Some(existing) = target.into.and_then(|into| database.tables.get(&into)) {
            check_still_compatible(existing, target, alone)?;
        }
    }
    views.iter().try_for_each(|target| check_view_name(database, target))
}

/// Hands the objects that a restore replaced or dropped to its job for erasure, bypassing the recycle bin.
fn purge(state: &mut State, id: JobId, gone: Vec<Dropped>) {
    let mut purged: BTreeMap<TableId, Table> = BTreeMap::new();
    for one in gone {
        match one {
            Dropped::Table { table, .. } => {
                // The table's recycled partitions could never be recovered, so erase them.
                state.bin.retain(|_, entry| entry.what.place().1 != Some(table.id));
                purged.insert(table.id, table);
            }
            Dropped::Partition { db, table, partition } => {
                let Some(owner) = state.databases.get(&db).and_then(|db| db.tables.get(&table)) else { continue };
                let kept = purged.entry(table).or_insert_with(|| Table { partitions: Map::new(), ..owner.clone() });
                kept.partitions.insert(partition.id, partition);
            }
            Dropped::Database(_) | Dropped::View { .. } => {}
        }
    }
    if let Some(job) = state.restores.get_mut(&id) {
        job.purged = purged.into_values().collect();
    }
}

/// The warning for a replaced object with a committed load that did not become visible while the restore waited.
fn unpublished_load_warning(gone: &Dropped) -> String {
    format!(
        "{} '{}', which the restore replaced or dropped, is in the recycle bin with a load that too few of its \
         replicas have published; after a RECOVER, that load becomes visible once they have",
        gone.kind().to_ascii_lowercase(),
        gone.name()
    )
}

/// A copy of `target` with its replicas on the backends that `job.moves` assigns them to.
fn with_moved_replicas(job: &RestoreJob, target: &RestoreTarget) -> RestoreTarget {
    let mut target = target.clone();
    if !job.moves.is_empty() {
        for tablet in target.table.partitions.values_mut().flat_map(|partition| &mut partition.tablets) {
            tablet.replicas = job.replicas(tablet);
        }
    }
    target
}

fn is_among(partitions: &Map<PartitionId, Partition>, name: &str) -> bool {
    partitions.values().any(|partition| partition.name.eq_ignore_ascii_case(name))
}

/// Check that `existing` still has the target's columns and, unless `alone`, keeps no overlapping partition.
fn check_still_compatible(existing: &Table, target: &RestoreTarget, alone: bool) -> Result<()> {
    let changed = |what: &str| {
        let name = &existing.name;
        Err(Error::conflict(format!("table '{name}' was changed during its restore: {what}; run the restore again")))
    };
    let kinds = |table: &Table| -> Vec<_> {
        let columns = table.schema.columns.iter();
        columns.map(|column| (column.name.to_ascii_lowercase(), column.kind, column.nullable, column.key)).collect()
    };
    if kinds(existing) != kinds(&target.table) {
        return changed("its columns are others");
    }
    let new = &target.table.partitions;
    let stay = existing.partitions.values().filter(|old| !alone && !is_among(new, &old.name));
    for old in stay {
        let overlaps = |partition: &&Partition| match (&old.range, &partition.range) {
            (Some(old), Some(new)) => old.overlaps(new),
            (None, _) | (_, None) => true,
        };
        if let Some(partition) = new.values().find(overlaps) {
            return changed(&format!("partition {} overlaps the restored {}", old.name, partition.name));
        }
    }
    Ok(())
}

/// Move a restore's replicas from the lost backend `from` to other backends. In COMMIT it is too late to download
/// again, so `to` must be empty and the remaining replicas must suffice.
pub(super) fn move_replicas(
    state: &mut State,
    id: JobId,
    from: BackendId,
    to: &[(TabletId, BackendId)],
) -> Result<Outcome> {
    let job = state.restores.get(&id).ok_or_else(|| unknown(id))?;
    let step = job.state.step();
    if step > RestoreState::Commit.step() || (step == RestoreState::Commit.step() && !to.is_empty()) {
        return Err(Error::conflict(format!("job {id} is {}: replicas cannot move any more", job.state.name())));
    }
    let mut moved = 0;
    for (_, tablet) in job.targets.iter().flat_map(|target| target.table.tablets()) {
        let replicas = job.replicas(tablet);
        if !replicas.contains(&from) {
            continue;
        }
        moved += 1;
        let next = to.binary_search_by_key(&tablet.id, |(tablet, _)| *tablet).ok().map(|at| to[at].1);
        match next {
            Some(next) if replicas.contains(&next) || !state.backends.contains_key(&next) => {
                return Err(Error::conflict(format!("backend {next} cannot take tablet {}", tablet.id)));
            }
            None if replicas.len() == 1 => {
                return Err(Error::unavailable(format!("no replica of tablet {} is left", tablet.id)));
            }
            Some(_) | None => {}
        }
    }
    if moved == 0 {
        return Err(Error::conflict(format!("job {id} has nothing on backend {from}")));
    }
    if let Some(job) = state.restores.get_mut(&id) {
        job.moves.push(ReplicaMove { from, to: to.to_vec() });
    }
    Ok(Outcome::Done)
}

/// Record finished download parts. `bytes` is empty or has one entry per part.
pub(super) fn download_done(state: &mut State, id: JobId, parts: &[u32], bytes: &[RestoredBytes]) -> Result<Outcome> {
    let job = state.restores.get_mut(&id).ok_or_else(|| unknown(id))?;
    let name = job.state.name();
    let RestoreState::Downloading { done } = &mut job.state else {
        return Err(Error::conflict(format!("job {id} is {name}, not DOWNLOADING")));
    };
    for part in parts {
        if let Err(at) = done.binary_search(part) {
            done.insert(at, *part);
        }
    }
    if job.options.transfer.is_some() {
        job.restored.extend(parts.iter().copied().zip(bytes.iter().copied()));
    }
    Ok(Outcome::Done)
}

/// Return from COMMIT to DOWNLOADING, with the parts in `done` still finished. This is safe because no table is
/// installed yet, and the job keeps the tablets that are already active from being deleted.
pub(super) fn download_again(state: &mut State, id: JobId, done: &[u32]) -> Result<Outcome> {
    let job = state.restores.get_mut(&id).ok_or_else(|| unknown(id))?;
    check_state(id, job.state.name(), RestoreState::Commit.name())?;
    job.state = RestoreState::Downloading { done: done.to_vec() };
    job.repeats += 1;
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests;

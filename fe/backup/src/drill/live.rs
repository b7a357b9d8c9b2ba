//! The checksums that the live tablets had at the version that was backed up.
//!
//! They are computed before a batch is restored, and kept. Those of a partition that is being loaded are computed at
//! once, because compaction may merge its version away long before its batch comes.

use super::batch::Part;
use crate::checksums::{self, Columns, Read, is_inexact};
use crate::context::Context;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, PartitionId, RepositoryId, TableId};
use coffer_repo::SnapshotInfo;
use coffer_stdx::{Error, Result};
use coffer_table::{Column, ColumnType, Schema};
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How often a partition is read if DDL keeps changing its live table.
const MAX_ATTEMPTS: usize = 3;
/// How often a drill looks for new loads. A backend keeps replaced files for much longer.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);

/// A tablet's rows, and the checksum over them.
pub(super) type Sum = (u64, u64);

/// The columns and the sum of each tablet, by its id in the snapshot.
type Known = HashMap<u64, (Arc<[String]>, Sum)>;

/// What the tablets of a part must have.
pub(super) struct Expected {
    /// The columns that the checksums cover, by their names in the snapshot.
    pub(super) columns: Arc<[String]>,
    pub(super) tablets: Vec<Sum>,
}

/// Why a part cannot be compared.
pub(super) enum Missing {
    /// DDL changed the live table while it was read.
    Overtaken,
    /// The reason, and the error behind it.
    Skipped(&'static str, Option<Error>),
}

/// The checksums of each tablet of each read, or the error that matters most.
pub(super) async fn read(context: &Context, reads: &[Read]) -> Result<Vec<Result<Vec<Sum>>>> {
    let mut found = Vec::from_iter(reads.iter().map(|_| Ok(Vec::new())));
    let patience = Duration::from_millis(Timeouts::current().stall_ms);
    checksums::compute(context, reads, patience, |read, tablet, sums| {
        match (&mut found[read], sums) {
            (Ok(all), Ok(sums)) => {
                all.resize(all.len().max(tablet + 1), (0, 0));
                all[tablet] = (sums.rows, sums.of_rows);
            }
            (Err(_), Ok(_)) => {}
            // A version that is gone excuses a partition, so it must not hide another tablet's error.
            (Err(_), Err(error)) if is_gone(&error) => {}
            (result, Err(error)) => *result = Err(error),
        }
        Ok(())
    })
    .await?;
    Ok(found)
}

/// Whether every replica has merged the version away, or is lost or damaged.
pub(super) fn is_gone(error: &Error) -> bool {
    use coffer_stdx::ErrorKind::{Conflict, Corrupt, NotFound};
    matches!(error.kind(), Conflict | NotFound | Corrupt)
}

/// The snapshot that a drill reads.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) repository: RepositoryId,
    pub(super) info: &'a SnapshotInfo,
}

/// The checksums that are not used up yet. A new leader computes them again.
#[derive(Default)]
pub(super) struct LiveSums(Mutex<Known>);

impl LiveSums {
    /// One result for each part of `batch`. Also keeps the checksums of the `later` parts that have had a load since the backup.
    pub(super) async fn expect<'a>(
        &self,
        context: &Context,
        source: Source<'_>,
        batch: &[Part<'a>],
        later: &[Part<'a>],
    ) -> Result<Vec<Result<Expected, Missing>>> {
        let loaded = loaded(&context.meta.view(State::clone), source, later);
        let mut parts = Vec::from_iter(batch.iter().chain(&loaded).map(|part| (*part, None)));
        for _ in 0..MAX_ATTEMPTS {
            let open = parts.iter_mut().filter(|(part, missing)| match missing {
                None => self.get(*part).is_none(),
                Some(missing) => matches!(missing, Missing::Overtaken),
            });
            self.attempt(context, source, open.collect()).await?;
        }
        let result =
            |(part, missing): (Part<'_>, Option<Missing>)| self.get(part).ok_or(missing.unwrap_or(Missing::Overtaken));
        Ok(parts.into_iter().take(batch.len()).map(result).collect())
    }

    /// Keeps the checksums of each of the `later` parts as soon as it has had a load. Returns only an error.
    pub(super) async fn watch(&self, context: &Context, source: Source<'_>, later: &[Part<'_>]) -> Error {
        let mut idle = later.to_vec();
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let loaded = loaded(&context.meta.view(State::clone), source, &idle);
            if let Err(error) = self.expect(context, source, &loaded, &[]).await {
                return error;
            }
            let tried = HashSet::<_>::from_iter(loaded.iter().map(|part| part.start()));
            idle.retain(|part| !tried.contains(&part.start()));
        }
    }

    /// Keeps the checksums of each part, or says why there are none.
    async fn attempt(
        &self,
        context: &Context,
        source: Source<'_>,
        parts: Vec<&mut (Part<'_>, Option<Missing>)>,
    ) -> Result<()> {
        let (state, db) = (context.meta.view(State::clone), DbId(source.info.database_id));
        let (mut reads, mut reading, mut tables) = (Vec::new(), Vec::new(), HashMap::new());
        for (part, missing) in parts.into_iter().filter(|(part, _)| part.partition.visible_version > FIRST_VERSION) {
            match find(&state, source.repository, source.info, *part) {
                Err(reason) => *missing = Some(Missing::Skipped(reason, None)),
                Ok((table, partition)) => {
                    let shared =
                        tables.entry(table.id).or_insert_with(|| shared_columns(&part.table.schema, db, table));
                    let (saved, live) = shared.clone()?;
                    let read = Read::new(live, partition, part.partition.visible_version);
                    reads.push(read.of_buckets(part.first_bucket, part.tablets().len()));
                    reading.push((*part, missing, saved));
                }
            }
        }
        drop(state);
        let results = read(context, &reads).await?;
        let state = context.meta.view(State::clone);
        for (((part, missing, saved), read), result) in reading.into_iter().zip(&reads).zip(results) {
            *missing = match result {
                _ if !read.columns.is_current(&state) => Some(Missing::Overtaken),
                Ok(sums) => {
                    self.lock()
                        .extend(part.tablets().iter().zip(sums).map(|(id, sum)| (*id, (Arc::clone(&saved), sum))));
                    None
                }
                Err(error) => Some(match find(&state, source.repository, source.info, part) {
                    Ok(_) => Missing::Skipped("the live table could not be read at that version", Some(error)),
                    Err(reason) => Missing::Skipped(reason, None),
                }),
            };
        }
        Ok(())
    }

    fn get(&self, part: Part<'_>) -> Option<Expected> {
        let known = self.lock();
        let columns = Arc::clone(&known.get(part.tablets().first()?)?.0);
        let sum = |id: &u64| known.get(id).filter(|(names, _)| *names == columns).map(|(_, sum)| *sum);
        Some(Expected { tablets: part.tablets().iter().map(sum).collect::<Option<_>>()?, columns })
    }

    pub(super) fn forget(&self, batch: &[Part<'_>]) {
        let mut known = self.lock();
        batch.iter().flat_map(|part| part.tablets()).for_each(|id| drop(known.remove(id)));
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The parts whose live partition has had a load since the backup.
fn loaded<'a>(state: &State, source: Source<'_>, parts: &[Part<'a>]) -> Vec<Part<'a>> {
    let is_loaded = |part: &Part<'_>| {
        let live = find(state, source.repository, source.info, *part);
        live.is_ok_and(|(_, live)| live.committed_version > part.partition.visible_version)
    };
    parts.iter().copied().filter(is_loaded).collect()
}

/// The columns that can be compared: their names in the snapshot, and how to read them in the live table.
fn shared_columns(saved: &Schema, db: DbId, live: &Table) -> Result<(Arc<[String]>, Arc<Columns>)> {
    let pair = |column: &Column| Some((column.name.clone(), counterpart(saved, column, &live.schema)?.name.clone()));
    let (saved_names, live_names): (Vec<_>, Vec<_>) = saved.columns.iter().filter_map(pair).unzip();
    let count = saved_names.len();
    Ok((saved_names.into(), Columns::new(db, live, live_names, count)?))
}

/// Finds the partition by id, or says why it cannot be compared.
fn find<'a>(
    state: &'a State,
    repository: RepositoryId,
    info: &SnapshotInfo,
    part: Part<'_>,
) -> Result<(&'a Table, &'a Partition), &'static str> {
    if info.cluster_id != state.cluster_id {
        return Err("another cluster took the snapshot");
    }
    if info.backup_time_ms < state.recovery.started_ms() {
        return Err("the metadata was recovered after the backup");
    }
    let (db, id) = (DbId(info.database_id), info.id().map_err(|_| "the snapshot has an invalid name")?);
    if state
        .repositories
        .get(&repository)
        .is_some_and(|repository| state.lacks_backup(repository, db, id.label(), id.timestamp()))
    {
        return Err("this cluster has no record of the backup");
    }
    let gone = "the live partition was dropped or replaced";
    let (_, table) = state.table_by_id(db, TableId(part.table.id)).ok_or(gone)?;
    let partition = table.partitions.get(&PartitionId(part.partition.id));
    let partition = partition.filter(|live| live.visible_version >= part.partition.visible_version).ok_or(gone)?;
    if partition.tablets.len() != part.partition.tablets.len() {
        return Err(gone);
    }
    let lost = state.extensions().lost.tablets.get(&db);
    if lost.is_some_and(|lost| partition.tablets.iter().any(|tablet| lost.contains(&tablet.id))) {
        return Err("the live partition has lost tablets");
    }
    Ok((table, partition))
}

/// The live column that must have the same checksum. Widening keeps a checksum, except from DATE to DATETIME.
fn counterpart<'a>(saved: &Schema, column: &Column, live: &'a Schema) -> Option<&'a Column> {
    let other = live
        .columns
        .iter()
        .find(|other| live.stored_name(&other.name).eq_ignore_ascii_case(saved.stored_name(&column.name)))?;
    (!is_inexact(column) && (column.kind == ColumnType::Date) == (other.kind == ColumnType::Date)).then_some(other)
}

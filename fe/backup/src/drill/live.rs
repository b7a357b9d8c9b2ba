//! The checksums that the live tablets had at the version that was backed up.
//!
//! They are computed before a batch is restored. Until then the drill pins the version, which compaction would merge away.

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
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// How often a partition is read if DDL keeps changing its live table.
const MAX_ATTEMPTS: usize = 3;
/// The most partitions that a drill pins at a time. Every saved progress has them.
const MAX_PINS: usize = 20_000;

/// A tablet's rows, and the checksum over them.
pub(super) type Sum = (u64, u64);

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

/// The versions that the backends must keep for the `parts`. If those are too many, partitions that have had a load since the
/// backup go first, and then those whose turn is nearest.
pub(super) fn pins<'a>(
    state: &State,
    source: Source<'_>,
    parts: impl Iterator<Item = Part<'a>>,
) -> BTreeMap<PartitionId, u64> {
    let live = |part: Part<'_>| Some((find(state, source, part).ok()?.1, part.partition.visible_version));
    let mut all = Vec::from_iter(parts.filter_map(live).filter(|(_, version)| *version > FIRST_VERSION));
    all.sort_by_key(|(live, version)| live.committed_version == *version);
    all.into_iter().take(MAX_PINS).map(|(live, version)| (live.id, version)).collect()
}

/// One result for each part of `batch`.
pub(super) async fn expect(
    context: &Context,
    source: Source<'_>,
    batch: &[Part<'_>],
) -> Result<Vec<Result<Expected, Missing>>> {
    let mut parts = Vec::from_iter(batch.iter().map(|part| (*part, Err(Missing::Overtaken))));
    for _ in 0..MAX_ATTEMPTS {
        let open = parts.iter_mut().filter(|(_, found)| matches!(found, Err(Missing::Overtaken)));
        attempt(context, source, open.collect()).await?;
    }
    Ok(parts.into_iter().map(|(_, found)| found).collect())
}

/// Gets the checksums of each part, or says why there are none.
async fn attempt(
    context: &Context,
    source: Source<'_>,
    parts: Vec<&mut (Part<'_>, Result<Expected, Missing>)>,
) -> Result<()> {
    let (state, db) = (context.meta.view(State::clone), DbId(source.info.database_id));
    let (mut reads, mut reading, mut tables) = (Vec::new(), Vec::new(), HashMap::new());
    for (part, found) in parts {
        match find(&state, source, *part) {
            Err(reason) => *found = Err(Missing::Skipped(reason, None)),
            Ok((table, partition)) => {
                let shared = tables.entry(table.id).or_insert_with(|| shared_columns(&part.table.schema, db, table));
                let (saved, live) = shared.clone()?;
                let read = Read::new(live, partition, part.partition.visible_version);
                reads.push(read.of_buckets(part.first_bucket, part.tablets().len()));
                reading.push((*part, found, saved));
            }
        }
    }
    drop(state);
    let results = read(context, &reads).await?;
    let state = context.meta.view(State::clone);
    for (((part, found, columns), read), result) in reading.into_iter().zip(&reads).zip(results) {
        *found = match result {
            _ if !read.columns.is_current(&state) => Err(Missing::Overtaken),
            Ok(tablets) => Ok(Expected { columns, tablets }),
            Err(error) => Err(match find(&state, source, part) {
                Ok(_) => Missing::Skipped("the live table could not be read at that version", Some(error)),
                Err(reason) => Missing::Skipped(reason, None),
            }),
        };
    }
    Ok(())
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
    Source { repository, info }: Source<'_>,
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

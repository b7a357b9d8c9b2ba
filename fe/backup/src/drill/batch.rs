//! Chooses the partitions that a drill restores together. Pure.

use coffer_fe_sql::ast::{Objects, TableRef};
use coffer_repo::{PartitionMeta, SnapshotMeta, TableMeta};
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, HashMap};

/// A partition of the snapshot.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) table: &'a TableMeta,
    pub(super) partition: &'a PartitionMeta,
    pub(super) bytes: u64,
}

impl Part<'_> {
    pub(super) fn name(self) -> String {
        format!("{}.{}", self.table.name, self.partition.name)
    }
}

/// All partitions in the order of their ids, which later snapshots of the database share. `sizes` is by tablet.
pub(super) fn parts<'a>(meta: &'a SnapshotMeta, sizes: &HashMap<u64, u64>) -> Vec<Part<'a>> {
    let mut all = Vec::new();
    for table in &meta.tables {
        for partition in &table.partitions {
            all.push(Part {
                table,
                partition,
                bytes: partition.tablets.iter().filter_map(|tablet| sizes.get(tablet)).sum(),
            });
        }
    }
    all.sort_by_key(|part| part.partition.id);
    all
}

/// The partitions from the id `first` on that fit the limits. With `wraps`, the lowest ids follow the highest.
pub(super) fn next<'a>(
    all: &[Part<'a>],
    first: u64,
    wraps: bool,
    max_bytes: u64,
    max_tablets: u64,
) -> Result<Vec<Part<'a>>> {
    let (before, after) = all.split_at(all.partition_point(|part| part.partition.id < first));
    let (mut batch, mut bytes, mut tablets) = (Vec::new(), 0, 0);
    for part in after.iter().chain(before.iter().filter(|_| wraps)) {
        if bytes == 0 && part.bytes > max_bytes {
            return Err(Error::no_space(format!(
                "Cannot restore partition {}: it has {} bytes, and the drill may use {max_bytes}. Raise space_limit, \
                 or a schedule's drill_space_limit",
                part.name(),
                part.bytes
            )));
        }
        (bytes, tablets) = (bytes + part.bytes, tablets + part.partition.tablets.len() as u64);
        if bytes > max_bytes || tablets > max_tablets && !batch.is_empty() {
            break;
        }
        batch.push(*part);
    }
    Ok(batch)
}

pub(super) fn objects(batch: &[Part<'_>]) -> Objects {
    let mut tables: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in batch {
        tables.entry(part.table.name.clone()).or_default().push(part.partition.name.clone());
    }
    Objects::On(tables.into_iter().map(|(table, partitions)| TableRef { table, partitions, alias: None }).collect())
}

//! Folds archive records onto a snapshot, which gives the definitions and manifest records of a later state. Pure.

use crate::format::manifest::{DeleteRecord, RowsetRecord, TabletRecord};
use crate::format::meta::{PartitionMeta, SnapshotMeta, TableMeta, ViewMeta};
use crate::format::record::{Change, Link, Origin, Record};
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum files and DELETEs that one restore takes from the archive: about 600 MB of memory.
pub const MAX_REPLAYED_ITEMS: u64 = 2_000_000;
const FIRST_LOADED_VERSION: u64 = 2;
/// The table property that holds the next AUTO_INCREMENT id.
const NEXT_ID: &str = "_next_id";

/// A state in the archive. As text, it can take the place of a manifest part's name in [`crate::Repository::tablets`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Point {
    /// The last record that is needed.
    pub record: Link,
    /// The time of the last change that is included, or the start of the segment.
    pub at_ms: u64,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Link { segment, number, checksum } = self.record;
        write!(f, "archive-{segment}-{number}-{checksum}-{}", self.at_ms)
    }
}

impl Point {
    /// Reverses `Display`.
    pub fn parse(text: &str) -> Option<Point> {
        let ["archive", segment, number, checksum, at_ms] = text.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let record = Link::new(segment.parse().ok()?, number.parse().ok()?, checksum.parse().ok()?);
        Some(Point { record, at_ms: at_ms.parse().ok()? })
    }
}

#[derive(Debug, Clone, Default)]
struct Added {
    /// For a tablet with an origin, the snapshot's tablet that takes the place of its own.
    root: Option<u64>,
    rowsets: Vec<RowsetRecord>,
    deletes: Vec<DeleteRecord>,
}

#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// `None` before the first record.
    pub(crate) point: Option<Point>,
    /// The database's name and properties, if they changed.
    pub(crate) database: Option<String>,
    pub(crate) properties: Option<BTreeMap<String, String>>,
    tables: BTreeMap<u64, TableMeta>,
    /// Each with its table's id.
    partitions: BTreeMap<u64, (u64, PartitionMeta)>,
    views: BTreeMap<u64, ViewMeta>,
    /// By tablet id. May reach beyond the point.
    added: BTreeMap<u64, Added>,
    /// The snapshot's tablets that are the root of another; empty until they are read.
    roots: BTreeMap<u64, TabletRecord>,
    items: u64,
}

impl Replay {
    pub(crate) fn new(base: SnapshotMeta) -> Replay {
        let mut replay =
            Replay { views: base.views.into_iter().map(|view| (view.id, view)).collect(), ..Replay::default() };
        for mut table in base.tables {
            replay.partitions.extend(table.partitions.drain(..).map(|partition| (partition.id, (table.id, partition))));
            replay.tables.insert(table.id, table);
        }
        replay
    }

    /// Applies the record's changes up to `until_ms`. Returns whether it has later ones.
    pub(crate) fn add(&mut self, mut record: Record, link: Link, until_ms: u64) -> Result<bool> {
        let wanted = record.changes.partition_point(|change| change.at_ms <= until_ms);
        let has_later = wanted < record.changes.len();
        if has_later && wanted == 0 {
            return Ok(true);
        }
        record.changes.truncate(wanted);
        self.items = self.items.saturating_add(record.items());
        if self.items > MAX_REPLAYED_ITEMS {
            return Err(Error::invalid(format!(
                "the archive has over {MAX_REPLAYED_ITEMS} files between the last snapshot and that time; choose an earlier time"
            )));
        }
        self.point = Some(Point { record: link, at_ms: record.until_ms() });
        record.changes.into_iter().try_for_each(|change| self.apply(change))?;
        for (table, next) in record.next_ids {
            self.tables
                .entry(table)
                .and_modify(|table| drop(table.properties.insert(NEXT_ID.to_owned(), next.to_string())));
        }
        self.derive(&record.origins);
        for tablet in record.tablets {
            self.tables.entry(tablet.table_id).and_modify(|table| table.had_deletes |= !tablet.deletes.is_empty());
            let added = self.added.entry(tablet.tablet_id).or_default();
            added.rowsets.extend(tablet.rowsets.into_iter().map(|mut rowset| {
                rowset.files.shrink_to_fit();
                rowset
            }));
            added.deletes.extend(tablet.deletes);
        }
        Ok(has_later)
    }

    /// Starts each tablet with the rows of its origin.
    pub(super) fn derive(&mut self, origins: &BTreeMap<u64, Origin>) {
        let mut derived = Vec::new();
        for (id, origin) in origins {
            let source = if origin.is_erased {
                self.added.remove(&origin.tablet)
            } else {
                self.added.get(&origin.tablet).cloned()
            };
            let mut added = source.unwrap_or_default();
            added.rowsets.retain(|rowset| rowset.end_version <= origin.version);
            added.deletes.retain(|delete| applies_at(delete, origin.version));
            self.roots.entry(*added.root.get_or_insert(origin.tablet)).or_default();
            derived.push((*id, added));
        }
        self.added.extend(derived);
    }

    fn root_of(&self, tablet: u64) -> Option<u64> {
        self.added.get(&tablet)?.root
    }

    /// Whether another tablet starts with the rows that this one has in the snapshot.
    pub(super) fn is_root(&self, tablet: u64) -> bool {
        self.roots.contains_key(&tablet)
    }

    pub(super) fn apply(&mut self, change: Change) -> Result<()> {
        self.database = change.database.or(self.database.take());
        self.properties = change.properties.or(self.properties.take());
        for id in &change.dropped {
            self.tables.remove(id);
            self.partitions.remove(id);
            self.views.remove(id);
        }
        self.tables.extend(change.tables.into_iter().map(|table| (table.id, table)));
        self.partitions.extend(change.partitions.into_iter().map(|entry| (entry.1.id, entry)));
        self.views.extend(change.views.into_iter().map(|view| (view.id, view)));
        for (id, version) in change.versions {
            let partition = self.partitions.get_mut(&id).filter(|(_, found)| found.visible_version + 1 == version);
            let skipped = || {
                Error::corrupt(format!("the archive has version {version} of partition {id}, but not the one before"))
            };
            partition.ok_or_else(skipped)?.1.visible_version = version;
        }
        Ok(())
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        let mut tables = self.tables.clone();
        for (table, partition) in self.partitions.values() {
            tables.entry(*table).and_modify(|table| table.partitions.push(partition.clone()));
        }
        let (mut tables, mut views): (Vec<_>, Vec<_>) =
            (tables.into_values().collect(), self.views.values().cloned().collect());
        tables.sort_by(|left, right| left.name.cmp(&right.name));
        views.sort_by(|left, right| left.name.cmp(&right.name));
        SnapshotMeta { format: crate::LAYERED_VERSION, tables, views, pack_prefix: String::new() }
    }

    /// The tablets that do not start from their own entry in the snapshot's manifests, each without rowsets yet: those of
    /// partitions that the manifests lack, and those that a restore filled with another tablet's files (their *origin*).
    pub(super) fn other_tablets(&self, is_listed: impl Fn(u64) -> bool) -> Vec<TabletRecord> {
        let mut tablets = Vec::new();
        for (table_id, partition) in self.partitions.values() {
            let empty = TabletRecord { table_id: *table_id, partition_id: partition.id, ..TabletRecord::default() };
            let ids = partition.tablets.iter().filter(|id| !is_listed(partition.id) || self.root_of(**id).is_some());
            tablets.extend(ids.map(|id| TabletRecord { tablet_id: *id, ..empty.clone() }));
        }
        tablets
    }

    /// Brings a tablet of the snapshot to the point; `None` if it is gone, was never loaded or has an origin.
    pub(super) fn advance_stored(&mut self, tablet: TabletRecord) -> Result<Option<TabletRecord>> {
        self.roots.entry(tablet.tablet_id).and_modify(|root| root.clone_from(&tablet));
        if self.root_of(tablet.tablet_id).is_some() { Ok(None) } else { self.advance(tablet) }
    }

    /// Brings one of [`Replay::other_tablets`] to the point. Call it after all tablets of the snapshot.
    pub(super) fn advance_other(&mut self, mut tablet: TabletRecord) -> Result<Option<TabletRecord>> {
        if let Some(root) = self.root_of(tablet.tablet_id).and_then(|root| self.roots.get(&root)) {
            (tablet.rowsets, tablet.deletes) = (root.rowsets.clone(), root.deletes.clone());
        }
        self.advance(tablet)
    }

    fn advance(&mut self, mut tablet: TabletRecord) -> Result<Option<TabletRecord>> {
        let version = self.partitions.get(&tablet.partition_id).map(|(_, partition)| partition.visible_version);
        let Some(version) = version.filter(|version| *version >= FIRST_LOADED_VERSION) else { return Ok(None) };
        let added = self.added.remove(&tablet.tablet_id).unwrap_or_default();
        for rowset in added.rowsets.into_iter().filter(|rowset| rowset.end_version <= version) {
            if rowset.start_version == FIRST_LOADED_VERSION {
                tablet.rowsets.clear();
            }
            pad(&mut tablet, rowset.start_version.saturating_sub(1))?;
            tablet.rowsets.push(rowset);
        }
        pad(&mut tablet, version)?;
        let oldest =
            tablet.rowsets.iter().find(|rowset| !rowset.files.is_empty()).map_or(version, |rowset| rowset.end_version);
        tablet.deletes.extend(added.deletes);
        tablet.deletes.retain(|delete| oldest < delete.version && applies_at(delete, version));
        tablet.deletes.sort_by_key(|delete| delete.version);
        tablet.deletes.dedup_by_key(|delete| delete.version);
        let rows = tablet.rowsets.iter().map(|rowset| rowset.rows).fold(0, u64::saturating_add);
        Ok(Some(TabletRecord { version, rows, ..tablet }))
    }
}

/// The tombstone marker has the largest version, and applies at all.
fn applies_at(delete: &DeleteRecord, version: u64) -> bool {
    delete.version <= version || delete.version == u64::MAX
}

/// Covers the versions up to `end_version`, which added no rows.
fn pad(tablet: &mut TabletRecord, end_version: u64) -> Result<()> {
    let covered = tablet.rowsets.last().map_or(FIRST_LOADED_VERSION - 1, |last| last.end_version);
    if covered > end_version {
        return Err(Error::corrupt(format!("the archive has version {covered} of tablet {} twice", tablet.tablet_id)));
    }
    if covered < end_version {
        tablet.rowsets.push(RowsetRecord { start_version: covered + 1, end_version, ..RowsetRecord::default() });
    }
    Ok(())
}

//! Finds the tablets that a change brings whose rows its segment already has, so that they need no upload.
//!
//! An origin names a tablet and a version, never a file. The version lies within the segment, so every snapshot that
//! leads to the segment yields it, and nothing has to be kept for its sake.

use super::TabletReader;
use crate::archive::replay::Replay;
use crate::format::checksum::Checksum;
use crate::format::manifest::TabletRecord;
use crate::format::meta::SnapshotMeta;
use crate::format::record::{Change, Origin, OriginClaim, Record};
use crate::repository::Repository;
use coffer_stdx::{Error, Result};
use futures::TryStreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

impl TabletRecord {
    /// A hash of the version, the files' contents and the DELETEs that apply to them.
    pub fn content_digest(&self) -> Checksum {
        let mut hasher = blake3::Hasher::new();
        let mut add = |kind: u8, version: u64, content: &[u8]| {
            hasher.update(&[kind]).update(&version.to_le_bytes()).update(Checksum::of(content).as_bytes());
        };
        add(b'v', self.version, &[]);
        let mut oldest = u64::MAX;
        for rowset in &self.rowsets {
            for file in &rowset.files {
                oldest = oldest.min(rowset.end_version);
                add(b'f', rowset.end_version, &file.blake3);
            }
        }
        for delete in self.deletes.iter().filter(|delete| oldest < delete.version && delete.version <= self.version) {
            add(b'd', delete.version, delete.predicate.as_bytes());
        }
        Checksum::finish(&hasher)
    }
}

/// The versions of each tablet that a segment can yield, whichever snapshot a restore starts from.
#[derive(Default)]
struct Coverage {
    /// By tablet id.
    partitions: BTreeMap<u64, u64>,
    /// By partition id, as is the next.
    versions: BTreeMap<u64, RangeInclusive<u64>>,
    /// The table's column changes at the start. A snapshot's files may lack what they dropped.
    column_changes: BTreeMap<u64, u32>,
}

impl Coverage {
    fn of(meta: &SnapshotMeta) -> Coverage {
        let mut coverage = Coverage::default();
        for table in &meta.tables {
            for partition in &table.partitions {
                coverage.start(partition.id, partition.visible_version, &partition.tablets);
                coverage.column_changes.insert(partition.id, table.schema.past.changes);
            }
        }
        coverage
    }

    fn start(&mut self, partition: u64, version: u64, tablets: &[u64]) {
        self.partitions.extend(tablets.iter().map(|tablet| (*tablet, partition)));
        self.versions.insert(partition, version..=version);
    }

    fn add(&mut self, change: &Change) {
        // A partition that comes back may have been uploaded whole, which hides its earlier versions.
        for (_, partition) in &change.partitions {
            self.start(partition.id, partition.visible_version, &partition.tablets);
        }
        for (partition, version) in &change.versions {
            self.versions.entry(*partition).and_modify(|known| *known = *known.start()..=*version);
        }
    }

    /// `after` describes the state after the change.
    fn origin(&self, claim: &OriginClaim, after: &Coverage) -> Option<Origin> {
        let (source, target) = (self.partitions.get(&claim.source)?, after.partitions.get(&claim.tablet)?);
        let (known, version) = (self.versions.get(source)?, *after.versions.get(target)?.end());
        let is_covered = if claim.source == claim.tablet { *known.end() == version } else { known.contains(&version) };
        let has_columns = self.column_changes.get(source) <= after.column_changes.get(target);
        (is_covered && has_columns).then_some(Origin { tablet: claim.source, version, items: 0, is_erased: false })
    }
}

impl Repository {
    /// Checks `claims` about the tablets that the first change of `record` brings, and adds those that hold to the record.
    /// Returns the tablets for which it must then list only later versions. Reads the segment and its snapshot's manifests.
    pub async fn add_origins(&self, record: &mut Record, claims: &[OriginClaim]) -> Result<BTreeSet<u64>> {
        let Some((previous, change)) = record.previous.zip(record.changes.first()) else { return Ok(BTreeSet::new()) };
        let head = record.segment.clone();
        let info = self.read_info(&head.snapshot).await?;
        let meta = self.read_meta(&info).await?;
        let (mut coverage, mut replay) = (Coverage::of(&meta), Replay::new(meta));
        let mut records = self.read_records(vec![(head.id, previous.number)]);
        while let Some((earlier, link)) = records.try_next().await? {
            earlier.changes.iter().for_each(|change| coverage.add(change));
            let erased = earlier.origins.values().filter(|origin| origin.is_erased);
            erased.for_each(|origin| _ = coverage.partitions.remove(&origin.tablet));
            replay.add(earlier, link, u64::MAX)?;
        }
        if !info.belongs_to(&head.id) || replay.point.is_none_or(|point| point.record != previous) {
            return Err(Error::corrupt(format!("another cluster wrote snapshot {} or its changes", head.snapshot)));
        }
        replay.apply(change.clone())?;
        let after = Coverage::of(&replay.meta());
        let mut covered = BTreeMap::new();
        for (claim, origin) in claims.iter().filter_map(|claim| Some((claim, coverage.origin(claim, &after)?))) {
            covered.entry(claim.tablet).or_insert((origin, claim.digest));
        }
        // A tablet that comes back unchanged needs no origin: a replay still has its rowsets.
        let mut found: BTreeSet<u64> =
            covered.iter().filter(|(id, (origin, _))| origin.tablet == **id).map(|(id, _)| *id).collect();
        covered.retain(|id, _| !found.contains(id));
        if covered.is_empty() {
            return Ok(found);
        }
        replay.derive(&covered.iter().map(|(id, (origin, _))| (*id, *origin)).collect());
        let (mut reader, mut origins) = (TabletReader::replaying(self, &head.snapshot, info, replay), BTreeMap::new());
        while let Some(tablet) = reader.next().await? {
            if let Some((origin, digest)) = covered.get(&tablet.tablet_id)
                && digest.is_none_or(|digest| digest == tablet.content_digest())
            {
                let items = (tablet.files().count() + tablet.deletes.len()) as u64;
                origins.insert(tablet.tablet_id, Origin { items, ..*origin });
            }
        }
        found.extend(origins.keys());
        record.origins = origins;
        Ok(found)
    }
}

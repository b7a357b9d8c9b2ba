//! A record of the archive: consecutive changes of one database, and where their files are.

use crate::format::checksum::Checksum;
use crate::format::delta;
use crate::format::info::{is_default, to_json};
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::manifest::TabletRecord;
use crate::format::meta::{PartitionMeta, TableMeta, ViewMeta};
use coffer_stdx::time::Lag;
use coffer_stdx::{Error, Result};
use prost::Message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MAGIC: &[u8; 8] = b"CFRARCH\n";
const PLAIN_VERSION: u32 = 1;
/// The version of a record with origins.
const ORIGINS_VERSION: u32 = 2;
/// Maximum size of a record, before and after compression.
pub(crate) const MAX_RECORD_BYTES: u64 = 256 << 20;

/// Describes a segment: the changes from the start of one backup to the start of the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SegmentHead {
    /// The backup's pack prefix.
    pub id: PackPrefix,
    /// The backup's snapshot, which need not exist.
    pub snapshot: SnapshotId,
    /// The backup's job id, which orders segments that start in the same millisecond.
    pub job: u64,
    /// When the backup pinned the database.
    pub start_ms: u64,
    /// The database's name at that time.
    pub database: String,
    /// The database's id in its cluster.
    pub database_id: u64,
    /// The id of the source cluster.
    pub cluster_id: String,
    /// The id of the schedule that writes the segment.
    pub schedule_id: String,
    /// How long before `start_ms` the database must stay restorable.
    pub retention_ms: u64,
    /// Whether the schedule sets that period explicitly. Its changes then stay even if only an old held snapshot leads to them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_promised: bool,
}

impl SegmentHead {
    /// A head whose other fields are empty.
    pub fn new(id: PackPrefix, snapshot: SnapshotId) -> SegmentHead {
        SegmentHead {
            id,
            snapshot,
            job: 0,
            start_ms: 0,
            database: String::new(),
            database_id: 0,
            cluster_id: String::new(),
            schedule_id: String::new(),
            retention_ms: u64::MAX,
            is_promised: false,
        }
    }

    pub(crate) fn source(&self) -> (&str, u64) {
        (&self.cluster_id, self.database_id)
    }
}

/// Identifies a record and its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Link {
    /// The record's segment.
    pub segment: PackPrefix,
    /// The record's number in its segment.
    pub number: u64,
    /// The checksum in the record.
    pub checksum: Checksum,
}

impl Link {
    /// A link to record `number` of `segment`.
    pub fn new(segment: PackPrefix, number: u64, checksum: Checksum) -> Link {
        Link { segment, number, checksum }
    }
}

/// One commit or catalog change, as the state after it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Change {
    /// When the change became visible. Never decreases within a timeline.
    pub at_ms: u64,
    /// The kind of statement, for people.
    pub kind: String,
    /// The load's label, for people.
    pub label: String,
    /// The database's new name.
    #[serde(skip_serializing_if = "is_default")]
    pub database: Option<String>,
    /// The database's new properties.
    #[serde(skip_serializing_if = "is_default")]
    pub properties: Option<BTreeMap<String, String>>,
    /// New or changed tables, without their partitions.
    #[serde(skip_serializing_if = "is_default")]
    pub tables: Vec<TableMeta>,
    /// New or changed partitions, each with its table's id.
    #[serde(skip_serializing_if = "is_default")]
    pub partitions: Vec<(u64, PartitionMeta)>,
    /// New or changed views.
    #[serde(skip_serializing_if = "is_default")]
    pub views: Vec<ViewMeta>,
    /// The ids of the tables, partitions and views that are gone.
    #[serde(skip_serializing_if = "is_default")]
    pub dropped: Vec<u64>,
    /// The new version by partition id.
    #[serde(skip_serializing_if = "is_default")]
    pub versions: BTreeMap<u64, u64>,
}

/// The rows with which a tablet starts: those that another tablet had at a version within the segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) tablet: u64,
    pub(crate) version: u64,
    /// Their files and DELETEs, as the writer counted them.
    pub(crate) items: u64,
    /// Whether `tablet` has been erased, so that a reader can move its rowsets instead of copying them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_erased: bool,
}

/// Says that a tablet, at the version with which a change brings it, has the rows of another at that version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct OriginClaim {
    pub(crate) tablet: u64,
    pub(crate) source: u64,
    pub(crate) digest: Option<Checksum>,
}

impl OriginClaim {
    /// The caller vouches that `tablet` is a copy of `source`, or is `source` itself.
    pub fn copied(tablet: u64, source: u64) -> OriginClaim {
        OriginClaim { tablet, source, digest: None }
    }

    /// `tablet` was restored from a record with this [`TabletRecord::content_digest`], which may be that of `source`.
    pub fn restored(tablet: u64, source: u64, digest: Checksum) -> OriginClaim {
        OriginClaim { tablet, source, digest: Some(digest) }
    }
}

/// The content of `archive/<prefix>/records/<number>`. Record 0 opens a segment and has no changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The record's segment.
    pub segment: SegmentHead,
    /// The record's number in its segment.
    pub number: u64,
    /// The record before this one; `None` at the start of a timeline.
    pub previous: Option<Link>,
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// By table id, a number above every AUTO_INCREMENT value of these changes.
    pub next_ids: BTreeMap<u64, u64>,
    /// By the id of a tablet that the first change brings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) origins: BTreeMap<u64, Origin>,
    /// The sum of [`Record::items`] over the segment's earlier records, if the writer has counted them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub earlier_items: Option<u64>,
    /// All lags of the cluster's clock that it knew of when it wrote the record.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lags: Vec<Lag>,
    /// The rowsets and DELETEs that the changes added to each tablet.
    #[serde(skip)]
    pub tablets: Vec<TabletRecord>,
}

#[derive(Message)]
struct Body {
    #[prost(bytes = "vec", tag = "1")]
    json: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    tablets: Vec<TabletRecord>,
}

impl Record {
    /// The empty record of `segment` that follows `previous`.
    pub fn after(previous: Option<Link>, segment: SegmentHead) -> Record {
        let number = previous.filter(|link| link.segment == segment.id).map_or(0, |link| link.number + 1);
        Record {
            segment,
            number,
            previous,
            changes: Vec::new(),
            next_ids: BTreeMap::new(),
            origins: BTreeMap::new(),
            earlier_items: None,
            lags: Vec::new(),
            tablets: Vec::new(),
        }
    }

    /// Says that `tablet`, which the first change brings, starts with the rows of `replaced`, which that change erases at
    /// `version`. The caller vouches for that.
    pub fn continue_tablet(&mut self, tablet: u64, replaced: u64, version: u64) {
        self.origins.insert(tablet, Origin { tablet: replaced, version, items: 0, is_erased: true });
    }

    /// The number of files and DELETEs.
    pub fn items(&self) -> u64 {
        let own: usize = self.tablets.iter().map(|tablet| tablet.files().count() + tablet.deletes.len()).sum();
        self.origins.values().map(|origin| origin.items).fold(own as u64, u64::saturating_add)
    }

    pub(crate) fn until_ms(&self) -> u64 {
        self.changes.last().map_or(self.segment.start_ms, |change| change.at_ms)
    }

    pub(crate) fn encode(&self) -> Result<(Vec<u8>, Link)> {
        let body = Body { json: to_json(self)?, tablets: self.tablets.clone() }.encode_to_vec();
        if body.len() as u64 > MAX_RECORD_BYTES {
            return Err(Error::conflict(format!("a change needs a record of over {MAX_RECORD_BYTES} bytes")));
        }
        let frame = delta::encode(&[], &body)?;
        let checksum = Checksum::of(&frame);
        let version = if self.origins.is_empty() { PLAIN_VERSION } else { ORIGINS_VERSION };
        let bytes = [&MAGIC[..], &version.to_le_bytes(), checksum.as_bytes(), &frame].concat();
        Ok((bytes, Link::new(self.segment.id, self.number, checksum)))
    }

    /// `path` is for error messages.
    pub(crate) fn decode(bytes: &[u8], path: &str) -> Result<(Record, Link)> {
        let broken = |why: &dyn std::fmt::Display| Error::corrupt(format!("'{path}' cannot be read: {why}"));
        let header = bytes.strip_prefix(MAGIC).and_then(|rest| rest.split_first_chunk());
        let (version, rest) = header.ok_or_else(|| broken(&"it is not an archive record"))?;
        crate::check_version(u32::from_le_bytes(*version), ORIGINS_VERSION, &format!("'{path}'"))?;
        let intact =
            rest.split_first_chunk::<32>().filter(|(checksum, frame)| Checksum::of(frame).as_bytes() == *checksum);
        let (checksum, frame) = intact.ok_or_else(|| broken(&"it does not match its BLAKE3"))?;
        let body = Body::decode(&*delta::decode(&[], frame, MAX_RECORD_BYTES)?).map_err(|error| broken(&error))?;
        let record: Record = serde_json::from_slice(&body.json).map_err(|error| broken(&error))?;
        let link = Link::new(record.segment.id, record.number, Checksum::from(*checksum));
        Ok((Record { tablets: body.tablets, ..record }, link))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The third commit after a snapshot. Each has added one file.
    #[test]
    fn the_count_of_earlier_items_is_read_and_written_as_its_fixture_has_it() {
        let (record, _) = Record::decode(include_bytes!("../../tests/data/records/counted"), "fixture").unwrap();
        assert_eq!((record.number, record.earlier_items, record.items()), (3, Some(2), 1));
        assert_eq!(Record::decode(&record.encode().unwrap().0, "copy").unwrap().0.earlier_items, Some(2));
    }

    #[test]
    fn lags_are_read_and_written_as_their_fixture_has_them() {
        let (record, _) = Record::decode(include_bytes!("../../tests/data/records/lagged"), "fixture").unwrap();
        let lag = Lag::late(1_000, 4_000, 3_000).merge(Lag::early(7_000, 9_000, 500));
        assert_eq!((record.number, &record.lags[..]), (3, &[lag][..]));
        assert_eq!(Record::decode(&record.encode().unwrap().0, "copy").unwrap().0, record);
    }
}

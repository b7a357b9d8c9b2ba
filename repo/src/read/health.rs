//! The health record, which stores verification results for SHOW SNAPSHOT and for backups on every cluster.
//!
//! A writer merges all records, stores the result under a new name, and then deletes the records it merged. Concurrent
//! writers leave one record each, and readers take the union, so known damage is never lost.

use crate::FORMAT_VERSION;
use crate::format::checksum::Checksum;
use crate::format::info::{is_default, parse_json, to_json_within};
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::pack::BlobEntry;
use crate::repository::Repository;
use crate::repository::objects::if_present;
use coffer_stdx::{Error, ErrorKind, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The damage that a deleter records for a snapshot which lacks objects. A copy that passes its checks clears it.
pub(crate) const OBJECTS_DELETED: &str = "objects that it needs have been deleted; copy it again, or take a new backup";
/// What a copy records for a snapshot that it could not lock. A verification keeps it while the repository asks for locks.
pub(crate) const UNLOCKED: &str = "it could not be locked when it was copied here; copy it again";
/// What a listing says of an unconfirmed copy without its lock. It is never stored.
pub(crate) const NOT_LOCKED_YET: &str = "it is not locked yet; unless its copy is still running, copy it again";
/// Like [`UNLOCKED`], for the snapshot that a cancelled backup has left.
pub(crate) const LEFT_UNLOCKED: &str =
    "its backup was cancelled, and the storage refuses to lock it; allow locking, or drop it";

/// How the names of the markers of `protect::unconfirmed` begin.
pub(crate) const UNCONFIRMED_PREFIX: &str = "unconfirmed.";
const MAX_RECORD_BYTES: u64 = 64 << 20;
/// Per snapshot. The newest stay.
const MAX_DRILLED_RANGES: usize = 64;
const MAX_RECORDED_PACKS: usize = 100_000;
/// Maximum read attempts when a concurrent writer replaces the records.
const READ_ATTEMPTS: u32 = 8;

/// The damage in one pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackDamage {
    /// The pack.
    pub pack: PackId,
    /// The first problem found.
    pub problem: String,
    /// Start and end offsets of the referenced blobs that are unreadable, in order. Empty if every snapshot still restores.
    pub lost: Vec<(u64, u64)>,
}

impl PackDamage {
    /// Whether this blob is unreadable.
    pub fn loses(&self, blob: &BlobEntry) -> bool {
        let next = self.lost.partition_point(|(_, end)| *end <= blob.offset);
        self.lost.get(next).is_some_and(|(start, _)| *start < blob.offset.saturating_add(blob.length))
    }

    /// The damage outside `blobs`, which are in offset order; `None` if there is none.
    pub(crate) fn outside(&self, blobs: &[BlobEntry]) -> Option<PackDamage> {
        let mut lost = Vec::new();
        for &(mut start, end) in &self.lost {
            let first = blobs.partition_point(|blob| blob.offset.saturating_add(blob.length) <= start);
            for blob in blobs[first..].iter().take_while(|blob| blob.offset < end) {
                lost.extend((start < blob.offset).then_some((start, blob.offset)));
                start = blob.offset.saturating_add(blob.length);
            }
            lost.extend((start < end).then_some((start, end)));
        }
        (!lost.is_empty()).then(|| PackDamage { pack: self.pack, problem: self.problem.clone(), lost })
    }
}

/// The verification results of one snapshot. Times are milliseconds since 1970 UTC, or 0 for never.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotHealth {
    /// When a verification of any kind last covered the snapshot.
    pub checked_ms: u64,
    /// Every byte of the snapshot has been read since this time.
    pub verified_ms: u64,
    /// Describes damage to the snapshot's `__info_`, `__meta_` or manifest parts.
    #[serde(skip_serializing_if = "is_default")]
    pub metadata_damage: Option<String>,
    /// Describes damage to the snapshot's packs.
    #[serde(skip_serializing_if = "is_default")]
    pub data_damage: Option<String>,
}

impl SnapshotHealth {
    /// The known damage, if any.
    pub fn damage(&self) -> Option<&str> {
        self.metadata_damage.as_deref().or(self.data_damage.as_deref())
    }

    fn merge(&mut self, other: SnapshotHealth) {
        self.checked_ms = self.checked_ms.max(other.checked_ms);
        self.verified_ms = self.verified_ms.max(other.verified_ms);
        self.metadata_damage = self.metadata_damage.take().or(other.metadata_damage);
        self.data_damage = self.data_damage.take().or(other.data_damage);
    }
}

/// The partitions of a snapshot that passed drills have read: the first and last id of each range, and the time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Drilled(Vec<(u64, u64, u64)>);

impl Drilled {
    /// `all` are the ids of the snapshot's partitions.
    pub(crate) fn of(all: &BTreeSet<u64>, read: &BTreeSet<u64>, since_ms: u64) -> Drilled {
        let all = Vec::from_iter(all.iter().copied());
        let runs = all.split(|id| !read.contains(id));
        Drilled(runs.filter_map(|run| Some((*run.first()?, *run.last()?, since_ms))).collect())
    }

    pub(crate) fn read_ms(&self, partition: u64) -> Option<u64> {
        self.0.iter().filter(|(first, last, _)| (*first..=*last).contains(&partition)).map(|(.., ms)| *ms).max()
    }

    pub(crate) fn merge(&mut self, other: Drilled) {
        self.0.extend(other.0);
        self.0.sort_unstable_by_key(|(first, last, ms)| std::cmp::Reverse((*ms, *first, *last)));
        self.0.dedup();
        self.0.truncate(MAX_DRILLED_RANGES);
    }
}

/// The verification results of a repository, merged from all its stored health records.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) packs: BTreeMap<PackId, PackDamage>,
    pub(crate) snapshots: BTreeMap<SnapshotId, SnapshotHealth>,
    /// Stored only for the entries of `snapshots`.
    pub(crate) drilled: BTreeMap<SnapshotId, Drilled>,
    /// For an unverified snapshot, since when each job of a continuous verification has read its manifests.
    pub(crate) covered_ms: BTreeMap<SnapshotId, u64>,
    /// The records that the next write replaces.
    sources: BTreeSet<Checksum>,
    /// The corrupt records. They are not deleted, because they show that earlier findings may have been lost.
    pub(crate) corrupt: BTreeSet<Checksum>,
    /// The path and time of each marker of an unconfirmed copy.
    pub(crate) unconfirmed: BTreeMap<String, u64>,
    /// The markers that the next write deletes.
    pub(crate) settled: Vec<String>,
    /// The damage that markers led to. It is not stored, because a running copy may be about to end it.
    pub(crate) derived: BTreeMap<SnapshotId, &'static str>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    /// A random value that gives identical records from two writers different file names.
    nonce: PackPrefix,
    replaces: BTreeSet<Checksum>,
    packs: Vec<PackDamage>,
    snapshots: Vec<SnapshotEntry>,
}

#[derive(Serialize, Deserialize)]
struct SnapshotEntry {
    snapshot: SnapshotId,
    #[serde(flatten)]
    health: SnapshotHealth,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    drilled: Option<Drilled>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    covered_ms: Option<u64>,
}

impl Health {
    /// Lets the next write replace the corrupt records too.
    pub(crate) fn discard_corrupt(&mut self) {
        self.sources.append(&mut self.corrupt);
    }

    /// Merges the stored records. `None` stands for a corrupt record.
    fn of(records: BTreeMap<Checksum, Option<Record>>) -> Health {
        let replaced: BTreeSet<Checksum> =
            records.values().flatten().flat_map(|record| record.replaces.iter().copied()).collect();
        let (sources, corrupt) = records.keys().partition(|name| records[*name].is_some() || replaced.contains(*name));
        let mut health = Health { sources, corrupt, ..Health::default() };
        let current = records.into_iter().filter(|(name, _)| !replaced.contains(name));
        for record in current.filter_map(|(_, record)| record) {
            health.packs.extend(record.packs.into_iter().map(|damage| (damage.pack, damage)));
            for entry in record.snapshots {
                if let Some(ms) = entry.covered_ms {
                    let known = health.covered_ms.entry(entry.snapshot.clone()).or_default();
                    *known = ms.max(*known);
                }
                if let Some(drilled) = entry.drilled {
                    health.drilled.entry(entry.snapshot.clone()).or_default().merge(drilled);
                }
                health.snapshots.entry(entry.snapshot).or_default().merge(entry.health);
            }
        }
        health
    }
}

impl Repository {
    /// Adds damage that the health records lack. Backups avoid `packs`, and every verification rechecks them. `labels`
    /// maps a label to a timestamp, up to which its snapshots are listed as damaged.
    pub fn with_unrecorded_damage(mut self, packs: Vec<PackId>, labels: BTreeMap<String, String>) -> Repository {
        (self.suspect_packs, self.suspect_labels) = (packs.into(), labels.into());
        self
    }

    /// Records that a snapshot's meta or manifest cannot be read, until a verification of the snapshot finds otherwise.
    pub async fn record_metadata_damage(&self, id: &SnapshotId, problem: &str) -> Result<()> {
        let mut health = self.recorded_health().await?;
        let known = &mut health.snapshots.entry(id.clone()).or_default().metadata_damage;
        if known.replace(problem.to_owned()).is_some() { Ok(()) } else { self.write_health(&mut health).await }
    }

    pub(crate) fn unrecorded_damage_of(&self, id: &SnapshotId) -> Option<String> {
        self.suspect_labels.get(id.label()).filter(|last| id.timestamp() <= last.as_str())?;
        Some("a job could not read all of it; run REPAIR SNAPSHOT".to_owned())
    }

    pub(crate) async fn recorded_health(&self) -> Result<Health> {
        for _ in 0..READ_ATTEMPTS {
            if let Some(mut health) = if_present(self.read_health().await)? {
                for &pack in self.suspect_packs.iter().filter(|pack| !pack.is_archived()) {
                    let problem = "a restore or verification could not read it".to_owned();
                    health.packs.entry(pack).or_insert(PackDamage { pack, problem, lost: vec![(0, u64::MAX)] });
                }
                return Ok(health);
            }
        }
        Err(Error::unavailable("cannot read the verification results: they keep being replaced. Try again"))
    }

    async fn read_health(&self) -> Result<Health> {
        let (mut records, mut unconfirmed) = (BTreeMap::new(), BTreeMap::new());
        for object in self.list_small(&self.layout.health_records()).await? {
            if object.path.contains(UNCONFIRMED_PREFIX) {
                unconfirmed.insert(object.path.clone(), object.modified_ms);
            }
            let name = object.path.rsplit('/').next().and_then(|name| name.parse::<Checksum>().ok());
            let Some(name) = name.filter(|_| object.bytes <= MAX_RECORD_BYTES) else { continue };
            match self.read_health_record(&object.path, name).await {
                Ok(record) => drop(records.insert(name, Some(record))),
                Err(error) if error.kind().is_transient() || error.kind() == ErrorKind::NotFound => return Err(error),
                // An unreadable record must not block backups. The next verification reports it.
                Err(error) => {
                    tracing::warn!(%error, "ignoring unreadable verification results");
                    records.extend((error.kind() == ErrorKind::Corrupt).then_some((name, None)));
                }
            }
        }
        Ok(Health { unconfirmed, ..Health::of(records) })
    }

    async fn read_health_record(&self, path: &str, name: Checksum) -> Result<Record> {
        let bytes = self.read_small(path, MAX_RECORD_BYTES).await?;
        if Checksum::of(&bytes) != name {
            return Err(Error::corrupt(format!("'{path}' does not match the BLAKE3 in its name")));
        }
        parse_json(&bytes, path, FORMAT_VERSION)
    }

    pub(crate) async fn write_health(&self, health: &mut Health) -> Result<()> {
        self.delete_all(std::mem::take(&mut health.settled)).await?;
        let mut snapshots = health.snapshots.clone();
        for (id, known) in &mut snapshots {
            known.metadata_damage.take_if(|text| health.derived.get(id) == Some(&text.as_str()));
        }
        let snapshots = snapshots.into_iter();
        let record = Record {
            format: FORMAT_VERSION,
            nonce: PackPrefix::random(),
            replaces: health.sources.clone(),
            packs: health.packs.values().take(MAX_RECORDED_PACKS).cloned().collect(),
            snapshots: snapshots
                .map(|(snapshot, own)| SnapshotEntry {
                    covered_ms: health.covered_ms.get(&snapshot).copied(),
                    drilled: health.drilled.get(&snapshot).cloned(),
                    snapshot,
                    health: own,
                })
                .collect(),
        };
        let bytes = to_json_within(&record, MAX_RECORD_BYTES, "the verification results")?;
        let name = Checksum::of(&bytes);
        self.put_small(&self.layout.health_record(&name), bytes).await?;
        health.sources.insert(name);
        self.delete_all(record.replaces.iter().map(|old| self.layout.health_record(old)).collect()).await?;
        health.sources = [name].into();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(replaces: &[Checksum], verified_ms: u64, damage: Option<&str>) -> Option<Record> {
        let snapshot = SnapshotId::new("s", "2026-01-01-00-00-00").unwrap();
        let health = SnapshotHealth { verified_ms, data_damage: damage.map(str::to_owned), ..Default::default() };
        Some(Record {
            format: 1,
            nonce: PackPrefix::random(),
            replaces: replaces.iter().copied().collect(),
            packs: Vec::new(),
            snapshots: vec![SnapshotEntry { drilled: None, covered_ms: None, snapshot, health }],
        })
    }

    #[test]
    fn a_replaced_record_is_ignored_and_concurrent_ones_are_merged() {
        let [old, one, other] = [b"1", b"2", b"3"].map(|name| Checksum::of(name));
        let only = |health: Health| health.snapshots.into_values().next().unwrap();
        let healed = only(Health::of([(old, record(&[], 1, Some("bad"))), (one, record(&[old], 2, None))].into()));
        assert_eq!((healed.damage(), healed.verified_ms), (None, 2));
        let raced = only(Health::of([(one, record(&[old], 3, None)), (other, record(&[old], 2, Some("bad")))].into()));
        assert_eq!((raced.damage(), raced.verified_ms), (Some("bad"), 3));
    }

    #[test]
    fn a_blob_is_lost_if_it_overlaps_a_lost_range() {
        let pack = PackId::random(PackPrefix::random(), 0);
        let damage = PackDamage { pack, problem: String::new(), lost: vec![(20, 30), (50, 60)] };
        let loses = |offset, length| damage.loses(&BlobEntry { checksum: Checksum::of(b""), offset, length });
        assert!(loses(20, 10) && loses(55, 1) && loses(10, 11));
        assert!(!loses(16, 4) && !loses(30, 20) && !loses(60, 5));
    }
}

//! The health record, which stores verification results for SHOW SNAPSHOT and for backups on every cluster.
//!
//! A writer merges all records, stores the result under a new name, and then deletes the records it merged. Concurrent
//! writers leave one record each, and readers take the union, so known damage is never lost.

use crate::FORMAT_VERSION;
use crate::format::checksum::Checksum;
use crate::format::health::{Drilled, HealthRecord, PackDamage, SnapshotEntry, SnapshotHealth};
use crate::format::info::parse_json;
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::side;
use crate::repository::Repository;
use crate::repository::objects::{Stat, concurrently, if_present};
use crate::repository::summary_cache::KnownHealth;
use crate::verdict::stored::Mark;
use crate::verdict::{Check, Damage, DamageKind};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How the names of the markers of `protect::unconfirmed` begin.
pub(crate) const UNCONFIRMED_PREFIX: &str = "unconfirmed.";
/// The same for `protect::rewrite`.
pub(crate) const REWRITE_PREFIX: &str = "rewrite.";
const MAX_RECORDED_PACKS: usize = 100_000;
/// One damaged segment is enough to raise the alarm, and each costs a reader a request after it has expired.
pub(crate) const MAX_RECORDED_SEGMENTS: usize = 16;
/// Maximum read attempts when a concurrent writer replaces the records.
const READ_ATTEMPTS: u32 = 8;

/// The verification results of a repository, merged from all its stored health records.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) packs: BTreeMap<PackId, PackDamage>,
    pub(crate) snapshots: BTreeMap<SnapshotId, SnapshotHealth>,
    /// Stored only for the entries of `snapshots`.
    pub(crate) drilled: BTreeMap<SnapshotId, Drilled>,
    /// Since when each job of a continuous verification has covered a snapshot that no whole pass has verified yet.
    pub(crate) covered_ms: BTreeMap<SnapshotId, u64>,
    /// All stored marks of wrong rows, wanted or not.
    pub(crate) marks: BTreeMap<SnapshotId, Mark>,
    /// The records that the next write replaces.
    sources: BTreeSet<Checksum>,
    /// The corrupt records. They are not deleted, because they show that earlier findings may have been lost.
    pub(crate) corrupt: BTreeSet<Checksum>,
    /// Why a current record, corrupt or not, could not be read.
    pub(crate) unreadable: Option<Error>,
    /// The path and time of each marker of an unconfirmed copy.
    pub(crate) unconfirmed: BTreeMap<String, u64>,
    /// The path and time of each marker of a rewritten object.
    pub(crate) rewrites: Vec<(String, u64)>,
    /// The markers that the next write deletes.
    pub(crate) settled: Vec<String>,
    /// The damage that markers led to. It is not stored, because a running copy may be about to end it.
    pub(crate) derived: BTreeMap<SnapshotId, DamageKind>,
    /// All snapshots with stored damage, wanted or not.
    pub(crate) damaged: BTreeSet<SnapshotId>,
    /// Some of the archive's damaged segments. Each has the details in its own `damage` object.
    pub(crate) segments: BTreeSet<PackPrefix>,
}

/// Which verification results a reader needs. The records are always listed anew.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'a> {
    /// All, read from the storage.
    All,
    /// Those of all packs and of these snapshots. A record that was read in the last 15 minutes is not read again.
    Only(&'a BTreeSet<SnapshotId>),
}

impl Wanted<'_> {
    pub(crate) fn has(self, id: &SnapshotId) -> bool {
        if let Wanted::Only(ids) = self { ids.contains(id) } else { true }
    }
}

impl Health {
    pub(crate) fn wrong_rows(&self, id: &SnapshotId) -> Option<String> {
        self.snapshots.get(id)?.wrong_rows()
    }

    /// Lets the next write replace the corrupt records too.
    pub(crate) fn discard_corrupt(&mut self) {
        self.sources.append(&mut self.corrupt);
    }

    /// Merges the stored records.
    fn of(records: BTreeMap<Checksum, Result<Arc<HealthRecord>>>, wanted: Wanted<'_>) -> Health {
        let replaced: BTreeSet<Checksum> =
            records.values().flatten().flat_map(|record| record.replaces.iter().copied()).collect();
        let may_replace =
            |name: &&Checksum| !records[*name].as_ref().is_err_and(|error| error.kind() != ErrorKind::Corrupt);
        let (sources, corrupt) =
            records.keys().filter(may_replace).partition(|name| records[*name].is_ok() || replaced.contains(*name));
        let mut health = Health { sources, corrupt, ..Health::default() };
        let current = records.into_iter().filter(|(name, _)| !replaced.contains(name));
        for (_, record) in current {
            let Ok(record) = record.map_err(|error| health.unreadable = Some(error)) else { continue };
            health.packs.extend(record.packs.iter().map(|damage| (damage.pack, damage.clone())));
            health.segments.extend(&record.segments);
            let damaged = record.snapshots.iter().filter(|entry| entry.health.damage().is_some());
            health.damaged.extend(damaged.map(|entry| entry.snapshot.clone()));
            let mark = |entry: &SnapshotEntry| Mark::parse(&entry.snapshot, &entry.health.wrong_rows()?);
            health.marks.extend(record.snapshots.iter().filter_map(mark).map(|mark| (mark.id.clone(), mark)));
            for entry in record.snapshots.iter().filter(|entry| wanted.has(&entry.snapshot)) {
                if let Some(ms) = entry.covered_ms {
                    let known = health.covered_ms.entry(entry.snapshot.clone()).or_default();
                    *known = ms.max(*known);
                }
                if let Some(drilled) = entry.drilled.clone() {
                    health.drilled.entry(entry.snapshot.clone()).or_default().merge(drilled);
                }
                health.snapshots.entry(entry.snapshot.clone()).or_default().merge(entry.health.clone());
            }
        }
        if matches!(wanted, Wanted::Only(_)) {
            // A part of the results must never replace the whole.
            health.sources.clear();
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
        self.record_all_metadata_damage(&[(id.clone(), problem)]).await
    }

    /// Like [`Repository::record_metadata_damage`] for each snapshot and its problem, in one write.
    pub async fn record_all_metadata_damage(&self, found: &[(SnapshotId, &str)]) -> Result<()> {
        let (mut health, mut has_changed) = (self.recorded_health(Wanted::All).await?, false);
        for (id, problem) in found {
            let entry = health.snapshots.entry(id.clone()).or_default();
            has_changed |= entry.update(Check::Read, Some(Damage::of_stored(problem)));
        }
        if has_changed { self.write_health(&mut health).await } else { Ok(()) }
    }

    /// Stores what `check` has found in a snapshot, if that changes its entry.
    pub(crate) async fn record_check(&self, id: &SnapshotId, check: Check, found: Option<Damage>) -> Result<()> {
        let mut health = self.recorded_health(Wanted::All).await?;
        let has_changed = health.snapshots.entry(id.clone()).or_default().update(check, found);
        if has_changed { self.write_health(&mut health).await } else { Ok(()) }
    }

    /// Adds damaged segments to the health record, so that every cluster learns of them without listing the archive, and
    /// removes the `healed` ones.
    pub(crate) async fn record_segments(&self, damaged: &[PackPrefix], healed: &BTreeSet<PackPrefix>) -> Result<()> {
        let mut health = self.recorded_health(Wanted::All).await?;
        let earlier = health.segments.difference(healed).filter(|id| !damaged.contains(id));
        let segments = damaged.iter().chain(earlier).copied().take(MAX_RECORDED_SEGMENTS).collect();
        let has_changed = std::mem::replace(&mut health.segments, segments) != health.segments;
        if has_changed { self.write_health(&mut health).await } else { Ok(()) }
    }

    pub(crate) fn unrecorded_damage_of(&self, id: &SnapshotId) -> Option<Damage> {
        self.suspect_labels.get(id.label()).filter(|last| id.timestamp() <= last.as_str())?;
        Some(Damage::new(DamageKind::Remembered, "a job could not read all of it; run REPAIR SNAPSHOT"))
    }

    pub(crate) async fn damaged_packs(&self) -> Result<BTreeSet<PackId>> {
        Ok(self.recorded_health(Wanted::Only(&BTreeSet::new())).await?.packs.into_keys().collect())
    }

    /// The stored results, and the damage that only the cluster knows of.
    pub(crate) async fn recorded_health(&self, wanted: Wanted<'_>) -> Result<Health> {
        let mut health = self.stored_health(wanted).await?;
        for &pack in self.suspect_packs.iter().filter(|pack| !pack.is_archived()) {
            let problem = "a restore or verification could not read it".to_owned();
            health.packs.entry(pack).or_insert(PackDamage { pack, problem, lost: vec![(0, u64::MAX)] });
        }
        self.add_known_wrong_rows(&mut health, wanted).await.map(|()| health)
    }

    pub(crate) async fn stored_health(&self, wanted: Wanted<'_>) -> Result<Health> {
        for _ in 0..READ_ATTEMPTS {
            if let Some(health) = if_present(self.read_health(wanted).await)? {
                return Ok(health);
            }
        }
        Err(Error::unavailable("cannot read the verification results: they keep being replaced. Try again"))
    }

    async fn read_health(&self, wanted: Wanted<'_>) -> Result<Health> {
        let (mut listed, mut unconfirmed, mut rewrites) = (Vec::new(), BTreeMap::new(), Vec::new());
        for object in self.list_small(&self.layout.health_records()).await? {
            let name = object.path.rsplit('/').next().unwrap_or_default();
            if name.starts_with(UNCONFIRMED_PREFIX) {
                unconfirmed.insert(object.path, object.modified_ms);
            } else if name.starts_with(REWRITE_PREFIX) {
                rewrites.push((object.path, object.modified_ms));
            } else if let Ok(name) = name.parse::<Checksum>() {
                listed.push((name, Stat::from(&object), object.path));
            }
        }
        let cache = self.summary_cache.as_ref();
        let known =
            &cache.filter(|_| matches!(wanted, Wanted::Only(_))).map(|cache| cache.health()).unwrap_or_default();
        let read = |(name, stat, path): (Checksum, Stat, String)| {
            async move {
                if let Some(found) = known.iter().find(|one| (one.name, one.stat) == (name, stat)) {
                    return Ok((name, Ok(found.clone())));
                }
                if stat.bytes > side::HEALTH_RECORD.max_bytes {
                    return Ok((name, Err(Error::corrupt(format!("'{path}' is too large for verification results")))));
                }
                let read_ms = coffer_stdx::time::now_ms();
                let Some(bytes) = self.read_side(side::HEALTH_RECORD, &path).await? else {
                    return Err(Error::not_found(format!("'{path}' was replaced after it was listed")));
                };
                match bytes.and_then(|bytes| parse_json::<HealthRecord>(&bytes, &path, FORMAT_VERSION)) {
                    Ok(record) => Ok((name, Ok(KnownHealth { name, stat, read_ms, record: Arc::new(record) }))),
                    // An unreadable record must not block backups. The next verification reports it.
                    Err(error) => {
                        tracing::warn!(%error, "ignoring unreadable verification results");
                        Ok((name, Err(error)))
                    }
                }
            }
            .boxed()
        };
        let found = BTreeMap::from_iter(concurrently(listed, read).await?);
        cache.inspect(|cache| cache.record_health(found.values().flatten().cloned().collect()));
        let records = found.into_iter().map(|(name, one)| (name, one.map(|one| one.record))).collect();
        Ok(Health { unconfirmed, rewrites, ..Health::of(records, wanted) })
    }

    pub(crate) async fn write_health(&self, health: &mut Health) -> Result<()> {
        self.delete_all(std::mem::take(&mut health.settled)).await?;
        let mut snapshots = health.snapshots.clone();
        for (id, known) in &mut snapshots {
            if health.derived.get(id).is_some_and(|kind| known.has(*kind)) {
                known.metadata_damage = None;
            }
        }
        let snapshots = snapshots.into_iter();
        let record = HealthRecord {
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
            segments: health.segments.clone(),
        };
        let bytes = side::HEALTH_RECORD.encode(&record, "the verification results")?;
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
    use crate::format::pack::BlobEntry;

    fn record(replaces: &[Checksum], verified_ms: u64, damage: Option<&str>) -> Result<Arc<HealthRecord>> {
        let snapshot = SnapshotId::new("s", "2026-01-01-00-00-00").unwrap();
        let health = SnapshotHealth { verified_ms, data_damage: damage.map(str::to_owned), ..Default::default() };
        Ok(Arc::new(HealthRecord {
            format: 1,
            nonce: PackPrefix::random(),
            replaces: replaces.iter().copied().collect(),
            packs: Vec::new(),
            segments: BTreeSet::new(),
            snapshots: vec![SnapshotEntry { drilled: None, covered_ms: None, snapshot, health }],
        }))
    }

    #[test]
    fn a_replaced_record_is_ignored_and_concurrent_ones_are_merged() {
        let [old, one, other] = [b"1", b"2", b"3"].map(|name| Checksum::of(name));
        let only = |health: Health| health.snapshots.into_values().next().unwrap();
        let healed =
            only(Health::of([(old, record(&[], 1, Some("bad"))), (one, record(&[old], 2, None))].into(), Wanted::All));
        assert_eq!((healed.damage(), healed.verified_ms), (None, 2));
        let raced = only(Health::of(
            [(one, record(&[old], 3, None)), (other, record(&[old], 2, Some("bad")))].into(),
            Wanted::All,
        ));
        assert_eq!((raced.damage(), raced.verified_ms), (Some("bad"), 3));
    }

    #[test]
    fn an_unreadable_record_counts_until_another_replaces_it() {
        let [bad, good] = [b"1", b"2"].map(|name| Checksum::of(name));
        for error in [Error::corrupt("rot"), Error::denied("no access"), Error::not_supported("newer format")] {
            let beside = |replaces| {
                Health::of([(bad, Err(error.clone())), (good, record(replaces, 1, None))].into(), Wanted::All)
            };
            let replaced = [bad];
            assert_eq!((beside(&[]).unreadable, beside(&replaced).unreadable), (Some(error.clone()), None));
            assert_eq!(beside(&[]).sources, [good].into());
        }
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

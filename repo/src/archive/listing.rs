//! Lists all objects of many segments, and keeps a few numbers about each.

use super::segment::Segment;
use crate::format::fingerprint::Fingerprint;
use crate::format::layout::PackPrefix;
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use coffer_store::{Entry, EntryStream};
use futures::{FutureExt, TryStreamExt};
use std::collections::BTreeMap;

/// From this many objects on, the archive is listed in 16 parts at once.
const MIN_SPLIT_OBJECTS: u64 = 32_000;

/// What a listing shows of one segment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SegmentListing {
    pub(crate) records: u64,
    pub(crate) last_record: u64,
    pub(crate) packs: u64,
    pub(crate) of_records: Fingerprint,
    pub(crate) of_packs: Fingerprint,
    /// Whether it has a `damage` object, or an unreadable entry that may be one.
    pub(crate) may_have_damage: bool,
}

pub(crate) type ArchiveListing = BTreeMap<PackPrefix, SegmentListing>;

impl SegmentListing {
    /// The number of the last record that the segment should have.
    pub(crate) fn last_of(&self, segment: &Segment) -> u64 {
        self.last_record.max(segment.known_last)
    }

    /// `None` if a record is missing, or damage is recorded.
    pub(crate) fn fingerprint(&self, segment: &Segment) -> Option<Fingerprint> {
        (!self.may_have_damage && self.records > self.last_of(segment)).then(|| self.of_records.plus(self.of_packs))
    }
}

impl Repository {
    /// Lists the `wanted` segments, which are either those of one label or all.
    pub(crate) async fn list_archive(&self, wanted: &[&Segment]) -> Result<ArchiveListing> {
        let objects = wanted.iter().map(|one| one.known_last.saturating_mul(2) | 1).fold(0, u64::saturating_add);
        // HDFS takes a request per folder either way, and makes those of one listing one by one.
        let is_cheaper =
            wanted.len() as u64 > 2 + objects / 1_000 && (!self.store.has_folders() || self.may_be_mount_point());
        if is_cheaper && objects >= MIN_SPLIT_OBJECTS {
            let list = |digit: u8| {
                async move {
                    let start = [format!("{}/{digit:x}", self.layout.archive())];
                    self.sum_up(self.store.scan(&start).await, &start[0]).await
                }
                .boxed()
            };
            // An older broker lists only whole folders.
            if let Ok(parts) = unless_transient(concurrently((0..16).collect(), list).await)? {
                // Unlike `collect`, this needs no second copy of all entries.
                let mut all = ArchiveListing::new();
                parts.into_iter().for_each(|mut part| all.append(&mut part));
                return Ok(all);
            }
        }
        let folders = match is_cheaper {
            true => vec![self.layout.archive()],
            false => wanted.iter().map(|one| self.layout.segment(one.head.id)).collect(),
        };
        let list = |folder: String| {
            async move { self.sum_up(self.store.entries(&folder, true).await, &folder).await.map(Vec::from_iter) }
                .boxed()
        };
        Ok(concurrently(folders, list).await?.into_iter().flatten().collect())
    }

    async fn sum_up(&self, entries: Result<EntryStream>, folder: &str) -> Result<ArchiveListing> {
        let (doing, mut found) = (|| format!("list '{folder}'"), ArchiveListing::new());
        let mut entries = entries.context(doing)?;
        while let Some(entry) = entries.try_next().await.context(doing)? {
            let path = self.layout.below_root(entry.path());
            let Some(id) = path.split('/').nth(1).and_then(|name| name.parse().ok()) else { continue };
            let one = found.entry(id).or_default();
            let Entry::Object(object) = &entry else {
                one.may_have_damage |= matches!(entry, Entry::Unreadable { .. });
                continue;
            };
            if let Some(number) = self.layout.parse_record(id, &object.path) {
                (one.records, one.last_record) = (one.records + 1, one.last_record.max(number));
                one.of_records.add(path.as_bytes(), object.bytes, object.modified_ms);
            } else if let Some(pack) = self.layout.parse_pack(&object.path) {
                one.packs += 1;
                one.of_packs.add(pack.as_bytes(), object.bytes, object.modified_ms);
            } else {
                one.may_have_damage |= object.path == self.layout.segment_damage(id);
            }
        }
        Ok(found)
    }
}

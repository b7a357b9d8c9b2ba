//! Which packs a set of manifest parts uses, and whether those packs are still usable.

use crate::format::info::Totals;
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::pack::FOOTER_BYTES;
use crate::protect::intent::Intent;
use crate::read::health::Health;
use crate::repository::Repository;
use crate::repository::objects::Packs;
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};

/// How much of one pack is referenced.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    /// Where the last referenced blob ends.
    end: u64,
}

#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) packs: BTreeMap<PackId, Usage>,
    pub(crate) tablets: Vec<u64>,
    pub(crate) totals: Totals,
}

/// The objects that a new snapshot must not reference, even though they may exist.
pub(crate) struct Unusable {
    pub(crate) deletions: Intent,
    health: Health,
}

impl References {
    fn add(&mut self, pack: PackId, more: Usage) {
        let usage = self.packs.entry(pack).or_default();
        *usage = Usage { bytes: usage.bytes.saturating_add(more.bytes), end: usage.end.max(more.end) };
    }

    /// Adds the packs and totals of another manifest part.
    pub(crate) fn include(&mut self, part: &References) {
        part.packs.iter().for_each(|(pack, usage)| self.add(*pack, *usage));
        self.totals.bytes += part.totals.bytes;
        self.totals.files += part.totals.files;
        self.totals.rows += part.totals.rows;
        self.totals.tablets += part.totals.tablets;
    }

    pub(crate) fn jobs(&self) -> BTreeSet<PackPrefix> {
        self.packs.keys().map(PackId::prefix).collect()
    }

    /// Packs that are missing, truncated, damaged or about to be deleted. `known` must have been read before `stored`.
    pub(crate) fn unusable(&self, known: &Unusable, stored: &Packs) -> BTreeSet<PackId> {
        let is_usable = |pack, usage: &Usage| {
            !known.deletions.covers(pack)
                && !known.health.packs.contains_key(pack)
                && stored.get(pack).is_some_and(|stat| stat.bytes > usage.end.saturating_add(FOOTER_BYTES))
        };
        self.packs.iter().filter(|(pack, usage)| !is_usable(*pack, usage)).map(|(pack, _)| *pack).collect()
    }
}

impl Repository {
    pub(crate) async fn unusable_objects(&self) -> Result<Unusable> {
        let (deletions, health) = futures::try_join!(self.pending_deletions(), self.health())?;
        Ok(Unusable { deletions, health })
    }

    pub(crate) async fn references_of(&self, snapshot: SnapshotId, part: String) -> Result<References> {
        let mut reader = self.manifest(&snapshot, &part).await?;
        let mut found = References::default();
        while let Some(tablet) = reader.next().await? {
            found.tablets.push(tablet.tablet_id);
            for file in tablet.files() {
                found.add(file.pack_id()?, Usage { bytes: file.length, end: file.offset.saturating_add(file.length) });
            }
        }
        let end = reader.counts();
        found.totals = Totals { bytes: end.bytes, files: end.files, rows: end.rows, tablets: end.tablets };
        Ok(found)
    }
}

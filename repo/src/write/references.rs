//! Which packs a set of manifest parts uses, and whether those packs are still usable.

use crate::format::info::Totals;
use crate::format::layered::Layer;
use crate::format::layout::{PackId, PackPrefix, SnapshotId};
use crate::format::outline::Outline;
use crate::format::pack::FOOTER_BYTES;
use crate::protect::intent::Intent;
use crate::repository::Repository;
use crate::repository::objects::Packs;
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};

/// How much of one pack is referenced.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) bytes: u64,
    /// Whether the blobs are manifest layers instead of files.
    pub(crate) is_metadata: bool,
    /// Where the last referenced blob ends.
    pub(crate) end: u64,
}

#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) packs: BTreeMap<PackId, Usage>,
    pub(crate) totals: Totals,
}

/// The stored packs of some jobs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listing {
    jobs: BTreeSet<PackPrefix>,
    pub(crate) packs: Packs,
}

/// The objects that a new snapshot must not reference, even though they may exist.
#[derive(Debug)]
pub(crate) struct Unusable {
    pub(crate) deletions: Intent,
    damaged: BTreeSet<PackId>,
}

impl Usage {
    /// Whether a pack of this size can hold the referenced blobs.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        bytes > self.end.saturating_add(FOOTER_BYTES)
    }
}

impl References {
    pub(super) fn add(&mut self, pack: PackId, more: Usage) {
        let usage = self.packs.entry(pack).or_default();
        *usage = Usage { bytes: usage.bytes.saturating_add(more.bytes), end: usage.end.max(more.end), ..more };
    }

    pub(crate) fn add_tablet(&mut self, tablet: &Outline) {
        for files in tablet.files.chunk_by(|one, next| one.pack == next.pack) {
            let bytes = files.iter().map(|file| file.length).fold(0, u64::saturating_add);
            let end = files.iter().map(|file| file.offset.saturating_add(file.length)).fold(0, u64::max);
            self.add(files[0].pack, Usage { bytes, is_metadata: false, end });
        }
        self.totals += tablet.totals();
    }

    pub(crate) fn add_layers(&mut self, layers: &[Layer]) {
        for layer in layers {
            let (bytes, end) = (layer.blob.length, layer.blob.offset + layer.blob.length);
            layer.packs().into_iter().for_each(|pack| self.add(pack, Usage { bytes, is_metadata: true, end }));
        }
    }

    /// The bytes of files in the packs of jobs other than `own`.
    pub(crate) fn reused_bytes(&self, own: PackPrefix) -> u64 {
        let reused = self.packs.iter().filter(|(pack, usage)| pack.prefix() != own && !usage.is_metadata);
        reused.map(|(_, usage)| usage.bytes).sum()
    }

    /// Adds the packs and totals of another manifest part.
    pub(crate) fn include(&mut self, part: &References) {
        part.packs.iter().for_each(|(pack, usage)| self.add(*pack, *usage));
        self.totals += part.totals;
    }

    pub(crate) fn jobs(&self) -> BTreeSet<PackPrefix> {
        self.packs.keys().map(PackId::prefix).collect()
    }

    /// Packs that are missing, truncated, damaged or about to be deleted.
    /// The result is free of races only if `known` was read before `stored`.
    pub(crate) fn unusable(&self, known: &Unusable, stored: &Packs) -> BTreeSet<PackId> {
        let is_rejected = |pack: &PackId| known.deletions.covers(pack) || known.damaged.contains(pack);
        self.packs.keys().copied().filter(is_rejected).chain(self.missing(stored)).collect()
    }

    /// Packs that are missing or truncated.
    pub(crate) fn missing(&self, stored: &Packs) -> BTreeSet<PackId> {
        let is_stored = |pack, usage: &Usage| stored.get(pack).is_some_and(|stat| usage.fits(stat.bytes));
        self.packs.iter().filter(|(pack, usage)| !is_stored(*pack, usage)).map(|(pack, _)| *pack).collect()
    }
}

impl Repository {
    pub(crate) async fn unusable_objects(&self) -> Result<Unusable> {
        let (deletions, damaged) = futures::try_join!(self.pending_deletions(), self.damaged_packs())?;
        Ok(Unusable { deletions, damaged })
    }

    /// Reads a part, and shows each record to `visit`, which collects what it needs in an `S`.
    pub(crate) async fn references_of<S: Default + Send + 'static>(
        &self,
        snapshot: &SnapshotId,
        part: &str,
        visit: impl Fn(&mut S, &Outline) + Send + 'static,
    ) -> Result<(References, S)> {
        let (reader, mut found) = (self.manifest(snapshot, part).await?, References::default());
        found.add_layers(reader.layers());
        let add = move |(found, collected): &mut (References, S), tablet: Outline| {
            found.add_tablet(&tablet);
            visit(collected, &tablet);
        };
        Ok(reader.fold_outlines((found, S::default()), add).await?.0)
    }

    /// Adds the packs of those `jobs` that `listing` does not cover yet.
    pub(crate) async fn extend_listing(&self, mut listing: Listing, jobs: &BTreeSet<PackPrefix>) -> Result<Listing> {
        listing.packs.extend(self.packs_of(&(jobs - &listing.jobs)).await?);
        listing.jobs.extend(jobs);
        Ok(listing)
    }
}

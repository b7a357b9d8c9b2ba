//! Which packs a set of manifest parts uses, and whether those packs are still usable.

use crate::format::info::Totals;
use crate::format::layered::Layer;
use crate::format::layout::{PackId, PackPrefix};
use crate::format::outline::Outline;
use crate::format::part_summary::{PartSummary, Usage};
use crate::protect::intent::Intent;
use crate::repository::Repository;
use crate::repository::objects::Packs;
use crate::repository::pack_listing::Listing;
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) packs: BTreeMap<PackId, Usage>,
    pub(crate) totals: Totals,
}

/// The objects that a new snapshot must not reference, even though they may exist.
#[derive(Debug)]
pub(crate) struct Unusable {
    pub(crate) deletions: Intent,
    damaged: BTreeSet<PackId>,
}

impl References {
    pub(crate) fn of(parts: &[Arc<PartSummary>]) -> References {
        let mut all = References::default();
        parts.iter().for_each(|part| all.add_part(part));
        all
    }

    pub(super) fn add(&mut self, pack: PackId, more: Usage) {
        self.packs.entry(pack).or_default().add(more);
    }

    pub(crate) fn add_tablet(&mut self, tablet: &Outline) {
        tablet.files.iter().for_each(|file| self.add(file.pack, Usage::of(&file.blob, false)));
        self.totals += tablet.totals();
    }

    pub(crate) fn add_part(&mut self, part: &PartSummary) {
        part.uses().for_each(|one| self.add(one.pack, one.usage()));
        self.totals += part.totals;
    }

    /// Like [`References::add_part`], without the part's layers.
    pub(super) fn add_files(&mut self, part: &PartSummary) {
        part.uses().filter(|one| !one.usage().is_metadata).for_each(|one| self.add(one.pack, one.usage()));
        self.totals += part.totals;
    }

    pub(crate) fn add_layers(&mut self, layers: &[Layer]) {
        for layer in layers {
            layer.packs().into_iter().for_each(|pack| self.add(pack, Usage::of(&layer.blob, true)));
        }
    }

    /// The bytes of files in the packs of jobs other than `own`.
    pub(crate) fn reused_bytes(&self, own: PackPrefix) -> u64 {
        let reused = self.packs.iter().filter(|(pack, usage)| pack.prefix() != own && !usage.is_metadata);
        reused.map(|(_, usage)| usage.bytes).sum()
    }

    /// Adds the packs and totals of another snapshot.
    pub(crate) fn include(&mut self, part: &References) {
        part.packs.iter().for_each(|(pack, usage)| self.add(*pack, *usage));
        self.totals += part.totals;
    }

    pub(crate) fn jobs(&self) -> BTreeSet<PackPrefix> {
        let mut jobs = Vec::from_iter(self.packs.keys().map(PackId::prefix));
        jobs.dedup();
        jobs.into_iter().collect()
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

    /// What the recent listings have of the jobs of `references`, without the jobs that they show to lack a pack.
    pub(crate) fn recent_listing_for(&self, references: &References) -> Listing {
        let mut listing = self.recent_listing(&references.jobs());
        if !listing.jobs.is_empty() {
            listing.forget_jobs_of(&references.missing(&listing.packs));
        }
        listing
    }
}

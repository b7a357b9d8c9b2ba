//! Decides which objects under one label and timestamp belong to a backup job. Pure.
//!
//! Two clusters can use the same label in the same second, so only an object's content identifies its job. Each object
//! records the job's random pack prefix, except older manifest parts, which reference only their job's packs. An object
//! is deleted only on such evidence. Cleanup after a cancelled job and DROP SNAPSHOT both call [`decide`].

use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotObject};
use std::collections::BTreeSet;

/// Clues in an object's content about the job that wrote it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    /// Pack prefixes of the job that wrote the object.
    pub(crate) jobs: BTreeSet<PackPrefix>,
    /// For an `__info_` object or a `__drop_` marker: the other jobs whose packs the snapshot uses.
    pub(crate) shared: BTreeSet<PackPrefix>,
    /// File names that an `__info_` object or a `__drop_` marker lists.
    pub(crate) names: BTreeSet<String>,
    /// Tablets that a `__meta_` object or a manifest part lists.
    pub(crate) tablets: BTreeSet<u64>,
    /// Packs that a manifest part references.
    pub(crate) packs: BTreeSet<PackId>,
}

/// A snapshot object with the ownership evidence read from it.
#[derive(Debug, Clone)]
pub(crate) struct Surveyed {
    pub(crate) object: SnapshotObject,
    /// Whether the object's checksum does not match. `evidence` then holds only what could be salvaged.
    pub(crate) damaged: bool,
    pub(crate) evidence: Evidence,
}

/// The job or snapshot whose objects are to be selected.
#[derive(Debug)]
pub(crate) enum Owner {
    /// A job of this cluster, described by its catalog record.
    Job(Evidence),
    /// The snapshot with this label and timestamp. `expired`: no job can still be writing it.
    Snapshot { expired: bool },
}

/// The objects that belong to an [`Owner`] and may be deleted.
#[derive(Debug, Default)]
pub(crate) struct Owned<'a> {
    /// Jobs whose pack folders belong to the owner.
    pub(crate) jobs: BTreeSet<PackPrefix>,
    pub(crate) objects: Vec<&'a Surveyed>,
}

impl Owned<'_> {
    pub(crate) fn infos(&self) -> Vec<&SnapshotObject> {
        self.objects.iter().map(|found| &found.object).filter(|object| object.kind == ObjectKind::Info).collect()
    }
}

impl Surveyed {
    /// Whether this is an `__info_` object or a `__drop_` marker, either of which identifies all objects of a job.
    pub(crate) fn is_root(&self) -> bool {
        matches!(self.object.kind, ObjectKind::Info | ObjectKind::Drop)
    }

    fn is_meta(&self) -> bool {
        self.object.kind == ObjectKind::Meta
    }

    fn matches(&self, claim: &Evidence) -> bool {
        claim.names.contains(&self.object.name()) || !self.evidence.jobs.is_disjoint(&claim.jobs)
    }
}

impl Evidence {
    fn include(&mut self, found: &Surveyed) {
        self.jobs.extend(&found.evidence.jobs);
        self.names.extend(found.evidence.names.iter().cloned().chain([found.object.name()]));
        self.tablets.extend(&found.evidence.tablets);
    }
}

/// The objects of `folder` that belong to `owner` and that no other job needs.
pub(crate) fn decide(folder: &[Surveyed], owner: Owner) -> Owned<'_> {
    let mut claim = match owner {
        Owner::Job(claim) => claim,
        Owner::Snapshot { expired } => claim_of_snapshot(folder, expired),
    };
    let mut others = Evidence::default();
    // Process `__info_` and `__drop_` objects first, because they reference the `__meta_` objects.
    for found in folder.iter().filter(|found| found.is_root()).chain(folder.iter().filter(|found| found.is_meta())) {
        if found.matches(&claim) { claim.include(found) } else { others.include(found) }
    }
    let is_owned = |found: &&Surveyed| {
        let Evidence { jobs, tablets, .. } = &found.evidence;
        if others.names.contains(&found.object.name()) {
            return false;
        }
        if found.is_meta() || !jobs.is_empty() {
            return found.matches(&claim);
        }
        // An older manifest part without files has no pack prefix, so attribute it to a job by its tablet ids.
        let lists = |job: &Evidence| !tablets.is_empty() && tablets.is_subset(&job.tablets);
        (found.matches(&claim) || lists(&claim)) && !lists(&others)
    };
    Owned { objects: folder.iter().filter(is_owned).collect(), jobs: claim.jobs }
}

/// Collects the evidence that identifies the job whose snapshot DROP SNAPSHOT targets.
fn claim_of_snapshot(folder: &[Surveyed], expired: bool) -> Evidence {
    let roots = || folder.iter().filter(|found| found.is_root());
    // If a snapshot here is damaged or half dropped, spare any intact `__info_`: it may be another cluster's backup.
    let is_broken = |found: &Surveyed| found.damaged || found.object.kind == ObjectKind::Drop;
    let any_broken = roots().any(is_broken);
    let takes_all = match roots().next() {
        None => expired,
        Some(_) => roots().all(|root| root.damaged && root.evidence.jobs.is_empty()) && has_one_writer(folder, expired),
    };
    // A damaged meta is of no use to any job, and on its own it would look like a snapshot that has lost its info.
    let takes_damaged_meta = any_broken && roots().all(is_broken);
    let is_meant = |found: &&Surveyed| {
        takes_all
            || found.is_root() && is_broken(found) == any_broken
            || takes_damaged_meta && found.is_meta() && found.damaged
    };
    let mut claim = Evidence::default();
    folder.iter().filter(is_meant).for_each(|found| claim.include(found));
    claim
}

/// Whether all objects in `folder` appear to come from one job. Without an intact `__meta_` object, the manifest parts
/// could belong to a job that is still running, so the snapshot must be `expired`.
fn has_one_writer(folder: &[Surveyed], expired: bool) -> bool {
    let jobs: BTreeSet<&PackPrefix> = folder.iter().flat_map(|found| &found.evidence.jobs).collect();
    let metas: Vec<&Surveyed> = folder.iter().filter(|found| found.is_meta()).collect();
    let lists_all = |Surveyed { evidence: meta, .. }: &Surveyed| {
        let belongs = |part: &Evidence| !part.jobs.is_disjoint(&meta.jobs) || part.tablets.is_subset(&meta.tablets);
        folder.iter().all(|found| belongs(&found.evidence))
    };
    jobs.len() <= 1
        && match metas[..] {
            [meta] if !meta.damaged => lists_all(meta),
            [] | [_] => expired,
            _ => false,
        }
}

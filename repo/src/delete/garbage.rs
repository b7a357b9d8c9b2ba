//! The set of objects that a drop or prune intends to delete. It only shrinks as references are found. Pure.

use crate::format::layout::{Layout, ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::protect::intent::Intent;
use crate::repository::objects::Packs;
use std::collections::{BTreeMap, BTreeSet};

/// A manifest part, `__meta_` object or `__drop_` marker that is proposed for deletion.
#[derive(Debug, Clone)]
pub(crate) struct GarbageObject {
    pub(crate) object: SnapshotObject,
    /// The jobs that may have written the object; empty if unknown.
    pub(crate) jobs: BTreeSet<PackPrefix>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Garbage {
    pub(crate) packs: Packs,
    /// Jobs whose pack folders are deleted whole, with any partial uploads in them.
    pub(crate) folders: BTreeSet<PackPrefix>,
    pub(crate) objects: BTreeMap<SnapshotId, Vec<GarbageObject>>,
    /// Whether the garbage includes objects of a job that never committed; see [`Intent::unfinished`].
    pub(crate) unfinished: bool,
    /// For a dropped snapshot, the jobs that its markers name and no remaining snapshot does. Without an entry, it may be any.
    pub(crate) ended_jobs: BTreeMap<SnapshotId, BTreeSet<PackPrefix>>,
}

impl Garbage {
    pub(crate) fn len(&self) -> usize {
        self.packs.len() + self.folders.len() + self.objects.values().map(Vec::len).sum::<usize>()
    }

    pub(crate) fn has_packs(&self) -> bool {
        !self.packs.is_empty() || !self.folders.is_empty()
    }

    pub(crate) fn has_packs_of(&self, job: &PackPrefix) -> bool {
        self.packs.range(job.pack_ids()).next().is_some()
    }

    pub(crate) fn has_object(&self, snapshot: &SnapshotId, object: &SnapshotObject) -> bool {
        self.objects.get(snapshot).is_some_and(|objects| objects.iter().any(|found| found.object == *object))
    }

    pub(crate) fn keep_pack(&mut self, pack: &PackId) {
        self.packs.remove(pack);
        self.folders.remove(&pack.prefix());
    }

    pub(crate) fn keep_packs_of(&mut self, job: &PackPrefix) {
        self.packs.extract_if(job.pack_ids(), |_, _| true).for_each(drop);
        self.folders.remove(job);
    }

    pub(crate) fn keep_all_packs(&mut self) {
        self.packs.clear();
        self.folders.clear();
    }

    pub(crate) fn keep_objects(&mut self, snapshot: &SnapshotId, keep: impl Fn(&GarbageObject) -> bool) {
        if let Some(objects) = self.objects.get_mut(snapshot) {
            objects.retain(|object| !keep(object));
        }
    }

    pub(crate) fn keep_markers(&mut self) {
        for objects in self.objects.values_mut() {
            objects.retain(|found| found.object.kind != ObjectKind::Drop);
        }
    }

    /// The deletion intent for this garbage. It omits `__drop_` markers, which no snapshot references.
    pub(crate) fn intent(&self, layout: &Layout) -> Intent {
        Intent {
            pack_prefixes: self.folders.clone(),
            packs: self.packs.keys().filter(|pack| !self.folders.contains(&pack.prefix())).copied().collect(),
            objects: self.paths(layout, |kind| kind != ObjectKind::Drop).into_iter().collect(),
            unfinished: self.unfinished,
        }
    }

    pub(crate) fn paths(&self, layout: &Layout, wanted: impl Fn(ObjectKind) -> bool) -> Vec<String> {
        let all = self.objects.iter().flat_map(|(id, objects)| objects.iter().map(move |found| (id, &found.object)));
        all.filter(|(_, object)| wanted(object.kind)).map(|(id, object)| layout.path_of(id, object)).collect()
    }
}

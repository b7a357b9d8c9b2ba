//! Excludes objects that S3 Object Lock still protects from the garbage.

use crate::delete::garbage::Garbage;
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject};
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeSet;

/// Garbage that S3 Object Lock still protects. Each entry includes a description of its lock.
#[derive(Debug, Default)]
pub(crate) struct Locked {
    /// The locked packs, with their sizes.
    pub(crate) packs: Vec<(PackId, u64, String)>,
    /// The jobs that wrote those packs.
    pub(crate) jobs: BTreeSet<PackPrefix>,
    pub(crate) objects: Vec<(SnapshotId, SnapshotObject, String)>,
}

impl Locked {
    pub(crate) fn len(&self) -> usize {
        self.packs.len() + self.objects.len()
    }

    pub(crate) fn has_objects_of(&self, id: &SnapshotId) -> bool {
        self.objects.iter().any(|(other, ..)| other == id)
    }
}

impl Repository {
    /// Moves the objects that are still locked from `garbage` to the result. It also keeps the `__drop_` markers
    /// that tell the next prune that the jobs which wrote those objects have ended.
    pub(crate) async fn keep_locked(&self, garbage: &mut Garbage, clock: &mut Option<u64>) -> Result<Locked> {
        let mut locked = Locked::default();
        if !self.checks_locks() || garbage.len() == 0 {
            return Ok(locked);
        }
        let now_ms = self.store_time(clock).await?;
        let lock_on = |path: String| async move { self.lock_on(&path, &mut Some(now_ms)).await }.boxed();
        for (pack, lock) in self.locked_among(&garbage.packs, now_ms).boxed().await? {
            locked.packs.push((pack, garbage.packs[&pack].bytes, lock));
            locked.jobs.insert(pack.prefix());
            garbage.keep_pack(&pack);
        }
        let mut objects = Vec::new();
        for (id, found) in &garbage.objects {
            let found = found.iter().filter(|found| found.object.kind != ObjectKind::Drop);
            objects.extend(found.map(|found| (id.clone(), found.object.clone())));
        }
        let paths: Vec<String> = objects.iter().map(|(id, object)| self.layout.path_of(id, object)).collect();
        for ((id, object), lock) in objects.into_iter().zip(concurrently(paths, lock_on).await?) {
            let Some(lock) = lock else { continue };
            garbage.keep_objects(&id, |found| found.object == object);
            locked.objects.push((id, object, lock));
        }
        for id in Vec::from_iter(garbage.objects.keys().cloned()) {
            let has_locked_packs = match garbage.ended_jobs.get(&id) {
                Some(jobs) => !jobs.is_disjoint(&locked.jobs),
                None => !locked.jobs.is_empty(),
            };
            if has_locked_packs || locked.has_objects_of(&id) {
                garbage.keep_objects(&id, |found| found.object.kind == ObjectKind::Drop);
            }
        }
        Ok(locked)
    }
}

//! Excludes objects that S3 Object Lock still protects from the garbage.

use crate::delete::garbage::Garbage;
use crate::format::layout::{ObjectKind, PackId, SnapshotId, SnapshotObject};
use crate::repository::Repository;
use crate::repository::objects::concurrently;
use coffer_stdx::Result;
use futures::FutureExt;

/// Garbage that S3 Object Lock still protects. Each entry includes a description of its lock.
#[derive(Debug, Default)]
pub(crate) struct Locked {
    /// The locked packs, with their sizes.
    pub(crate) packs: Vec<(PackId, u64, String)>,
    pub(crate) objects: Vec<(SnapshotId, SnapshotObject, String)>,
}

impl Locked {
    pub(crate) fn len(&self) -> usize {
        self.packs.len() + self.objects.len()
    }
}

impl Repository {
    /// Moves the objects that are still locked from `garbage` to the result. If any are locked, `__drop_` markers are
    /// kept too, so that the next prune knows that the job which wrote the objects has ended.
    pub(crate) async fn keep_locked(&self, garbage: &mut Garbage, clock: &mut Option<u64>) -> Result<Locked> {
        let mut locked = Locked::default();
        if !self.checks_locks() || garbage.len() == 0 {
            return Ok(locked);
        }
        let now = Some(self.store_time(clock).await?);
        let lock_on = |path: String| async move { self.lock_on(&path, &mut { now }).await }.boxed();
        let packs: Vec<(PackId, u64)> = garbage.packs.iter().map(|(pack, stat)| (*pack, stat.bytes)).collect();
        let locks = concurrently(packs.clone(), |(pack, _)| lock_on(self.layout.pack(&pack))).await?;
        for ((pack, bytes), lock) in packs.into_iter().zip(locks) {
            let Some(lock) = lock else { continue };
            garbage.keep_pack(&pack);
            locked.packs.push((pack, bytes, lock));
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
        if locked.len() > 0 {
            garbage.keep_markers();
        }
        Ok(locked)
    }
}

//! Deletion intents prevent races between a drop or prune and a committing backup.
//!
//! A drop or prune writes an intent, then reads all `__info_` objects, and deletes only what the intent lists and no
//! snapshot references. A backup writes its `__info_` object, then reads the intents, and then checks that its objects
//! exist. An intent never expires, because its writer may only be paused. A later drop or prune deletes the intent once
//! everything that it lists is gone.

use crate::FORMAT_VERSION;
use crate::delays::ABANDONED_MS;
use crate::format::checksum::Checksum;
use crate::format::info::parse_json;
use crate::format::layout::{PackId, PackPrefix};
use crate::format::side;
use crate::repository::Repository;
use coffer_stdx::Result;
use coffer_store::ObjectInfo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum entries in each list of one stored intent. A larger deletion is split into several intents.
const ENTRIES_PER_INTENT: usize = 20_000;

/// A deletion intent: objects that may be deleted at any moment.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Intent {
    /// Jobs whose pack folders may be deleted whole.
    pub(crate) pack_prefixes: BTreeSet<PackPrefix>,
    pub(crate) packs: BTreeSet<PackId>,
    /// Paths of manifest parts and `__meta_` objects.
    pub(crate) objects: BTreeSet<String>,
    /// Whether the intent covers an uncommitted job, which could resume and write the same paths again.
    pub(crate) unfinished: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredIntent {
    format: u32,
    /// A random value that gives identical intents from two drops or prunes different file names.
    nonce: PackPrefix,
    #[serde(flatten)]
    intent: Intent,
}

impl Intent {
    pub(crate) fn covers(&self, pack: &PackId) -> bool {
        self.pack_prefixes.contains(&pack.prefix()) || self.packs.contains(pack)
    }

    fn take_chunk(&mut self) -> Option<Intent> {
        fn take<T: Ord>(set: &mut BTreeSet<T>) -> BTreeSet<T> {
            std::iter::from_fn(|| set.pop_first()).take(ENTRIES_PER_INTENT).collect()
        }
        (self.pack_prefixes.len() + self.packs.len() + self.objects.len() > 0).then(|| Intent {
            pack_prefixes: take(&mut self.pack_prefixes),
            packs: take(&mut self.packs),
            objects: take(&mut self.objects),
            unfinished: self.unfinished,
        })
    }
}

impl Repository {
    /// Stores `intent`. Each path is added to `paths` before it is written, so that the caller can undo a partial failure.
    pub(crate) async fn announce(&self, mut intent: Intent, paths: &mut Vec<String>) -> Result<()> {
        while let Some(intent) = intent.take_chunk() {
            let stored = StoredIntent { format: FORMAT_VERSION, nonce: PackPrefix::random(), intent };
            let bytes = side::INTENT.encode(&stored, "the deletion intent")?;
            let path = self.layout.intent(&Checksum::of(&bytes));
            paths.push(path.clone());
            self.put_small(&path, bytes).await?;
        }
        Ok(())
    }

    /// The union of all intents.
    pub(crate) async fn pending_deletions(&self) -> Result<Intent> {
        let mut all = Intent::default();
        for object in self.intents().await? {
            let mut intent = self.read_intent(&object.path).await?;
            all.pack_prefixes.append(&mut intent.pack_prefixes);
            all.packs.append(&mut intent.packs);
            all.objects.append(&mut intent.objects);
        }
        Ok(all)
    }

    /// Removes intents whose objects are all gone. If a resumed backup or a copy could write them again, the intent
    /// must also be a week old at `store_ms`.
    pub(crate) async fn remove_spent_intents(&self, store_ms: Option<u64>) -> Result<()> {
        for object in self.intents().await? {
            let intent = self.read_intent(&object.path).await?;
            let is_old = store_ms.is_some_and(|now| now.saturating_sub(object.modified_ms) > ABANDONED_MS);
            if (is_old || !intent.unfinished)
                && self.targets_are_gone(&intent).await?
                && (is_old || !self.exists(&self.layout.copy_probe()).await?)
            {
                self.delete(object.path, false).await?;
            }
        }
        Ok(())
    }

    /// The objects that are named like an intent, or like a renamed one.
    async fn intents(&self) -> Result<Vec<ObjectInfo>> {
        let has_checksum = |path: &str| path.split(|c: char| !c.is_ascii_hexdigit()).any(|run| run.len() == 64);
        let mut objects = self.list_small(&self.layout.intents()).await?;
        objects.retain(|object| has_checksum(self.layout.below_root(&object.path)));
        Ok(objects)
    }

    async fn targets_are_gone(&self, intent: &Intent) -> Result<bool> {
        let jobs = intent.packs.iter().map(PackId::prefix).chain(intent.pack_prefixes.iter().copied()).collect();
        if self.packs_of(&jobs).await?.keys().any(|pack| intent.covers(pack)) {
            return Ok(false);
        }
        for path in &intent.objects {
            if self.exists(path).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads an intent; empty if it was removed meanwhile, or if it is damaged (it would otherwise block backups
    /// forever).
    async fn read_intent(&self, path: &str) -> Result<Intent> {
        let Some(bytes) = self.read_side(side::INTENT, path).await? else { return Ok(Intent::default()) };
        Ok(parse_json::<StoredIntent>(&bytes?, path, FORMAT_VERSION)?.intent)
    }
}

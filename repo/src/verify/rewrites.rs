//! Reads the packs that were written again after a snapshot began to use them.
//!
//! Coffer does that only to repair a pack. Whatever else has overwritten one may have left its footer intact.

use super::baseline::fingerprint;
use crate::format::layout::{PackId, SnapshotId};
use crate::repository::Repository;
use crate::repository::objects::Packs;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;

/// The most that one check reads. After a tool has moved a repository, all of its packs may look rewritten.
const MAX_BYTES: u64 = 1 << 30;
/// Fewer bytes are read faster than the baselines.
const MIN_BYTES_FOR_BASELINES: u64 = 64 << 20;

impl Repository {
    /// Those of the `rewritten` packs that lack a blob which these manifest parts of the snapshot expect in them.
    pub(crate) async fn damaged_by_rewrite(
        &self,
        id: &SnapshotId,
        parts: &[String],
        mut rewritten: Packs,
    ) -> Result<Vec<PackId>> {
        let accept =
            |pack: &PackId, stat, begun_ms| self.remember_check(pack, stat, begun_ms, |one| one.is_good_rewrite = true);
        rewritten.retain(|pack, stat| !self.checked(pack, *stat).is_good_rewrite);
        if rewritten.values().map(|stat| stat.bytes).sum::<u64>() > MIN_BYTES_FOR_BASELINES {
            let baseline = self.newest_baselines().await?;
            let verified = rewritten.extract_if(.., |pack, stat| baseline.has(fingerprint(pack, stat)));
            verified.for_each(|(pack, stat)| accept(&pack, stat, now_ms()));
        }
        let mut room = MAX_BYTES;
        rewritten.retain(|_, stat| room.checked_sub(stat.bytes).inspect(|left| room = *left).is_some());
        if rewritten.is_empty() {
            return Ok(Vec::new());
        }
        let parts = parts.iter().map(|name| (id.clone(), name.clone())).collect();
        let expected = self.expected_blobs(parts, &rewritten.keys().copied().collect()).await?;
        let mut damaged = Vec::new();
        for pack in expected {
            let begun_ms = now_ms();
            match self.diagnose(&pack).await? {
                None => accept(&pack.id, rewritten[&pack.id], begun_ms),
                // Damage to other blobs does not concern this snapshot.
                Some(damage) => damaged.extend((!damage.lost.is_empty()).then_some(pack.id)),
            }
        }
        Ok(damaged)
    }
}

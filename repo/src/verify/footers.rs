//! Checks the footers of those packs whose present version nobody has checked.

use super::baseline::fingerprint;
use crate::format::layout::PackId;
use crate::repository::Repository;
use crate::repository::objects::Stat;
use coffer_stdx::Result;
use coffer_stdx::simulation::is_planted;
use coffer_stdx::time::now_ms;
use std::collections::BTreeSet;

/// Fewer footers are read faster than the baselines, which have 16 bytes for every pack of the repository.
const MIN_FOR_BASELINES: usize = 1_000;
/// The results of so many reads are recorded at once, so that an interrupted check does not start again.
const BATCH: usize = 10_000;

impl Repository {
    /// Those of the packs that lack a footer behind their blobs. Each comes as it was just listed, with the end of its last
    /// blob. A pack is skipped if this process or a scheduled verification has checked it with that size and time.
    pub(crate) async fn lacking_footers(&self, mut packs: Vec<(PackId, Stat, u64)>) -> Result<Vec<PackId>> {
        let record =
            |pack: &PackId, stat, begun_ms| self.remember_check(pack, stat, begun_ms, |one| one.has_footer = true);
        packs.retain(|(pack, stat, _)| !self.checked(pack, *stat).has_footer);
        if packs.len() >= MIN_FOR_BASELINES || is_planted("consult-small-baselines") && !packs.is_empty() {
            let baseline = self.newest_baselines().await?;
            let verified = packs.extract_if(.., |(pack, stat, _)| baseline.has(fingerprint(pack, stat)));
            verified.for_each(|(pack, stat, _)| record(&pack, stat, now_ms()));
        }
        let mut lacking = BTreeSet::new();
        for batch in packs.chunks(BATCH) {
            let (begun_ms, sized) =
                (now_ms(), batch.iter().map(|(pack, stat, end)| (*pack, stat.bytes, *end)).collect());
            lacking.extend(self.without_footer(sized).await?);
            let intact = batch.iter().filter(|(pack, ..)| !lacking.contains(pack));
            intact.for_each(|(pack, stat, _)| record(pack, *stat, begun_ms));
        }
        Ok(lacking.into_iter().collect())
    }
}

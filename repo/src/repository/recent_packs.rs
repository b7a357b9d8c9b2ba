//! The latest long listings of packs, by job, so that the steps of a run need not repeat them. Pure.
//!
//! A step says how old a listing it accepts. Commits, verification and the checks of retention accept none.

use super::objects::{Packs, Stat};
use crate::format::layout::{PackId, PackPrefix};
use coffer_stdx::simulation::is_planted;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A listing is kept for this long after it began.
const KEPT_MS: u64 = 300_000;
/// Fewer packs are listed again, which takes at most five requests on S3.
const MIN_PACKS: usize = 5_000;
/// Maximum packs of all repositories, about 100 MB.
const MAX_PACKS: usize = 4_000_000;

#[derive(Clone)]
pub(super) struct Listed {
    begun_ms: u64,
    /// The sorted packs, without the prefix that their ids share.
    packs: Arc<[([u8; 8], Stat)]>,
}

#[derive(Default)]
pub(super) struct RecentPacks {
    /// By repository and job.
    jobs: BTreeMap<(u64, PackPrefix), Listed>,
}

impl Listed {
    pub(super) fn packs(&self, job: PackPrefix) -> impl Iterator<Item = (PackId, Stat)> {
        self.packs.iter().map(move |(suffix, stat)| (PackId::joined(job, *suffix), *stat))
    }
}

impl RecentPacks {
    /// The jobs whose listing began at or after `since_ms`.
    pub(super) fn jobs(&mut self, repository: u64, since_ms: u64, now_ms: u64) -> BTreeSet<PackPrefix> {
        self.forget_old(now_ms);
        let recent = self.jobs.iter().filter(|((of, _), listed)| *of == repository && listed.begun_ms >= since_ms);
        recent.map(|((_, job), _)| *job).collect()
    }

    /// Those of the `jobs` whose listing began at or after `since_ms`.
    pub(super) fn get(
        &mut self,
        repository: u64,
        jobs: &BTreeSet<PackPrefix>,
        since_ms: u64,
        now_ms: u64,
    ) -> Vec<(PackPrefix, Listed)> {
        self.forget_old(now_ms);
        let is_recent = |listed: &&Listed| listed.begun_ms >= since_ms;
        let find = |job: &PackPrefix| Some((*job, self.jobs.get(&(repository, *job)).filter(is_recent)?.clone()));
        jobs.iter().filter_map(find).collect()
    }

    /// Takes a listing of `jobs` that began at `begun_ms`. It replaces what earlier ones have found, even if it is not kept.
    pub(super) fn record(
        &mut self,
        repository: u64,
        (jobs, packs): (&BTreeSet<PackPrefix>, &Packs),
        begun_ms: u64,
        now_ms: u64,
    ) {
        self.forget_old(now_ms);
        let stays = |listed: &Listed| listed.begun_ms > begun_ms || is_planted("checks-take-old-listings");
        self.jobs.retain(|(of, job), listed| *of != repository || !jobs.contains(job) || stays(listed));
        // The simulation's small repositories need a lower threshold to share anything.
        let min_packs = if is_planted("share-small-listings") { 1 } else { MIN_PACKS };
        let kept: usize = self.jobs.values().map(|listed| listed.packs.len()).sum();
        if packs.len() < min_packs || kept + packs.len() > MAX_PACKS {
            return;
        }
        for job in jobs.iter().filter(|job| packs.range(job.pack_ids()).next().is_some()) {
            let own = packs.range(job.pack_ids()).map(|(pack, stat)| (pack.suffix(), *stat));
            self.jobs.entry((repository, *job)).or_insert_with(|| Listed { begun_ms, packs: own.collect() });
        }
    }

    /// A listing from the future is forgotten too, because the clock has gone back and its age is unknown.
    fn forget_old(&mut self, now_ms: u64) {
        self.jobs.retain(|_, listed| now_ms.checked_sub(listed.begun_ms).is_some_and(|age_ms| age_ms <= KEPT_MS));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packs(job: PackPrefix, count: usize) -> Packs {
        (0..count).map(|at| (PackId::random(job, at as u8), Stat { bytes: at as u64, modified_ms: 7 })).collect()
    }

    fn found(all: &mut RecentPacks, repository: u64, job: PackPrefix, since_ms: u64, now_ms: u64) -> Option<Packs> {
        all.get(repository, &[job].into(), since_ms, now_ms).first().map(|(_, listed)| listed.packs(job).collect())
    }

    #[test]
    fn a_listing_serves_its_repository_while_it_is_new_enough() {
        let job = PackPrefix::random();
        let listed = packs(job, MIN_PACKS);
        for (repository, since_ms, now_ms, is_shared) in [
            (1, 1_000, 1_000 + KEPT_MS, true),
            (2, 0, 2_000, false),
            (1, 1_001, 2_000, false),
            (1, 0, 1_001 + KEPT_MS, false),
            (1, 0, 999, false),
        ] {
            let mut all = RecentPacks::default();
            all.record(1, (&[job].into(), &listed), 1_000, 1_500);
            assert!(found(&mut all, repository, job, since_ms, now_ms) == is_shared.then(|| listed.clone()));
        }
    }

    #[test]
    fn the_listing_that_began_last_counts_however_short_it_is() {
        let (job, mut all) = (PackPrefix::random(), RecentPacks::default());
        let (jobs, earlier, later) = ([job].into(), packs(job, MIN_PACKS), packs(job, MIN_PACKS));
        all.record(1, (&jobs, &later), 2_000, 3_000);
        all.record(1, (&jobs, &earlier), 1_000, 4_000);
        assert!(found(&mut all, 1, job, 0, 4_000) == Some(later));
        all.record(1, (&jobs, &packs(job, 1)), 5_000, 5_000);
        assert_eq!(found(&mut all, 1, job, 0, 5_000), None);
        // A job without packs takes no memory.
        all.record(1, (&jobs, &packs(PackPrefix::random(), MIN_PACKS)), 5_000, 5_000);
        assert_eq!(found(&mut all, 1, job, 0, 5_000), None);
    }
}

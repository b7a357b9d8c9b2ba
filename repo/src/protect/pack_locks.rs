//! The Object Lock of packs, which many snapshots share.
//!
//! An hourly backup of 50 TB cannot extend 745,000 locks. A reused pack is therefore locked until the next of its *steps*,
//! which are a tenth of the period apart, and is left alone while snapshots end before that. With a period of 30 days, it is
//! locked again every three days, for up to 33 days. Each pack's id shifts its steps, so every run extends an equal share.
//!
//! Only a lock that this process has set or read counts, and only while the pack is [unchanged](crate::repository::checked_packs).
//! Nothing that is stored in the repository does, because whoever may write objects could forge it. An administrator can
//! lift a governance lock, so a sample of the known locks is read each time. If one is shorter, all are read.

use crate::format::layout::{PackId, PackPrefix};
use crate::repository::Repository;
use crate::repository::checked_packs::ObjectName;
use crate::repository::objects::{Packs, Stat, concurrently_small};
use coffer_stdx::Result;
use coffer_stdx::simulation::is_planted;
use coffer_stdx::time::now_ms;
use coffer_store::lock::{LockMode, LockState, Retention};
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};

/// The steps in one period.
const STEPS: u64 = 10;
/// The known locks that are read again.
const SAMPLE: usize = 16;

/// The first of the pack's steps that is not before `until_ms`, which is a whole second. Pure.
fn next_step(pack: &PackId, until_ms: u64, period_ms: u64) -> u64 {
    let step = (period_ms / STEPS / 1_000).max(1);
    let shift = (u128::from_be_bytes(*pack.as_bytes()) % u128::from(step)) as u64;
    ((until_ms.div_ceil(1_000) + shift).next_multiple_of(step) - shift) * 1_000
}

fn covers(lock: Retention, wanted: Retention) -> bool {
    lock.until_ms >= wanted.until_ms && (lock.mode == LockMode::Compliance || wanted.mode == LockMode::Governance)
}

impl Repository {
    /// Locks `packs` at least as `wanted`. Those of the job `own` get exactly that, so they end with a snapshot that nothing
    /// builds on. `stored` is a recent listing of some of them.
    pub(super) async fn lock_packs(
        &self,
        packs: Vec<PackId>,
        stored: &Packs,
        own: PackPrefix,
        wanted: Retention,
    ) -> Result<()> {
        let period_ms = self.object_lock.map_or(0, |lock| lock.period_ms);
        let suffices = |known| covers(known, wanted) || is_planted("known-locks-suffice");
        let (_, others) = self.split_by_known_locks(packs, stored, suffices).await?;
        let lock = |pack: PackId| {
            async move {
                let (begun_ms, is_new) = (now_ms(), pack.prefix() == own);
                let until_ms = if is_new { wanted.until_ms } else { next_step(&pack, wanted.until_ms, period_ms) };
                let lock = Retention { until_ms, ..wanted };
                self.lock_strictly(self.layout.pack(&pack), lock).await?;
                stored
                    .get(&pack)
                    .inspect(|stat| self.remember_check(&pack, **stat, begun_ms, |one| one.set_lock(Some(lock))));
                Ok(())
            }
            .boxed()
        };
        concurrently_small(others, lock).await.map(drop)
    }

    /// Which of `packs` a backup in compliance mode must not reuse, because they are locked only in governance mode.
    pub(crate) async fn weakly_locked(&self, mut packs: Vec<PackId>, stored: &Packs) -> Result<BTreeSet<PackId>> {
        if !self.wants_compliance() {
            return Ok(BTreeSet::new());
        }
        packs.retain(|pack| self.known_lock(pack, stored).is_none_or(|lock| lock.mode != LockMode::Compliance));
        let is_weak = |state: &LockState| state.retention.is_some_and(|lock| lock.mode == LockMode::Governance);
        let states = self.read_locks(packs, stored).await?;
        Ok(states.into_iter().filter(|(_, state)| is_weak(state)).map(|(pack, _)| pack).collect())
    }

    /// Those of the `stored` objects that cannot be deleted at `now_ms`, each with a description of its lock.
    pub(crate) async fn locked_among<K: ObjectName>(
        &self,
        stored: &BTreeMap<K, Stat>,
        now_ms: u64,
    ) -> Result<Vec<(K, String)>> {
        let (known, others) =
            self.split_by_known_locks(stored.keys().cloned().collect(), stored, |lock| lock.until_ms > now_ms).await?;
        let known =
            known.into_iter().map(|(pack, lock)| (pack, LockState { retention: Some(lock), legal_hold: false }));
        let mut locked = Vec::new();
        for (pack, state) in Vec::from_iter(known.chain(self.read_locks(others, stored).await?)) {
            locked.extend(self.describe_lock(state, &mut Some(now_ms)).await?.map(|lock| (pack, lock)));
        }
        Ok(locked)
    }

    fn known_lock<K: ObjectName>(&self, pack: &K, stored: &BTreeMap<K, Stat>) -> Option<Retention> {
        self.checked(pack, *stored.get(pack)?).lock()
    }

    /// The packs with a known lock that `suffices`, and the others.
    async fn split_by_known_locks<K: ObjectName>(
        &self,
        packs: Vec<K>,
        stored: &BTreeMap<K, Stat>,
        suffices: impl Fn(Retention) -> bool,
    ) -> Result<(Vec<(K, Retention)>, Vec<K>)> {
        let (mut known, mut others) = (Vec::new(), Vec::new());
        for pack in packs {
            match self.known_lock(&pack, stored).filter(|lock| suffices(*lock)) {
                Some(lock) => known.push((pack, lock)),
                None => others.push(pack),
            }
        }
        // The simulation's small repositories need a smaller sample to skip anything.
        let count = if is_planted("sample-one-lock") { 1 } else { SAMPLE };
        if known.len() > count {
            let stride = known.len() / count;
            let first = (uuid::Uuid::new_v4().as_u64_pair().1 % stride as u64) as usize;
            let sample = Vec::from_iter(known.iter().skip(first).step_by(stride).take(count).cloned());
            let states = self.read_locks(sample.iter().map(|(pack, _)| pack.clone()).collect(), stored).await?;
            let mut pairs = sample.iter().zip(states);
            if pairs.all(|((_, known), (_, state))| state.retention.is_some_and(|lock| covers(lock, *known))) {
                return Ok((known, others));
            }
            // If this attempt fails, the next one must not rely on them either.
            for (pack, stat) in known.iter().filter_map(|(pack, _)| stored.get_key_value(pack)) {
                self.remember_check(pack, *stat, now_ms(), |one| one.set_lock(None));
            }
        }
        others.extend(known.into_iter().map(|(pack, _)| pack));
        Ok((Vec::new(), others))
    }

    async fn read_locks<K: ObjectName>(
        &self,
        packs: Vec<K>,
        stored: &BTreeMap<K, Stat>,
    ) -> Result<Vec<(K, LockState)>> {
        let read = |pack: K| {
            async move {
                let (begun_ms, state) = (now_ms(), self.lock_state(&pack.path(&self.layout)).await?);
                stored
                    .get(&pack)
                    .inspect(|stat| self.remember_check(&pack, **stat, begun_ms, |one| one.set_lock(state.retention)));
                Ok((pack, state))
            }
            .boxed()
        };
        concurrently_small(packs, read).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::checksum::Checksum;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn hourly_runs_extend_equal_shares_by_at_most_a_tenth_of_the_period() {
        let pack = |number: u32| PackId::from_slice(&Checksum::of(&number.to_le_bytes()).as_bytes()[..16]).unwrap();
        let (packs, period_ms) = (Vec::from_iter((0..7_200).map(pack)), 720 * HOUR_MS);
        let mut locks = vec![0; packs.len()];
        for run in 0..200 {
            let (wanted_ms, mut extended) = (1_800_000_000_000 + run * HOUR_MS, 0);
            for (pack, lock_ms) in packs.iter().zip(&mut locks).filter(|(_, lock_ms)| **lock_ms < wanted_ms) {
                (*lock_ms, extended) = (next_step(pack, wanted_ms, period_ms), extended + 1);
                assert!((wanted_ms..wanted_ms + 72 * HOUR_MS).contains(lock_ms) && lock_ms.is_multiple_of(1_000));
            }
            assert!(run == 0 || (60..140).contains(&extended), "run {run} extended {extended}, not about 100");
        }
        assert_eq!(next_step(&packs[0], 5_000, 19_999), 5_000, "a short period has no steps");
    }
}

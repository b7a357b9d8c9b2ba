//! What this process has checked of each pack, so that an hourly run asks the storage only about new and changed ones. Pure.
//!
//! An entry is found by the pack's id, size and modification time, as the caller has just listed them. A pack that was
//! truncated, overwritten or repaired therefore has none. An entry cannot show that the bytes of an unchanged pack have
//! decayed; a verification finds that. The locks of infos and records are kept in the same way, by their paths.

use super::objects::Stat;
use super::shelf::shows_later_writes;
use crate::delays::DAY_MS;
use crate::format::fingerprint::Fingerprint;
use crate::format::layout::{Layout, PackId};
use bytes::Bytes;
use coffer_stdx::simulation::is_planted;
use coffer_store::lock::{LockMode, Retention};
use std::collections::BTreeMap;

/// Maximum entries for all repositories, about 240 MB. Further packs are checked each time.
const MAX_PACKS: usize = 4_000_000;
/// An entry is forgotten after so many days without use, which is longer than the interval of a weekly schedule.
const UNUSED_DAYS: u16 = 8;

/// A pack's id, or the path of another object.
pub(crate) trait ObjectName: Clone + Ord + Send + Sync {
    fn key(&self) -> Bytes;
    fn path(&self, layout: &Layout) -> String;
}

impl ObjectName for PackId {
    fn key(&self) -> Bytes {
        self.encode()
    }

    fn path(&self, layout: &Layout) -> String {
        layout.pack(self)
    }
}

impl ObjectName for String {
    fn key(&self) -> Bytes {
        self.clone().into()
    }

    fn path(&self, _: &Layout) -> String {
        self.clone()
    }
}

/// The results for one pack.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Checked {
    pub(crate) has_footer: bool,
    /// Whether it was written again after its first use, and has passed the check for such packs.
    pub(crate) is_good_rewrite: bool,
    /// The hash of how the pack was listed in another repository, when a copy found the same footer there.
    original: u64,
    /// In seconds; 0 if no lock is known.
    locked_until: u32,
    is_compliance: bool,
    used_day: u16,
}

#[derive(Default)]
pub(super) struct CheckedPacks {
    by_fingerprint: BTreeMap<Fingerprint, Checked>,
    swept_day: u16,
}

fn hash_of(stat: Stat) -> u64 {
    u128::from_le_bytes(Fingerprint::of(&[], stat.bytes, stat.modified_ms).0) as u64
}

fn key(repository: u64, pack: &impl ObjectName, stat: Stat) -> Fingerprint {
    let modified_ms = if is_planted("checks-ignore-overwrites") { 0 } else { stat.modified_ms };
    Fingerprint::of(&[&repository.to_le_bytes()[..], &pack.key()].concat(), stat.bytes, modified_ms)
}

fn day(now_ms: u64) -> u16 {
    (now_ms / DAY_MS) as u16
}

impl Checked {
    pub(crate) fn equals(&self, original: Stat) -> bool {
        self.original == hash_of(original)
    }

    /// `begun_ms` is when the comparison began.
    pub(crate) fn set_original(&mut self, original: Stat, begun_ms: u64) {
        self.original = if shows_later_writes(original, begun_ms) { hash_of(original) } else { 0 };
    }

    /// The pack had at least this lock.
    pub(crate) fn lock(&self) -> Option<Retention> {
        let mode = if self.is_compliance { LockMode::Compliance } else { LockMode::Governance };
        (self.locked_until > 0).then(|| Retention { mode, until_ms: u64::from(self.locked_until) * 1_000 })
    }

    pub(crate) fn set_lock(&mut self, lock: Option<Retention>) {
        self.locked_until = lock.map_or(0, |lock| u32::try_from(lock.until_ms / 1_000).unwrap_or(u32::MAX));
        self.is_compliance = lock.is_some_and(|lock| lock.mode == LockMode::Compliance);
    }
}

impl CheckedPacks {
    pub(super) fn get(&mut self, repository: u64, pack: &impl ObjectName, stat: Stat, now_ms: u64) -> Checked {
        let Some(found) = self.by_fingerprint.get_mut(&key(repository, pack, stat)) else { return Checked::default() };
        found.used_day = day(now_ms);
        *found
    }

    /// Records the result of a check that began at `begun_ms`.
    pub(super) fn update(
        &mut self,
        repository: u64,
        (pack, stat): (&impl ObjectName, Stat),
        begun_ms: u64,
        change: impl FnOnce(&mut Checked),
    ) {
        let (key, today) = (key(repository, pack, stat), day(begun_ms));
        if today.abs_diff(self.swept_day) > 1 {
            self.by_fingerprint.retain(|_, checked| checked.used_day.abs_diff(today) <= UNUSED_DAYS);
            self.swept_day = today;
        }
        let has_room = self.by_fingerprint.len() < MAX_PACKS && shows_later_writes(stat, begun_ms);
        if has_room || self.by_fingerprint.contains_key(&key) {
            let checked = self.by_fingerprint.entry(key).or_default();
            checked.used_day = today;
            change(checked);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::layout::PackPrefix;

    const STAT: Stat = Stat { bytes: 500, modified_ms: 7_000 };

    #[test]
    fn a_result_holds_for_one_version_of_a_pack_in_one_repository_while_it_is_used() {
        let ([used, unused, new], mut all) =
            ([0, 1, 2].map(|lane| PackId::random(PackPrefix::random(), lane)), CheckedPacks::default());
        all.update(1, (&used, STAT), 9_000, |checked| checked.has_footer = true);
        all.update(1, (&unused, STAT), 9_000, |checked| checked.has_footer = true);
        all.update(1, (&new, STAT), 8_999, |checked| checked.has_footer = true);
        assert!(!all.get(1, &new, STAT, 9_000).has_footer, "a write in the same second would not show");
        for (repository, stat) in
            [(2, STAT), (1, Stat { bytes: 499, ..STAT }), (1, Stat { modified_ms: 8_000, ..STAT })]
        {
            assert!(!all.get(repository, &used, stat, 9_000).has_footer);
        }
        assert!(all.get(1, &used, STAT, 7 * DAY_MS).has_footer);
        all.update(1, (&new, STAT), 14 * DAY_MS, |_| ());
        assert_eq!([used, unused].map(|pack| all.get(1, &pack, STAT, 14 * DAY_MS).has_footer), [true, false]);
    }
}

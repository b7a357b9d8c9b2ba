//! A bounded map from the paths of content-addressed objects to what was read from them. Pure.

use super::objects::Stat;
use crate::format::checksum::Checksum;
use crate::format::fingerprint::Fingerprint;
use std::collections::HashMap;
use std::sync::Arc;

/// How long a read counts as recent.
pub(super) const RECENT_MS: u64 = 15 * 60_000;
/// A read counts as known for one to seven days. The time depends on the object, which spreads the rereading.
const KNOWN_MS: [u64; 2] = [86_400_000, 7 * 86_400_000];
/// How long an unused entry keeps its place. A full shelf must not evict what the next daily run needs.
const UNUSED_MS: u64 = 26 * 3_600_000;
/// Minimum interval between two searches for unused entries.
const SWEEP_INTERVAL_MS: u64 = 60_000;

/// What may answer in place of a read. Each accepts what those before it do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// Nothing: the object is read.
    Storage,
    /// A read of the last 15 minutes. For reports that call an object intact.
    Recent,
    /// A read of the last few days. The name fixes the content, but the object may have decayed since.
    Known,
    /// Any read, or the repository's index. Never for deciding what to delete.
    Index,
}

/// A repository, and the hash of a path in it.
pub(super) type Key = (u64, Checksum);

pub(super) struct Shelf<V> {
    slots: HashMap<Key, Slot<V>>,
    bytes: usize,
    max_bytes: usize,
    swept_ms: u64,
}

pub(super) struct Slot<V> {
    pub(super) value: V,
    /// Approximate memory.
    pub(super) bytes: usize,
    pub(super) stat: Stat,
    /// `None` for an entry from the index, which has no modification time, because a copy tool changes those.
    pub(super) read_ms: Option<u64>,
    pub(super) used_ms: u64,
}

impl<V: Clone> Shelf<V> {
    pub(super) fn new(max_bytes: usize) -> Shelf<V> {
        Shelf { slots: HashMap::new(), bytes: 0, max_bytes, swept_ms: 0 }
    }

    /// The entry for an object that the storage has just listed with `stat`.
    pub(super) fn get(&mut self, key: Key, stat: Stat, source: Source, now_ms: u64) -> Option<V> {
        let slot = self.slots.get_mut(&key).filter(|slot| slot.stat.bytes == stat.bytes)?;
        let needed = match slot.read_ms {
            None => Source::Index,
            Some(_) if slot.stat.modified_ms != stat.modified_ms => return None,
            Some(read_ms) if now_ms.checked_sub(read_ms).is_some_and(|age| age < RECENT_MS) => Source::Recent,
            Some(read_ms) if now_ms.abs_diff(read_ms) < known_ms(key) => Source::Known,
            Some(_) => Source::Index,
        };
        slot.used_ms = now_ms;
        (source >= needed).then(|| slot.value.clone())
    }

    /// Keeps `slot` if it fits. An entry from the index replaces none.
    pub(super) fn put(&mut self, key: Key, slot: Slot<V>) {
        match slot.read_ms {
            None if self.slots.contains_key(&key) => return,
            Some(read_ms) if !shows_later_writes(slot.stat, read_ms) => return self.remove(key),
            _ => self.remove(key),
        }
        if slot.used_ms.abs_diff(self.swept_ms) >= SWEEP_INTERVAL_MS {
            self.slots.retain(|_, other| other.used_ms.abs_diff(slot.used_ms) < UNUSED_MS);
            (self.bytes, self.swept_ms) = (self.slots.values().map(|other| other.bytes).sum(), slot.used_ms);
        }
        if self.bytes + slot.bytes <= self.max_bytes {
            self.bytes += slot.bytes;
            self.slots.insert(key, slot);
        }
    }

    pub(super) fn remove(&mut self, key: Key) {
        self.bytes -= self.slots.remove(&key).map_or(0, |slot| slot.bytes);
    }
}

/// One copy of each distinct value, for as long as something uses it.
pub(super) struct Shared<T> {
    /// By their hashes, with their approximate memory.
    values: HashMap<Fingerprint, (Arc<T>, usize)>,
    bytes: usize,
    max_bytes: usize,
    swept_ms: u64,
}

impl<T> Shared<T> {
    pub(super) fn new(max_bytes: usize) -> Shared<T> {
        Shared { values: HashMap::new(), bytes: 0, max_bytes, swept_ms: 0 }
    }

    /// The copy to use; `None` if the value is new and does not fit.
    pub(super) fn share(&mut self, id: Fingerprint, value: &Arc<T>, bytes: usize, now_ms: u64) -> Option<Arc<T>> {
        if now_ms.abs_diff(self.swept_ms) >= SWEEP_INTERVAL_MS {
            self.values.retain(|_, (other, _)| Arc::strong_count(other) > 1);
            (self.bytes, self.swept_ms) = (self.values.values().map(|(_, bytes)| bytes).sum(), now_ms);
        }
        if self.bytes + bytes <= self.max_bytes && !self.values.contains_key(&id) {
            self.values.insert(id, (Arc::clone(value), bytes));
            self.bytes += bytes;
        }
        self.values.get(&id).map(|(value, _)| Arc::clone(value))
    }
}

fn known_ms((_, path): Key) -> u64 {
    let [least, most] = KNOWN_MS;
    least + (most - least) * u64::from(path.as_bytes()[0]) / u64::from(u8::MAX)
}

/// Whether a write after `now_ms` would change the modification time, which some storages round to seconds or omit.
pub(super) fn shows_later_writes(stat: Stat, now_ms: u64) -> bool {
    let resolution_ms = if stat.modified_ms.is_multiple_of(1_000) { 2_000 } else { 20 };
    stat.modified_ms > 0 && now_ms.saturating_sub(stat.modified_ms) >= resolution_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: Stat = Stat { bytes: 5, modified_ms: 1_000 };
    const NOW: u64 = 100_000;

    fn key(number: u8) -> Key {
        (1, Checksum::of(&[number]))
    }

    fn slot(read_ms: Option<u64>, used_ms: u64) -> Slot<()> {
        Slot { value: (), bytes: 10, stat: STAT, read_ms, used_ms }
    }

    #[test]
    fn an_entry_answers_only_those_who_accept_its_age_and_origin() {
        let mut shelf = Shelf::new(100);
        shelf.put(key(0), slot(Some(NOW), NOW));
        shelf.put(key(0), slot(None, NOW));
        shelf.put(key(1), slot(None, NOW));
        shelf.put(key(2), slot(Some(STAT.modified_ms + 1_999), NOW));
        let mut answers = |number, stat, now_ms| {
            [Source::Storage, Source::Recent, Source::Known, Source::Index]
                .map(|source| shelf.get(key(number), stat, source, now_ms).is_some())
        };
        assert_eq!(answers(0, STAT, NOW), [false, true, true, true]);
        assert_eq!(answers(0, STAT, NOW + RECENT_MS), [false, false, true, true]);
        assert_eq!(answers(0, STAT, NOW - 1), [false, false, true, true]);
        assert_eq!(answers(0, STAT, NOW + KNOWN_MS[1]), [false, false, false, true]);
        assert_eq!(answers(0, Stat { modified_ms: 2_000, ..STAT }, NOW), [false; 4]);
        assert_eq!(answers(1, Stat { modified_ms: 2_000, ..STAT }, NOW), [false, false, false, true]);
        assert_eq!(answers(1, Stat { bytes: 6, ..STAT }, NOW), [false; 4]);
        assert_eq!(answers(2, STAT, NOW), [false; 4]);
    }

    #[test]
    fn a_full_shelf_gives_up_only_unused_entries() {
        let (mut shelf, later) = (Shelf::new(20), NOW + UNUSED_MS);
        (0..3).for_each(|number| shelf.put(key(number), slot(Some(NOW), NOW)));
        shelf.put(key(2), slot(Some(NOW), NOW + 4 * RECENT_MS));
        assert!(shelf.get(key(2), STAT, Source::Known, NOW).is_none());
        assert!(shelf.get(key(1), STAT, Source::Index, later).is_some());
        shelf.put(key(2), slot(Some(later), later));
        let kept = [0, 1, 2].map(|number| shelf.get(key(number), STAT, Source::Index, later).is_some());
        assert_eq!((kept, shelf.bytes), ([false, true, true], 20));
    }

    #[test]
    fn equal_values_take_room_once_and_only_while_they_are_used() {
        let mut shared = Shared::new(3);
        let mut share = |value: u8, now_ms| shared.share(Fingerprint([value; 16]), &Arc::new(value), 2, now_ms);
        let both = [0, 1].map(|_| share(1, NOW).unwrap());
        assert!(Arc::ptr_eq(&both[0], &both[1]) && share(2, NOW + RECENT_MS).is_none());
        drop(both);
        assert!(share(2, NOW + 2 * RECENT_MS).is_some());
    }
}

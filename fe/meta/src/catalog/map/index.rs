//! An optional index for a [`Map`] with a few active values and many ended ones, which are looked up by a hash.
//!
//! Lookups return candidates that the caller filters. Without an index every value is a candidate, so the index changes
//! only their speed. It is part of the map, because any code may change the public fields of the state.

use super::Map;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Both sets may have keys that have been removed.
#[derive(Clone)]
pub(super) struct Index<K> {
    /// The keys of values that were active at the last [`Map::reindex`], or have changed since.
    active: BTreeSet<K>,
    /// All other keys, by the hash of their values. `None` occurs only as the start of a range.
    ended: BTreeSet<(u64, Option<K>)>,
}

impl<K: Ord + Clone, V> Map<K, V> {
    pub(super) fn mark_changed(&mut self, key: &K) {
        if let Some(index) = &mut self.index {
            Arc::make_mut(index).active.insert(key.clone());
        }
    }

    /// Updates the index. `hash` returns `None` for an active value, and must be the same function in every call.
    pub(crate) fn reindex(&mut self, hash: impl Fn(&V) -> Option<u64>) {
        let entries = &self.entries;
        self.index.take_if(|index| index.ended.len() > 2 * entries.len());
        let index = self.index.get_or_insert_with(|| {
            Arc::new(Index { active: entries.keys().cloned().collect(), ended: BTreeSet::new() })
        });
        let is_active = |key: &K| entries.get(key).is_some_and(|value| hash(value).is_none());
        for key in Vec::from_iter(index.active.iter().filter(|key| !is_active(key)).cloned()) {
            let index = Arc::make_mut(index);
            index.active.remove(&key);
            index.ended.extend(entries.get(&key).and_then(|value| hash(value)).map(|hash| (hash, Some(key))));
        }
    }

    /// At least the active values, in the order of their keys.
    pub(crate) fn maybe_active(&self) -> impl Iterator<Item = &V> {
        let indexed = self.index.iter().flat_map(|index| &index.active).filter_map(|key| self.get(key));
        indexed.chain(self.index.is_none().then(|| self.values()).into_iter().flatten())
    }

    /// At least the active values and those with this hash. They have no order, and may repeat.
    pub(crate) fn candidates(&self, hash: u64) -> impl Iterator<Item = &V> {
        let ended = self.index.iter().flat_map(move |index| index.ended.range((hash, None)..));
        let found = ended.take_while(move |(found, _)| *found == hash).filter_map(|(_, key)| self.get(key.as_ref()?));
        found.chain(self.maybe_active())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Values are a key and a hash, which is 0 while they are active.
    fn hash(value: &(u64, u64)) -> Option<u64> {
        Some(value.1).filter(|hash| *hash > 0)
    }

    #[test]
    fn lookups_skip_ended_values_and_removed_ones_are_forgotten() {
        let mut map = Map::new();
        for key in 1..=1_000 {
            map.insert(key, (key, 0));
            map.get_mut(&(key - 1)).into_iter().for_each(|value| value.1 = value.0);
            map.retain(|old, _| old + 100 > key);
            map.reindex(hash);
        }
        assert_eq!(Vec::from_iter(map.candidates(950).copied()), [(950, 950), (1_000, 0)]);
        assert!(map.index.unwrap().ended.len() <= 201);
    }

    proptest! {
        #[test]
        fn lookups_find_what_a_scan_finds(steps in prop::collection::vec((0..9, 0..8_u64, 0..4_u64), 0..80)) {
            let mut map = Map::new();
            for (step, key, new) in steps {
                let before = map.clone();
                match step {
                    0 | 1 => map.set(key, Some((key, new))),
                    2 => map.set(key, None),
                    3 => map.get_mut(&key).into_iter().for_each(|value| value.1 = new),
                    4 => *map.get_or_default(key) = (key, new),
                    5 => map.values_mut().take(2).for_each(|value| value.1 = new),
                    _ => map.reindex(hash),
                }
                for map in [&before, &map] {
                    prop_assert!(map.maybe_active().filter(|one| one.1 == 0).eq(map.values().filter(|one| one.1 == 0)));
                    prop_assert!(map.values().all(|value| map.candidates(value.1).any(|found| found == value)));
                }
            }
        }
    }
}

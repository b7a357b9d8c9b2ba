//! An ordered copy-on-write map.
//!
//! Cloning the whole replicated state costs a few reference counts, regardless of the number of tablets. Raft snapshots
//! and queries use this to pin a state. The first change after a clone copies only the path to the changed value (the
//! map of pointers, then the value), never the whole tree.

mod index;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::{Index, RangeBounds};
use std::sync::Arc;

/// A `BTreeMap` with cheap copies.
pub struct Map<K, V> {
    entries: Arc<BTreeMap<K, Arc<V>>>,
    /// Absent until [`Map::reindex`]. It is neither stored nor compared.
    index: Option<Arc<index::Index<K>>>,
}

impl<K: Ord + Clone, V: Clone> Map<K, V> {
    pub fn new() -> Map<K, V> {
        Map::default()
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        // Avoid the copy when the key is absent.
        if !self.entries.contains_key(key) {
            return None;
        }
        self.mark_changed(key);
        Arc::make_mut(&mut self.entries).get_mut(key).map(Arc::make_mut)
    }

    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.mark_changed(&key);
        Arc::make_mut(&mut self.entries).insert(key, Arc::new(value)).map(Arc::unwrap_or_clone)
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        if !self.entries.contains_key(key) {
            return None;
        }
        Arc::make_mut(&mut self.entries).remove(key).map(Arc::unwrap_or_clone)
    }

    /// Inserts a value, or removes the key for `None`.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        };
    }

    pub(crate) fn get_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        self.mark_changed(&key);
        Arc::make_mut(Arc::make_mut(&mut self.entries).entry(key).or_default())
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        if self.entries.iter().all(|(key, value)| keep(key, value)) {
            return;
        }
        Arc::make_mut(&mut self.entries).retain(|key, value| keep(key, value));
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.index = None;
        Arc::make_mut(&mut self.entries).values_mut().map(Arc::make_mut)
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        Arc::unwrap_or_clone(self.entries).into_values().map(Arc::unwrap_or_clone)
    }

    /// A map with only these keys, which shares their values.
    pub(crate) fn subset<'a>(&'a self, keys: impl Iterator<Item = &'a K>) -> Map<K, V> {
        let entries = keys.filter_map(|key| Some((key.clone(), Arc::clone(self.entries.get(key)?))));
        Map { entries: Arc::new(entries.collect()), index: None }
    }

    pub fn clear(&mut self) {
        *self = Map::default();
    }
}

impl<K: Ord, V> Map<K, V> {
    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|value| &**value)
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.entries.contains_key(key)
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn keys(&self) -> btree_map::Keys<'_, K, Arc<V>> {
        self.entries.keys()
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.entries.values().map(|value| &**value)
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        self.entries.iter().map(pair)
    }

    /// The keys whose values differ in `other`, with both values. Shared values are not compared.
    pub(crate) fn differences<'a>(&'a self, other: &'a Map<K, V>) -> Vec<(&'a K, Option<&'a V>, Option<&'a V>)>
    where
        V: PartialEq,
    {
        let (mut found, mut theirs) = (Vec::new(), other.iter().peekable());
        for (key, value) in self {
            while let Some((added, value)) = theirs.next_if(|(next, _)| *next < key) {
                found.push((added, None, Some(value)));
            }
            let their = theirs.next_if(|(next, _)| *next == key).map(|(_, value)| value);
            if !their.is_some_and(|their| std::ptr::eq(their, value) || their == value) {
                found.push((key, Some(value), their));
            }
        }
        found.extend(theirs.map(|(added, value)| (added, None, Some(value))));
        found
    }

    pub fn range(&self, keys: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.entries.range(keys).map(pair)
    }
}

pub type Iter<'a, K, V> = std::iter::Map<btree_map::Iter<'a, K, Arc<V>>, fn((&'a K, &'a Arc<V>)) -> (&'a K, &'a V)>;

fn pair<'a, K, V>((key, value): (&'a K, &'a Arc<V>)) -> (&'a K, &'a V) {
    (key, value)
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Map<K, V> {
        Map { entries: Arc::default(), index: None }
    }
}

impl<K, V> Clone for Map<K, V> {
    fn clone(&self) -> Map<K, V> {
        Map { entries: Arc::clone(&self.entries), index: self.index.clone() }
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entries.fmt(f)
    }
}

/// Unmodified clones are compared by pointer.
impl<K: PartialEq, V: PartialEq> PartialEq for Map<K, V> {
    fn eq(&self, other: &Map<K, V>) -> bool {
        if Arc::ptr_eq(&self.entries, &other.entries) {
            return true;
        }
        let mut pairs = self.entries.iter().zip(other.entries.iter());
        self.entries.len() == other.entries.len()
            && pairs.all(|(a, b)| a.0 == b.0 && (Arc::ptr_eq(a.1, b.1) || a.1 == b.1))
    }
}

impl<K: Eq, V: Eq> Eq for Map<K, V> {}

impl<K: Ord, V> Index<&K> for Map<K, V> {
    type Output = V;

    fn index(&self, key: &K) -> &V {
        &self.entries[key]
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for Map<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Map<K, V> {
        Map { entries: Arc::new(pairs.into_iter().map(|(key, value)| (key, Arc::new(value))).collect()), index: None }
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for Map<K, V> {
    fn from(pairs: [(K, V); N]) -> Map<K, V> {
        pairs.into_iter().collect()
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a Map<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<K: Ord + Clone, V: Clone> IntoIterator for Map<K, V> {
    type Item = (K, V);
    type IntoIter = std::iter::Map<btree_map::IntoIter<K, Arc<V>>, fn((K, Arc<V>)) -> (K, V)>;

    fn into_iter(self) -> Self::IntoIter {
        Arc::unwrap_or_clone(self.entries).into_iter().map(|(key, value)| (key, Arc::unwrap_or_clone(value)))
    }
}

impl<K: Serialize, V: Serialize> Serialize for Map<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.entries.iter().map(|(key, value)| (key, &**value)))
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for Map<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Map<K, V>, D::Error> {
        Ok(BTreeMap::<K, V>::deserialize(deserializer)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map() -> Map<u64, String> {
        [(1, "a".to_owned()), (2, "b".to_owned())].into()
    }

    #[test]
    fn clones_share_values_until_modified() {
        let mut map = map();
        let copy = map.clone();
        assert!(Arc::ptr_eq(&map.entries, &copy.entries));
        assert_eq!(map.get_mut(&9), None);
        assert_eq!(map.remove(&9), None);
        map.retain(|_, _| true);
        assert!(Arc::ptr_eq(&map.entries, &copy.entries));
        map.get_mut(&1).unwrap().push('!');
        assert_eq!((map[&1].as_str(), copy[&1].as_str()), ("a!", "a"));
        assert!(Arc::ptr_eq(&map.entries[&2], &copy.entries[&2]));
        assert_ne!(map, copy);
        assert_eq!(map.insert(1, "a".to_owned()), Some("a!".to_owned()));
        assert_eq!(map, copy);
    }

    #[test]
    fn it_behaves_like_the_map_it_wraps() {
        let mut map = map();
        assert_eq!((map.len(), map.is_empty(), map.contains_key(&2), map.get(&3)), (2, false, true, None));
        assert_eq!(map.keys().copied().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(map.values().next_back().unwrap(), "b");
        assert_eq!(map.range(2..).count(), 1);
        assert_eq!((&map).into_iter().count(), map.iter().count());
        map.values_mut().for_each(|value| value.push('?'));
        assert_eq!(map.remove(&1), Some("a?".to_owned()));
        map.retain(|key, _| *key != 2);
        assert!(map.is_empty());
        map.insert(5, "e".to_owned());
        assert_eq!(map.clone().into_iter().collect::<Vec<_>>(), [(5, "e".to_owned())]);
        map.clear();
        assert_eq!(map, Map::new());
    }

    #[test]
    fn as_json_it_is_an_object() {
        let json = serde_json::to_string(&map()).unwrap();
        assert_eq!(json, r#"{"1":"a","2":"b"}"#);
        assert_eq!(serde_json::from_str::<Map<u64, String>>(&json).unwrap(), map());
        assert_eq!(format!("{:?}", map()), r#"{1: "a", 2: "b"}"#);
    }
}

//! The in-memory index of the log, built by replaying its records. No I/O; `P` is the caller's type for an entry's
//! location.

use super::frame::{self, Kind};
use crate::types::{Entry, LogId, Vote};
use coffer_fe_meta::limits;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct LogContents<P> {
    slots: BTreeMap<u64, Slot<P>>,
    pub(crate) vote: Option<Vote>,
    /// The last entry purged because a snapshot covers it.
    pub(crate) purged: Option<LogId>,
    /// An entry known to be committed; later ones may be as well.
    pub(crate) committed: Option<LogId>,
    /// Whether there ever was an entry, even if all were truncated since.
    pub(super) had_entries: bool,
    /// Indexes of the cached entries, oldest first. Some may already have been removed.
    cached: VecDeque<u64>,
    cached_bytes: usize,
}

/// One entry: cached in memory, on disk, or both.
#[derive(Debug, Clone)]
pub(crate) struct Slot<P> {
    pub(crate) entry: Option<Arc<Entry>>,
    /// The location on disk; `None` until the entry is durable.
    pub(crate) place: Option<P>,
    pub(crate) bytes: usize,
}

impl<P> Default for LogContents<P> {
    fn default() -> LogContents<P> {
        LogContents {
            slots: BTreeMap::new(),
            vote: None,
            purged: None,
            committed: None,
            had_entries: false,
            cached: VecDeque::new(),
            cached_bytes: 0,
        }
    }
}

impl<P: Clone> LogContents<P> {
    /// Applies a record read from disk. `place` is the record's location.
    pub(crate) fn replay(&mut self, kind: Kind, payload: &[u8], place: P) -> Result<(), &'static str> {
        match kind {
            Kind::Entry => {
                let (index, _) = frame::numbered(payload)?;
                self.had_entries = true;
                self.slots.insert(index, Slot { entry: None, place: Some(place), bytes: payload.len() });
            }
            Kind::Truncate => self.truncate(frame::numbered(payload)?.0),
            Kind::Vote => self.vote = Some(decoded(payload)?),
            Kind::Purge => self.purge(decoded(payload)?),
            Kind::Committed => self.committed = Some(decoded(payload)?),
        }
        Ok(())
    }

    /// Describes the first missing entry, if any. The entries after the last purged one must be contiguous.
    pub(crate) fn gap(&self) -> Option<String> {
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        let (expected, index) = (first..).zip(self.slots.keys()).find(|(expected, index)| *index != expected)?;
        Some(format!("entry {expected} is missing, entry {index} is there"))
    }

    /// Adds an entry that is not yet durable.
    pub(crate) fn append(&mut self, entry: Arc<Entry>, bytes: usize) {
        let index = entry.log_id.index;
        self.forget(index);
        self.had_entries = true;
        self.slots.insert(index, Slot { entry: Some(entry), place: None, bytes });
        self.cached.push_back(index);
        self.cached_bytes += bytes;
        self.trim();
    }

    /// Records an entry's location once it is durable, unless another entry has replaced it.
    pub(crate) fn mark_durable(&mut self, entry: &Arc<Entry>, place: P) {
        if let Some(slot) = self.slots.get_mut(&entry.log_id.index)
            && slot.entry.as_ref().is_some_and(|now| Arc::ptr_eq(now, entry))
        {
            slot.place = Some(place);
        }
        self.trim();
    }

    pub(crate) fn truncate(&mut self, from: u64) {
        for slot in self.slots.split_off(&from).values() {
            self.cached_bytes -= slot.entry.as_ref().map_or(0, |_| slot.bytes);
        }
    }

    /// Discards the entries up to and including `to`.
    pub(crate) fn purge(&mut self, to: LogId) {
        let kept = self.slots.split_off(&(to.index + 1));
        for slot in std::mem::replace(&mut self.slots, kept).values() {
            self.cached_bytes -= slot.entry.as_ref().map_or(0, |_| slot.bytes);
        }
        self.purged = self.purged.max(Some(to));
    }

    pub(crate) fn range(&self, from: u64, to: u64) -> Vec<(u64, Slot<P>)> {
        self.slots.range(from..to.max(from)).map(|(index, slot)| (*index, slot.clone())).collect()
    }

    /// The exclusive end of the longest prefix of `from..to` that fits in `bytes`, but has at least one entry.
    pub(crate) fn prefix_end(&self, from: u64, to: u64, bytes: usize) -> u64 {
        let mut left = bytes;
        for (index, slot) in self.slots.range(from..to.max(from)) {
            if slot.bytes > left && *index != from {
                return *index;
            }
            left = left.saturating_sub(slot.bytes);
        }
        to
    }

    pub(crate) fn last(&self) -> Option<(u64, Slot<P>)> {
        self.slots.last_key_value().map(|(index, slot)| (*index, slot.clone()))
    }

    fn forget(&mut self, index: u64) {
        if let Some(old) = self.slots.remove(&index) {
            self.cached_bytes -= old.entry.as_ref().map_or(0, |_| old.bytes);
        }
    }

    /// Evicts the oldest entries from the cache. Entries that are not yet durable stay.
    fn trim(&mut self) {
        while self.cached_bytes > limits::LOG_CACHE_BYTES {
            let Some(index) = self.cached.front().copied() else { return };
            if let Some(slot) = self.slots.get_mut(&index) {
                if slot.place.is_none() {
                    return;
                }
                if slot.entry.take().is_some() {
                    self.cached_bytes -= slot.bytes;
                }
            }
            self.cached.pop_front();
        }
        // Drop the indexes of purged entries, which would otherwise accumulate.
        while self.cached.front().is_some_and(|index| self.purged.is_some_and(|purged| *index <= purged.index)) {
            self.cached.pop_front();
        }
    }
}

fn decoded<T: serde::de::DeserializeOwned>(payload: &[u8]) -> Result<T, &'static str> {
    serde_json::from_slice(payload).map_err(|_| "a record cannot be read")
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::{CommittedLeaderId, EntryPayload};

    fn id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, 1), index)
    }

    fn entry(index: u64) -> Arc<Entry> {
        Arc::new(Entry { log_id: id(index), payload: EntryPayload::Blank })
    }

    fn indexes(book: &LogContents<u64>) -> Vec<u64> {
        book.range(0, u64::MAX).iter().map(|(index, _)| *index).collect()
    }

    #[test]
    fn replaying_records_rebuilds_the_log() {
        let mut book = LogContents::default();
        for index in 0..6_u64 {
            let payload = [&index.to_le_bytes()[..], b"{}"].concat();
            book.replay(Kind::Entry, &payload, index).unwrap();
        }
        book.replay(Kind::Truncate, &4_u64.to_le_bytes(), 0).unwrap();
        book.replay(Kind::Purge, &serde_json::to_vec(&id(1)).unwrap(), 0).unwrap();
        book.replay(Kind::Committed, &serde_json::to_vec(&id(3)).unwrap(), 0).unwrap();
        book.replay(Kind::Vote, &serde_json::to_vec(&Vote::new(3, 2)).unwrap(), 0).unwrap();
        assert_eq!((indexes(&book), book.purged, book.committed), (vec![2, 3], Some(id(1)), Some(id(3))));
        assert_eq!(book.vote, Some(Vote::new(3, 2)));
        assert_eq!(book.gap(), None);
        assert_eq!(book.last().unwrap().0, 3);
        book.replay(Kind::Entry, &[&5_u64.to_le_bytes()[..], b"{}"].concat(), 5).unwrap();
        assert_eq!(book.gap().unwrap(), "entry 4 is missing, entry 5 is there");
        assert!(book.replay(Kind::Vote, b"{", 0).is_err() && book.replay(Kind::Entry, b"123", 0).is_err());
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_unsynced_entries() {
        let mut book = LogContents::default();
        let (half, all) = (limits::LOG_CACHE_BYTES / 2 + 1, [entry(1), entry(2), entry(3)]);
        all.iter().for_each(|entry| book.append(Arc::clone(entry), half));
        let in_memory = |book: &LogContents<u64>| -> Vec<u64> {
            book.range(0, 9).into_iter().filter(|(_, slot)| slot.entry.is_some()).map(|(index, _)| index).collect()
        };
        assert_eq!(in_memory(&book), [1, 2, 3]);
        all[..2].iter().for_each(|entry| book.mark_durable(entry, 0));
        assert_eq!(in_memory(&book), [3]);
        // An entry that replaces another at the same index must not get the old one's location.
        book.truncate(3);
        book.append(entry(3), 1);
        book.mark_durable(&all[2], 0);
        assert!(book.last().unwrap().1.place.is_none());
        assert_eq!((book.prefix_end(1, 4, 10), book.prefix_end(1, 4, usize::MAX)), (2, 4));
        assert_eq!(book.prefix_end(3, 4, 0), 4);
        book.purge(id(3));
        assert_eq!((indexes(&book), book.cached_bytes), (vec![], 0));
    }
}

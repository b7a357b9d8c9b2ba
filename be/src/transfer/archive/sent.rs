//! Remembers where recent uploads to archives put their files, so that a repeated request does not store them again.

use coffer_repo::{Checksum, PackId};
use std::collections::HashMap;

/// At least this many of the latest files are remembered, and at most twice as many: about 20 MB.
const FILES: usize = 100_000;

#[derive(Debug, Clone, Copy)]
pub(super) struct Location {
    pub(super) pack: PackId,
    pub(super) pack_bytes: u64,
    pub(super) offset: u64,
}

#[derive(Default)]
pub(super) struct Sent {
    newer: HashMap<Checksum, Location>,
    older: HashMap<Checksum, Location>,
}

impl Sent {
    pub(super) fn get(&self, key: &Checksum) -> Option<Location> {
        self.newer.get(key).or_else(|| self.older.get(key)).copied()
    }

    pub(super) fn insert(&mut self, key: Checksum, location: Location) {
        if self.newer.len() >= FILES {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, location);
    }
}

//! What the entries that were read say about other entries that should exist. Pure.

use coffer_fe_meta::catalog::backup_log::{Entry, kind, outcome};
use coffer_repo::log::day_of;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Traces {
    /// The days that tell of a backup or of a gap.
    pub(super) with_backups: BTreeSet<String>,
    /// The time of the last backup by each cluster in each repository, under that cluster's name for it.
    pub(super) backups: BTreeMap<(String, String), u64>,
    /// The same for the copies into each repository.
    copies: BTreeMap<(String, String), u64>,
    /// The time of each batch's last entry.
    batch_ends: BTreeSet<u64>,
    /// The times that batches name as the ends of those before them.
    followed: BTreeSet<u64>,
    has_damage: bool,
}

impl Traces {
    pub(super) fn add(&mut self, cluster: &str, entry: &Entry, ends_batch: bool) {
        self.batch_ends.extend(ends_batch.then_some(entry.at_ms));
        self.followed.extend(entry.follows_ms);
        self.has_damage |= entry.kind == kind::GAP && entry.outcome == outcome::DAMAGED;
        if [kind::BACKUP, kind::GAP].contains(&entry.kind.as_str()) {
            self.with_backups.insert(day_of(entry.at_ms));
        }
        let latest = match entry.kind.as_str() {
            kind::BACKUP => &mut self.backups,
            kind::COPY => &mut self.copies,
            _ => return,
        };
        let last_ms = latest.entry((cluster.to_owned(), entry.repository.clone())).or_default();
        *last_ms = entry.at_ms.max(*last_ms);
    }

    /// The ends of the batches that another names, but that were not read. An unreadable batch is reported by itself.
    pub(super) fn unseen_batches(&self) -> Vec<u64> {
        self.followed.difference(&self.batch_ends).copied().filter(|_| !self.has_damage).collect()
    }

    /// Each cluster and repository from which backups were copied, with the time of the last one that the log has.
    pub(super) fn sources(&self) -> Vec<(&(String, String), u64)> {
        let is_source = |key: &(String, String)| {
            !self.copies.contains_key(key) && self.copies.keys().any(|(cluster, _)| *cluster == key.0)
        };
        self.backups.iter().filter(|(key, _)| is_source(key)).map(|(key, ms)| (key, *ms)).collect()
    }

    pub(super) fn last_backup_ms(&self, cluster: &str) -> Option<u64> {
        self.backups.iter().filter(|((by, _), _)| by == cluster).map(|(_, ms)| *ms).max()
    }
}

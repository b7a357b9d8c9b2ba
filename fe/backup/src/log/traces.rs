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
    /// The times that batches name as the ends of those before them, with the time of the entry that names each.
    followed: BTreeMap<u64, u64>,
    has_damage: bool,
}

impl Traces {
    pub(super) fn add(&mut self, cluster: &str, entry: &Entry, ends_batch: bool) {
        self.batch_ends.extend(ends_batch.then_some(entry.at_ms));
        self.followed.extend(entry.follows_ms.map(|ms| (ms, entry.at_ms)));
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
    /// The first batch of a repository that was created anew at `created_ms` names one that it never had.
    pub(super) fn unseen_batches(&self, created_ms: u64) -> Vec<u64> {
        let unseen = self.followed.iter().filter(|(ms, _)| !self.has_damage && !self.batch_ends.contains(ms));
        unseen.filter(|(ms, by_ms)| **ms >= created_ms || **by_ms < created_ms).map(|(ms, _)| *ms).collect()
    }

    /// Each cluster and repository from which backups were copied, with the time of the last one that the log has.
    pub(super) fn sources(&self) -> Vec<(&(String, String), u64)> {
        let is_source = |(key, ms): &(&(String, String), u64)| {
            self.copies.get(*key).is_none_or(|copied_ms| copied_ms < ms)
                && self.copies.keys().any(|(cluster, target)| *cluster == key.0 && *target != key.1)
        };
        self.backups.iter().map(|(key, ms)| (key, *ms)).filter(is_source).collect()
    }

    pub(super) fn last_backup_ms(&self, cluster: &str) -> Option<u64> {
        self.backups.iter().filter(|((by, _), _)| by == cluster).map(|(_, ms)| *ms).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(entries: &[(&str, &str, u64, Option<u64>)]) -> Traces {
        let mut traces = Traces::default();
        for &(kind, repository, at_ms, follows_ms) in entries {
            let mut entry = Entry::default();
            (entry.kind, entry.repository) = (kind.to_owned(), repository.to_owned());
            (entry.at_ms, entry.follows_ms) = (at_ms, follows_ms);
            traces.add("c", &entry, true);
        }
        traces
    }

    #[test]
    fn a_source_stays_one_after_a_copy_back() {
        let read =
            traces(&[(kind::COPY, "safe", 1, None), (kind::BACKUP, "safe", 2, None), (kind::COPY, "offsite", 3, None)]);
        assert_eq!(read.sources(), [(&("c".to_owned(), "safe".to_owned()), 2)]);
    }

    #[test]
    fn a_copy_misses_a_batch_from_before_its_creation() {
        let read = traces(&[(kind::BACKUP, "safe", 20, Some(10)), (kind::BACKUP, "safe", 30, Some(20))]);
        assert_eq!([5, 15, 25].map(|created_ms| read.unseen_batches(created_ms)), [vec![10], vec![], vec![10]]);
    }
}

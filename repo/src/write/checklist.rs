//! Tracks which of a snapshot's tablets its manifest parts list so far.

use std::ops::RangeInclusive;

/// A partition's tablets usually have consecutive ids, so a million tablets need few runs, which stay in the CPU's cache.
pub(super) struct Checklist {
    /// Sorted by id.
    runs: Vec<Run>,
    is_listed: Vec<bool>,
}

/// Tablets with consecutive ids and one version.
struct Run {
    ids: RangeInclusive<u64>,
    version: u64,
    /// The position of its first tablet in `is_listed`.
    position: usize,
}

impl Checklist {
    /// Takes each tablet's id and version.
    pub(super) fn new(tablets: impl Iterator<Item = (u64, u64)>) -> Checklist {
        let (mut runs, mut count) = (Vec::<Run>::new(), 0);
        for (id, version) in tablets {
            match runs.last_mut() {
                Some(run) if run.version == version && run.ids.end().checked_add(1) == Some(id) => {
                    run.ids = *run.ids.start()..=id;
                }
                _ => runs.push(Run { ids: id..=id, version, position: count }),
            }
            count += 1;
        }
        runs.sort_unstable_by_key(|run| *run.ids.start());
        Checklist { runs, is_listed: vec![false; count] }
    }

    fn position_if_missing(&self, id: u64, version: u64) -> Option<usize> {
        let run = self.runs[..self.runs.partition_point(|run| *run.ids.start() <= id)].last()?;
        let position = run.ids.contains(&id).then(|| run.position + (id - run.ids.start()) as usize)?;
        (run.version == version && !self.is_listed[position]).then_some(position)
    }

    /// Whether the snapshot has this version of the tablet, and no part lists it yet.
    pub(super) fn is_missing(&self, id: u64, version: u64) -> bool {
        self.position_if_missing(id, version).is_some()
    }

    /// Marks a tablet as listed. Returns false if it was not [missing](Checklist::is_missing).
    pub(super) fn mark(&mut self, id: u64, version: u64) -> bool {
        self.position_if_missing(id, version).inspect(|position| self.is_listed[*position] = true).is_some()
    }

    /// The lowest id that no part lists.
    pub(super) fn first_missing(&self) -> Option<u64> {
        let mut all = self.runs.iter().flat_map(|run| run.ids.clone().zip(&self.is_listed[run.position..]));
        all.find(|(_, is_listed)| !**is_listed).map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use std::collections::BTreeMap;

    #[test]
    fn a_checklist_agrees_with_a_map() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let ids = if seed % 2 == 0 { 0..=30 } else { u64::MAX - 30..=u64::MAX };
            let mut tablets = Vec::from_iter(ids.clone().map(|id| (id, 2 + id / 8 % 2)));
            tablets.retain(|_| random.random_ratio(4, 5));
            let middle = random.random_range(0..=tablets.len());
            tablets.rotate_left(middle);
            let (mut list, mut missing) = (Checklist::new(tablets.iter().copied()), BTreeMap::from_iter(tablets));
            while let Some(first) = missing.keys().next() {
                assert_eq!(list.first_missing(), Some(*first), "seed {seed}");
                let (id, version) = (random.random_range(ids.clone()), random.random_range(2..4));
                let is_missing = missing.get(&id) == Some(&version);
                assert_eq!((list.is_missing(id, version), list.mark(id, version)), (is_missing, is_missing));
                missing.retain(|other, _| !is_missing || *other != id);
            }
            assert_eq!(list.first_missing(), None, "seed {seed}");
        }
    }
}

//! Every state that a migrated database has had. Its single writer repeats each change until it is visible.

use crate::random::Random;
use std::collections::BTreeSet;

/// The keys of a partition begin at a multiple of this.
const PARTITION_KEYS: u64 = 10_000;

pub(super) struct Ledger {
    pub(super) name: &'static str,
    /// The keys in table `t`, oldest state first. The last may not have been reached.
    states: Vec<BTreeSet<u64>>,
    /// A dropped partition never comes back, so a delayed statement is harmless.
    partitions: Vec<u64>,
}

impl Ledger {
    pub(super) fn new(name: &'static str) -> Ledger {
        Ledger { name, states: vec![BTreeSet::new()], partitions: vec![0, 1, 2] }
    }

    pub(super) fn definition(&self, random: &Random) -> String {
        let partition = |at: &u64| format!("PARTITION p{at} VALUES LESS THAN ('{}')", (at + 1) * PARTITION_KEYS);
        format!(
            "CREATE TABLE IF NOT EXISTS {}.t (k INT NOT NULL, v INT) {} KEY(k) PARTITION BY RANGE(k) ({}) DISTRIBUTED BY HASH(k) BUCKETS 2",
            self.name,
            random.one_of(["DUPLICATE", "DUPLICATE", "UNIQUE", "PRIMARY"]),
            Vec::from_iter(self.partitions.iter().map(partition)).join(", ")
        )
    }

    pub(super) fn newest(&self) -> usize {
        self.states.len() - 1
    }

    /// The state that has exactly these sorted keys.
    pub(super) fn position(&self, keys: &[u64]) -> Option<usize> {
        self.states.iter().rposition(|state| state.iter().eq(keys))
    }

    /// Adds a state, and returns the statement that leads to it.
    pub(super) fn change(&mut self, random: &Random) -> String {
        let (name, number, mut keys) = (self.name, self.states.len() as u64, self.states[self.newest()].clone());
        let partition = *random.any(&self.partitions).expect("a partition");
        let (key, is_elsewhere) = (partition * PARTITION_KEYS + number, |key: &u64| key / PARTITION_KEYS != partition);
        let load = format!("(k, v) WITH LABEL load{number} VALUES ({key}, 1)");
        // No state comes back, because the key of the latest load stays.
        let latest = keys.iter().copied().max_by_key(|key| key % PARTITION_KEYS);
        let statement = match (random.between(0, 19), random.any(keys.iter().copied())) {
            (0..=3, Some(old)) if Some(old) != latest => {
                keys.remove(&old);
                format!("DELETE FROM {name}.t WHERE k = {old}")
            }
            (4, _) if latest.as_ref().is_some_and(is_elsewhere) && !keys.iter().all(is_elsewhere) => {
                keys.retain(is_elsewhere);
                self.partitions.retain(|other| *other != partition);
                format!("ALTER TABLE {name}.t DROP PARTITION IF EXISTS p{partition}")
            }
            (5, _) => {
                keys = keys.into_iter().filter(is_elsewhere).chain([key]).collect();
                format!("INSERT OVERWRITE TABLE {name}.t PARTITION (p{partition}) {load}")
            }
            _ => {
                keys.insert(key);
                format!("INSERT INTO {name}.t {load}")
            }
        };
        self.states.push(keys);
        statement
    }
}

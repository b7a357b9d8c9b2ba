//! Seeded choices. Each part of the test has its own sequence, so that a change in one leaves the others' alone.

use crate::lock;
use rand::rngs::{StdRng, SysRng};
use rand::{RngExt, SeedableRng};
use std::sync::{LazyLock, Mutex};

/// Latencies and the fate of storage requests.
pub(crate) static SYSTEM: LazyLock<Random> = LazyLock::new(Random::new);

#[derive(Debug)]
pub(crate) struct Random(Mutex<StdRng>);

impl Random {
    /// A sequence that starts from the process's random bytes, which `random.c` derives from the seed.
    pub(crate) fn new() -> Random {
        Random(Mutex::new(StdRng::try_from_rng(&mut SysRng).expect("random.c never fails")))
    }

    /// Both ends are included.
    pub(crate) fn between(&self, low: u64, high: u64) -> u64 {
        lock(&self.0).random_range(low..=high)
    }

    /// Like [`Random::between`], but each order of magnitude is equally likely.
    pub(crate) fn scaled(&self, low: u64, high: u64) -> u64 {
        lock(&self.0).random_range((low as f64).ln()..=(high as f64).ln()).exp() as u64
    }

    /// From `-limit` to `limit`.
    pub(crate) fn signed(&self, limit: u64) -> i64 {
        self.between(0, 2 * limit).cast_signed() - limit.cast_signed()
    }

    pub(crate) fn percent(&self, chance: u64) -> bool {
        chance > 0 && self.between(1, 100) <= chance
    }

    pub(crate) fn any<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        let last = items.len().checked_sub(1)?;
        Some(items.swap_remove(self.between(0, last as u64) as usize))
    }

    pub(crate) fn one_of<T, const N: usize>(&self, items: [T; N]) -> T {
        self.any(items).expect("a choice")
    }
}

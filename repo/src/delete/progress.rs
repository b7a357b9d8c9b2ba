//! The progress of a running PRUNE, which another task can display.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What a PRUNE is doing, displayed as in `deleting objects: 120/4000`. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct PruneProgress(Arc<Mutex<Step>>);

#[derive(Debug, Default)]
struct Step {
    name: Option<&'static str>,
    done: usize,
    /// Zero if unknown.
    total: usize,
}

impl PruneProgress {
    pub(crate) fn begin(&self, name: &'static str, total: usize) {
        *self.step() = Step { name: Some(name), done: 0, total };
    }

    pub(crate) fn advance(&self, count: usize) {
        self.step().done += count;
    }

    fn step(&self) -> MutexGuard<'_, Step> {
        // Nothing panics while it holds the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Display for PruneProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Step { name, done, total } = *self.step();
        f.write_str(name.unwrap_or("starting"))?;
        if total == 0 { Ok(()) } else { write!(f, ": {done}/{total}") }
    }
}

//! The corrections of the leader's clock; see `docs/design/recovery-points.md`. Unlike the [`Clock`](super::clock::Clock),
//! this forgets nothing after a day.

use serde::{Deserialize, Serialize};
use std::ops::Range;

const MAX_CORRECTIONS: usize = 256;

/// A step of the clock that has undone an error of over ten minutes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Correction {
    /// The true time of the step.
    pub corrected_ms: u64,
    /// The ids of the backups that the wrong clock may have dated.
    pub ids: Range<u64>,
    /// If the clock was ahead, the latest right time that any of them can have. If it was behind, none has a right time.
    pub right_until_ms: Option<u64>,
    /// The highest reading of the wrong clock that the log has seen.
    pub highest_ms: u64,
}

/// Empty before feature version 20.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Corrections {
    /// Oldest first.
    pub(super) all: Vec<Correction>,
    /// The highest time from which the clock has gone back by over ten minutes, also by steps that were no corrections.
    highest_ms: u64,
}

impl Corrections {
    pub(crate) fn is_unused(&self) -> bool {
        *self == Corrections::default()
    }

    pub(crate) fn note_step_back(&mut self, from_ms: u64) {
        self.highest_ms = self.highest_ms.max(from_ms);
    }

    pub(crate) fn highest_ms(&self) -> u64 {
        self.highest_ms
    }

    pub(crate) fn add(&mut self, correction: Correction) {
        self.all.push(correction);
        self.all.drain(..self.all.len().saturating_sub(MAX_CORRECTIONS));
    }
}

//! What a repository must record of the leader's wrong clock. Pure.

use coffer_fe_meta::state::State;
use coffer_stdx::time::Lag;
use std::collections::BTreeSet;

/// Each commit during a lag extends it by a millisecond. Its archive record has the exact lag, so it needs no new marker.
const PRECISION_MS: u64 = 2_000;

/// The markers that tell other clusters of a wrong clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClockMarkers {
    /// One for each lag and each correction.
    WrongTimes,
    /// One for each backup that a correction concerns.
    Misdated,
}

/// Stands for the log's lags and corrections. It changes whenever they need another marker.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WrongTimes {
    /// In units of [`PRECISION_MS`].
    lags: BTreeSet<[u64; 4]>,
    /// The first id after the last correction.
    corrected_at: Option<u64>,
}

impl WrongTimes {
    pub(crate) fn new(lags: &[Lag], corrected_at: Option<u64>) -> WrongTimes {
        let rounded = |lag: &Lag| [lag.start_ms, lag.end_ms, lag.late_ms, lag.early_ms].map(|ms| ms / PRECISION_MS);
        WrongTimes { lags: lags.iter().map(rounded).collect(), corrected_at }
    }

    pub(crate) fn of(state: &State) -> WrongTimes {
        let history = &state.history;
        WrongTimes::new(&history.clock().repository_lags(), history.corrections().last().map(|one| one.ids.end))
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == WrongTimes::default()
    }
}

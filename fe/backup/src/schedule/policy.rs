//! The `keep_` rules of a schedule.

use coffer_repo::period;

/// What a retention rule counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Period {
    /// Every snapshot.
    Run,
    /// Hours. An hour that a daylight-saving change repeats counts as two.
    Hour,
    Day,
    /// Weeks from Monday.
    Week,
    Month,
    Year,
}

/// Retention rules. Each keeps the newest snapshot of each of the last N periods that have one. No rules: keep all.
pub type Policy = Vec<(Period, u64)>;

impl Period {
    /// The same period in the arithmetic that `cofferctl native` shares.
    pub(super) fn shared(self) -> period::Period {
        match self {
            Period::Run => period::Period::Snapshot,
            Period::Hour => period::Period::Hour,
            Period::Day => period::Period::Day,
            Period::Week => period::Period::Week,
            Period::Month => period::Period::Month,
            Period::Year => period::Period::Year,
        }
    }
}

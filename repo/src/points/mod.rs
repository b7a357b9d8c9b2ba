//! Recovery points: what a repository can restore. `docs/design/recovery-points.md` gives the rules.
//!
//! Modules, bottom to top: `bases` | `model` | `clock` | `compute`, `expiry`, `route` | `database` | `corrections`, `lags` |
//! `misdated`, `segment` | `survey`, `state` | `archives`, `compat`. Only the last eight do I/O.

mod archives;
mod bases;
mod clock;
mod compat;
mod compute;
mod corrections;
mod database;
mod expiry;
mod lags;
mod misdated;
mod model;
mod route;
mod segment;
mod state;
mod survey;

pub use archives::{AgedSegment, Archives, SegmentEnd};
pub(crate) use bases::Base;
pub use corrections::{Correction, WrongClock};
pub use database::{DatabasePoints, RecoveryPoints};
pub(crate) use expiry::confirmed_expiry;
pub use model::{Condition, Markers, RecoveryPoint};
pub use survey::Scope;

#[cfg(test)]
mod tests;

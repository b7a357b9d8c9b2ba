//! Recovery points: what a repository can restore. `docs/design/recovery-points.md` gives the rules.
//!
//! Modules, bottom to top: `model`, `clock`, `bases` | `compute`, `expiry` | `database` | `misdated` | `survey`, `state` | `compat`.
//! Only the last four do I/O.

mod bases;
mod clock;
mod compat;
mod compute;
mod database;
mod expiry;
mod misdated;
mod model;
mod state;
mod survey;

pub(crate) use bases::Base;
pub use database::{DatabasePoints, RecoveryPoints};
pub(crate) use expiry::confirmed_expiry;
pub use misdated::{Correction, WrongClock};
pub use model::{Condition, Markers, RecoveryPoint};
pub use survey::Scope;

#[cfg(test)]
mod tests;

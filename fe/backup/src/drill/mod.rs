//! Restore drills. Backends compute the checksums of a batch's live tablets, an ordinary restore job brings the batch into a
//! hidden database, they compute those of the restored tablets, and the database is erased. After a fail-over or a pause,
//! that batch is repeated.

mod batch;
mod compare;
pub(crate) mod hidden;
pub(crate) mod kind;
mod live;
mod pace;
mod runner;
pub(crate) mod scheduled;
mod wrong_rows;

pub use crate::compat::in_drill::*;

//! Restore drills. An ordinary restore job brings a batch of partitions into a hidden database, queries read them and
//! their live counterparts, and the database is erased. After a fail-over or a pause, that batch is repeated.

mod batch;
mod compare;
pub(crate) mod hidden;
pub(crate) mod kind;
mod reader;
pub(crate) mod scheduled;
mod wrong_rows;

pub use crate::compat::in_drill::*;
pub use reader::Query;

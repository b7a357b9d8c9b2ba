//! The Parquet files of a tablet: writing them, and reading their final rows with column changes, DELETEs and key models
//! applied (section 7 of `repo/FORMAT.md`). Backends use it for scans, compaction and restores, and `cofferctl` for exports.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod columns;
mod compat;
pub mod condition;
mod encoding;
pub mod limits;
pub mod meta;
pub mod origin;
pub mod rows;
mod run;
#[cfg(test)]
mod testing;
pub mod tombstone;
pub mod write;

pub use columns::{MergeColumns, columns_of, has_wider_column};
pub use meta::{DataFile, Deletion, Rowset};
pub use origin::{Directory, Origin};
pub use rows::{ReadPlan, RowReader};
pub use write::FileWriter;

//! The table model: column types, schemas, partition ranges, bucket hashing, merging of rows with equal keys, and
//! conversion between text and Arrow values. Its only I/O is reading the host's time zone rules. Shared by frontends
//! (DDL, INSERT) and backends (loads, scans).
#![warn(missing_docs)]

pub mod auto_increment;
pub mod calendar;
pub mod checksum;
mod compat;
pub mod condition;
pub mod date_format;
mod host_zones;
pub mod instant;
pub mod layout;
pub mod list;
pub mod merge;
pub mod model;
mod month_name;
pub mod name;
pub mod nested;
pub mod range;
pub mod route;
pub mod scalar;
pub mod schema;
pub mod size;
pub mod stored_type;
mod sum;
pub mod text;
pub mod types;
pub mod value;
mod widen;
pub mod widened_sum;
pub mod zone;

pub use condition::{Comparison, Condition, Predicate};
pub use layout::{Layout, LayoutPartition};
pub use model::{Aggregate, Model};
pub use range::{Bound, KeyRange, ListValue, Scalar};
pub use route::{Routed, Router};
pub use schema::{Column, Past, Schema};
pub use text::BatchBuilder;
pub use types::ColumnType;

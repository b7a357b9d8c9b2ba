//! The text of CREATE TABLE and CREATE VIEW statements, shared by SHOW CREATE and `cofferctl repository export`. Pure.

pub mod properties;
mod table;
mod view;

pub use table::{Table, create_table, partition_values};
pub use view::create_view;

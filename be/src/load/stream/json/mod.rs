//! Converts JSON to rows. Pure. Layers, bottom to top: [`split`] finds documents, [`value`] parses them, [`path`]
//! selects values, and [`rows`] builds batches.

pub mod rows;
pub mod split;

pub use super::json_syntax::{path, value};

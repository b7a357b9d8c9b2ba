//! JSON values and paths. Separate from [`super::json`] so that `options` can use paths without an import cycle.

pub mod path;
pub mod value;

//! JSON values and paths. Separate from [`super::json`] because the options of a load contain paths.

pub mod path;
pub mod value;

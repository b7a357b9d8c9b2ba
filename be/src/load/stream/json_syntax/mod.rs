//! JSON values and paths. They are apart from [`super::json`] because the options of a load contain paths.

pub mod path;
pub mod value;

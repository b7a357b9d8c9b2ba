//! Deprecated paths of earlier releases.

#[deprecated(note = "use `ast`")]
pub use crate::ast as define_ast;

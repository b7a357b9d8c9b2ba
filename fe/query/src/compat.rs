//! Deprecated paths of earlier releases.

#[deprecated(note = "moved to `coffer_fe_sql::view_text`")]
#[allow(deprecated, reason = "new_texts has the released signature")]
pub use coffer_fe_sql::view_text::{
    in_database as view_in_database, is_same as is_same_view, named as named_by_view, new_texts as new_view_texts,
    reads as view_reads,
};

//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

use coffer_fe_meta::definition::NewTexts;
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;

#[deprecated(note = "use `ast`")]
pub use crate::ast as define_ast;

pub(crate) mod in_view_text {
    use super::*;
    #[deprecated(note = "use `texts_after_rename`")]
    pub fn new_texts(state: &State, (from, to): (&str, &str), among: impl Fn(DbId) -> bool) -> NewTexts {
        crate::view_text::texts_after_rename(state, from, to, among)
    }
}

//! Deprecated paths of earlier releases. Each `in_*` module is re-exported where its items used to be.

pub(crate) mod in_telemetry {
    #[deprecated(note = "renamed")]
    pub use crate::telemetry::print_fatal as last_words;
}

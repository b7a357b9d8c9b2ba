//! Deprecated paths of earlier releases. Each `in_*` module is re-exported by the module that used to hold its items.

pub(crate) mod in_telemetry {
    #[deprecated(note = "renamed")]
    pub use crate::telemetry::print_fatal as last_words;
}

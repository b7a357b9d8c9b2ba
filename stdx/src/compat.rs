//! Deprecated paths of earlier releases.

/// Re-exported by `telemetry`.
pub(crate) mod in_telemetry {
    #[deprecated(note = "renamed")]
    pub use crate::telemetry::print_fatal as last_words;
}

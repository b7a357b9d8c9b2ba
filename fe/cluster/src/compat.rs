//! Deprecated paths of earlier releases.

/// Re-exported by `replica`.
pub(crate) mod in_replica {
    #[deprecated(note = "use `replica::decommission`")]
    pub use crate::replica::decommission as drain;
}

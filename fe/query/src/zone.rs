//! The session's time zone.

pub(super) use coffer_table::zone::{to_local, to_utc_seconds};

pub use coffer_table::zone::zone;

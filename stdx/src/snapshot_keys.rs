//! The entries of a snapshot's database properties that frontends write and repositories read. Their prefix keeps every
//! release from restoring them as properties.

/// Marks a snapshot as a migration's. Its value is the source's recovery epoch.
pub const FOR_MIGRATION: &str = "cofferctl.for_migration";
/// Says where in its cluster's log a snapshot was taken: the id of its job or, for a global snapshot, the cluster's next id.
pub const LOG_ID: &str = "cofferctl.log_id";

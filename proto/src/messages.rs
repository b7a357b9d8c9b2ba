//! Messages that a client must recognize by their text, because SQL errors, SHOW results and stream load replies carry no
//! reason code. Released servers send exactly these texts, so they must not be reworded.

use coffer_stdx::error::Reason;

/// Starts the error of a statement that found no leader.
pub const CATALOG_NOT_READY: &str = "Node catalog is not ready, please wait for a while.";
/// Starts the error of a statement whose leader failed before it answered.
pub const LEADER_LOST: &str = "the leader was lost while it ran the statement";
/// Starts the error of a load that filtered too many rows.
pub const DATA_QUALITY_ERROR: &str = "[DATA_QUALITY_ERROR]";
/// The status that SHOW SNAPSHOT gives a snapshot that was never committed.
pub const NO_INFO_FILE: &str = "ERROR: No info file found";

/// The [`Reason`] for an error that a frontend sent over MySQL. The known text may appear anywhere in the message.
pub fn sql_error_reason(message: &str) -> Option<Reason> {
    [CATALOG_NOT_READY, LEADER_LOST].iter().any(|known| message.contains(known)).then_some(Reason::NoLeader)
}

/// The key in `FileGroup::options` that is present if `timezone` comes from the session, not from the statement.
pub const SESSION_TIMEZONE: &str = "timezone_of_session";

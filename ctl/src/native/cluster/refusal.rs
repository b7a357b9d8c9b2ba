//! Why Doris or StarRocks has refused a BACKUP. They give nearly every refusal the same number, so only its text tells. Pure.

use crate::sql::is_job_conflict;
use coffer_stdx::{Error, ErrorKind};

/// What a follower says if it cannot reach the leader, in lower case.
const NOT_FORWARDED: [&str; 6] = [
    "failed to get master client",
    "failed to get leader client",
    "forward to master",
    "forward to leader",
    "ttransportexception",
    "catalog is not ready",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The statement may have reached the leader.
    NoAnswer,
    /// Likewise, but a follower has said so.
    NotForwarded,
    OtherJob,
    /// Every running INSERT OVERWRITE has those.
    TemporaryPartitions,
    /// StarRocks has found nothing in the database that it backs up. It checks that before the privileges on tables.
    Empty,
    Final,
}

impl Refusal {
    pub(super) fn of(error: &Error, database: &str) -> Refusal {
        let text = error.message().to_lowercase();
        match error.kind() {
            kind if kind.is_transient() => Refusal::NoAnswer,
            ErrorKind::Denied => Refusal::Final,
            _ if is_job_conflict(error) => Refusal::OtherJob,
            _ if text.contains("with temp partitions") => Refusal::TemporaryPartitions,
            _ if error.message().contains(&format!("Database: {database} is empty")) => Refusal::Empty,
            _ if NOT_FORWARDED.iter().any(|part| text.contains(part)) => Refusal::NotForwarded,
            _ => Refusal::Final,
        }
    }
}

/// Adds the remedy to the refusal of a table that the product cannot back up, such as an external one.
pub(super) fn with_advice(error: Error) -> Error {
    match error.message().contains("OLAP table") {
        true => Error::new(error.kind(), format!("{error}; leave the table out with --exclude-table DATABASE.TABLE")),
        false => error,
    }
}

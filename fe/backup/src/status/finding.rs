//! One statement about a database's protection, and how urgent it is.

use super::cause::Cause;
use super::origin::Origin;

/// A database's protection status, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Status {
    /// The newest backup is known to be damaged.
    Damaged,
    Unprotected,
    /// The newest backup is too old.
    Overdue,
    /// The repository cannot be read.
    Unknown,
    /// A job is stalled, the last attempt failed, tables are left out, or the repository has other damaged snapshots.
    Warning,
    /// The database has a backup, and no other status applies.
    Ok,
    /// There is nothing to back up.
    Empty,
}

impl Status {
    pub fn name(self) -> &'static str {
        match self {
            Status::Damaged => "DAMAGED",
            Status::Unprotected => "UNPROTECTED",
            Status::Overdue => "OVERDUE",
            Status::Unknown => "UNKNOWN",
            Status::Warning => "WARNING",
            Status::Ok => "OK",
            Status::Empty => "EMPTY",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Finding {
    pub status: Status,
    /// `None` for a mere note.
    pub cause: Option<Cause>,
    pub text: String,
    pub(super) origin: Origin,
}

impl Finding {
    pub(super) fn new(status: Status, cause: Cause, text: impl Into<String>) -> Finding {
        Finding { status, cause: Some(cause), text: text.into(), origin: Origin::Database }
    }

    /// A finding with the status `Warning`.
    pub(super) fn warning(cause: Cause, origin: Origin, text: impl Into<String>) -> Finding {
        Finding::new(Status::Warning, cause, text).about(origin)
    }

    pub(super) fn about(self, origin: Origin) -> Finding {
        Finding { origin, ..self }
    }

    pub(super) fn note(status: Status, text: impl Into<String>) -> Finding {
        Finding { status, cause: None, text: text.into(), origin: Origin::Database }
    }
}

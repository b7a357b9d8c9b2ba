//! Classifies and explains failed requests. No message holds a request's query, which may include a SAS token.

use crate::gateway;
use coffer_proto::trust::Refusal;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind};
use object_store::client::{HttpError, HttpErrorKind};
use std::error::Error as StdError;
use std::fmt;
use std::iter::successors;
use std::time::Duration;

#[derive(Debug, Clone)]
pub(super) enum Failure {
    /// An error response. `code` is Azure's error code, and is empty if something else answered.
    Rejected {
        status: u16,
        code: String,
    },
    Connection(String),
    Stalled(Duration),
    /// A request that cannot be built, or a successful response that cannot be parsed.
    Malformed(String),
    /// A listing has a name that `object_store` cannot represent.
    BadName(String),
}

impl Failure {
    pub(super) fn connection(error: &(dyn StdError + 'static)) -> Failure {
        Failure::Connection(causes(error).last().unwrap_or(error).to_string())
    }

    pub(super) fn malformed(error: impl fmt::Display) -> Failure {
        Failure::Malformed(error.to_string())
    }

    pub(super) fn code(&self) -> &str {
        if let Failure::Rejected { code, .. } = self { code } else { "" }
    }

    /// Whether the same request without the header `Range` may succeed.
    pub(super) fn may_concern_range(&self) -> bool {
        match self {
            Failure::Rejected { status, code } => {
                *status == 416 || code.is_empty() && matches!(status, 400 | 403 | 405 | 501)
            }
            other => matches!(other, Failure::Malformed(_)),
        }
    }

    /// The error for the operation `doing`. Errors that callers handle, such as a missing blob, get no advice.
    pub(super) fn explain(&self, doing: &str) -> Error {
        const UNREACHABLE: &str =
            "Azure Blob Storage is not available; check the endpoint, and that this host can reach it";
        let advice = match self {
            Failure::Rejected { status, code } if code.is_empty() => gateway::advice(*status),
            Failure::Connection(cause) => {
                Refusal::in_text(cause).map(Refusal::advice).or(gateway::connection_advice(cause))
            }
            _ => None,
        };
        let (kind, lead) = match self {
            Failure::Rejected { status, code } => classify(*status, code),
            Failure::Connection(_) | Failure::Malformed(_) => (ErrorKind::Unavailable, UNREACHABLE),
            Failure::Stalled(_) => (ErrorKind::Timeout, UNREACHABLE),
            Failure::BadName(_) => {
                (ErrorKind::Invalid, "A blob's name cannot be listed; move that blob out of the location")
            }
        };
        let reason = match self {
            Failure::Stalled(_) => Some(Reason::TransferStalled),
            _ => (self.code() == "ServerBusy").then_some(Reason::Throttled),
        };
        let error = Error::new(kind, format!("{doing}: {self}")).with_reason(reason);
        match advice {
            Some(advice) => error.with_lead(format_args!("Azure Blob Storage is not available; {advice}")),
            None if lead.is_empty() => error,
            None => error.with_lead(lead),
        }
    }
}

/// Only `BlobNotFound` is `NotFound`, so that a missing container or a proxy's 404 never looks like an empty repository.
fn classify(status: u16, code: &str) -> (ErrorKind, &'static str) {
    match (status, code) {
        (_, "BlobNotFound") => (ErrorKind::NotFound, ""),
        (_, "BlobAlreadyExists" | "ConditionNotMet") => (ErrorKind::AlreadyExists, ""),
        (_, "ContainerNotFound" | "ContainerBeingDeleted") => {
            (ErrorKind::Invalid, "The Azure container does not exist; create it, or correct the location")
        }
        (_, "BlobArchived" | "BlobBeingRehydrated") => (
            ErrorKind::Invalid,
            "The blob is archived; rehydrate it, and exclude the repository from lifecycle rules that archive",
        ),
        (_, "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold" | "LeaseIdMissing" | "SnapshotsPresent") => (
            ErrorKind::Denied,
            "Azure protects the blob; remove its immutability policy, legal hold, lease or blob snapshots",
        ),
        _ if code.starts_with("KeyVault") => (
            ErrorKind::Denied,
            "The account's encryption key cannot be used; enable or recover it in Key Vault, and give the account access to it",
        ),
        (_, "InvalidBlockList") => (
            ErrorKind::Unavailable,
            "Azure discarded the upload, as it does when another writer commits first; try again",
        ),
        // Azurite reports a wrong digest as `InvalidOperation`.
        (400, "Md5Mismatch" | "InvalidOperation") => {
            (ErrorKind::Unavailable, "Azure refused a request that may have been damaged in transit; try again")
        }
        (401 | 403 | 407, _) => (
            ErrorKind::Denied,
            "Azure Blob Storage denied access; check the account key or the SAS token's expiry and permissions, the \
             account's firewall, and this host's clock",
        ),
        (404, "") | (408 | 429 | 500 | 502.., _) => {
            (ErrorKind::Unavailable, "Azure Blob Storage is not available; try again later")
        }
        _ => (ErrorKind::Invalid, "Azure Blob Storage rejected the request; check the endpoint and the location"),
    }
}

fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    successors(Some(error), |error| (*error).source())
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Rejected { status, code } if code.is_empty() => {
                write!(f, "status {status} without an Azure error code")
            }
            Failure::Rejected { status, code } => write!(f, "status {status}, {code}"),
            Failure::Connection(cause) => write!(f, "the connection failed: {cause}"),
            Failure::Stalled(limit) => write!(f, "no progress for {:.0} s", limit.as_secs_f32()),
            Failure::Malformed(cause) | Failure::BadName(cause) => f.write_str(cause),
        }
    }
}

impl StdError for Failure {}

impl From<Failure> for HttpError {
    fn from(failure: Failure) -> HttpError {
        HttpError::new(HttpErrorKind::Unknown, failure)
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        let ours = causes(&error).find_map(|cause| cause.downcast_ref::<Failure>()).cloned();
        ours.unwrap_or_else(|| match error {
            // A folder in an account with a hierarchical namespace.
            object_store::Error::NotFound { .. } => Failure::Rejected { status: 404, code: "BlobNotFound".to_owned() },
            object_store::Error::InvalidPath { source } => Failure::BadName(source.to_string()),
            other => Failure::malformed(other),
        })
    }
}

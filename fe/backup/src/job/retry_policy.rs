//! Classifies task errors and decides how a job reacts to each class. Pure.
//!
//! | class | kinds | snapshot | upload | download, metadata | activate | prepare | cleanup |
//! |---|---|---|---|---|---|---|---|
//! | transient | UNAVAILABLE TIMEOUT LIMIT NOT_LEADER CANCELLED | retry | retry | retry | retry | retry | retry |
//! | bad data | NOT_FOUND CONFLICT CORRUPT | other replica | relink, then other replica | 3 tries | download again, 3 times | fail | 5 tries |
//! | permanent | INVALID NOT_SUPPORTED ALREADY_EXISTS DENIED NO_SPACE BUG | other replica | fail | fail | fail | fail | 5 tries |
//!
//! *Retry*: with exponential backoff up to 30 s, until the job times out; the error is shown meanwhile. *Fail*: the job
//! is cancelled with this error. A verification reports bad data as its result, so any non-transient task error fails
//! it. The same holds for a copy and a drill.
//!
//! A DENIED error counts as transient if the credentials were replaced after the task began ([`with_new_keys`]).

use crate::job::action::Key;
use coffer_stdx::{Error, ErrorKind};

/// Attempts for a download or metadata step that finds corrupt or missing data, since the fault may be in transit.
pub(crate) const BAD_BYTES_TRIES: u32 = 3;
/// Attempts to activate tablets that a backend has lost, for example to a disk failure after the download.
pub(crate) const LOST_TRIES: u32 = 4;
/// Upload attempts on a replica with corrupt or missing files before another replica takes over.
pub(crate) const BAD_REPLICA_TRIES: u32 = 2;
/// Attempts for a cleanup task with non-transient errors. After that the task is skipped and counts as done.
pub(crate) const CLEANUP_TRIES: u32 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Transient,
    BadData,
    /// A retry would fail in the same way.
    Permanent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Retry,
    /// The backend's replicas of the task's tablets are unusable; switch to others.
    OtherReplica,
    /// Recreate the snapshot, which may have been lost, for example with its disk.
    LinkAgain,
    /// Repeat the download, which the backend has lost, for example with its disk.
    DownloadAgain,
    Skip,
    FailJob,
}

pub(crate) fn is_transient(kind: ErrorKind) -> bool {
    class(kind) == Class::Transient
}

/// Makes a DENIED error transient. Used if the repository's properties (credentials) changed after the task began.
pub(crate) fn with_new_keys(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Denied => Error::unavailable(format!("{error} (retrying with the repository's current properties)")),
        _ => error,
    }
}

/// Tasks that the job cancels report no result, so a CANCELLED error has an outside cause and is retried.
fn class(kind: ErrorKind) -> Class {
    use ErrorKind::*;
    match kind {
        Unavailable | Timeout | Limit | NotLeader | Cancelled => Class::Transient,
        NotFound | Conflict | Corrupt => Class::BadData,
        Invalid | NotSupported | AlreadyExists | Denied | NoSpace | Bug => Class::Permanent,
    }
}

/// How the job reacts after `task` failed with `kind`. `failures` counts only non-transient errors.
pub(crate) fn verdict(task: Key, kind: ErrorKind, failures: u32) -> Verdict {
    match (class(kind), task) {
        (Class::Transient, _) => Verdict::Retry,
        (_, Key::Snapshot(_)) => Verdict::OtherReplica,
        (_, Key::Unlink(_) | Key::Release(_) | Key::Leftovers) if failures < CLEANUP_TRIES => Verdict::Retry,
        (_, Key::Unlink(_) | Key::Release(_) | Key::Leftovers) => Verdict::Skip,
        (Class::BadData, Key::Upload(_)) if failures < BAD_REPLICA_TRIES => Verdict::LinkAgain,
        (Class::BadData, Key::Upload(_)) => Verdict::OtherReplica,
        (Class::BadData, Key::Download(_) | Key::Meta | Key::Info) if failures < BAD_BYTES_TRIES => Verdict::Retry,
        (Class::BadData, Key::Activate(_)) if failures < LOST_TRIES => Verdict::DownloadAgain,
        (Class::BadData | Class::Permanent, _) => Verdict::FailJob,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::ids::BackendId;

    const B: BackendId = BackendId(1);

    #[test]
    fn the_transient_class_agrees_with_is_transient() {
        for kind in ErrorKind::ALL {
            assert_eq!(is_transient(kind), kind.is_transient() || kind == ErrorKind::Cancelled, "{kind}");
        }
    }

    #[test]
    fn a_denial_of_replaced_credentials_is_retried() {
        let expired = || Error::denied("ExpiredToken: set a new s3.session_token");
        assert_eq!(verdict(Key::Upload(1), expired().kind(), 1), Verdict::FailJob);
        let renewed = with_new_keys(expired());
        assert_eq!(verdict(Key::Upload(1), renewed.kind(), 1), Verdict::Retry);
        assert!(renewed.message().starts_with(expired().message()), "{renewed}");
        assert_eq!(with_new_keys(Error::no_space("full")), Error::no_space("full"));
    }

    #[test]
    fn every_task_and_class_has_its_verdict() {
        let all = [Key::Snapshot(B), Key::Upload(1), Key::Meta, Key::Info, Key::Prepare(B), Key::Download(1)];
        let all = [&all[..], &[Key::Activate(B), Key::Unlink(1), Key::Release(B), Key::Leftovers]].concat();
        for key in &all {
            assert_eq!(verdict(*key, ErrorKind::Unavailable, 1_000), Verdict::Retry);
            let (bytes, request) = match key {
                Key::Snapshot(_) => ([Verdict::OtherReplica; 4], [Verdict::OtherReplica; 2]),
                Key::Upload(_) => {
                    let other = Verdict::OtherReplica;
                    ([Verdict::LinkAgain, other, other, other], [Verdict::FailJob; 2])
                }
                Key::Download(_) | Key::Meta | Key::Info => {
                    ([Verdict::Retry, Verdict::Retry, Verdict::FailJob, Verdict::FailJob], [Verdict::FailJob; 2])
                }
                Key::Activate(_) => {
                    let again = Verdict::DownloadAgain;
                    ([again, again, again, Verdict::FailJob], [Verdict::FailJob; 2])
                }
                Key::Unlink(_) | Key::Release(_) | Key::Leftovers => ([Verdict::Retry; 4], [Verdict::Retry; 2]),
                _ => ([Verdict::FailJob; 4], [Verdict::FailJob; 2]),
            };
            for (failures, wanted) in (1..).zip(bytes) {
                assert_eq!(verdict(*key, ErrorKind::Corrupt, failures), wanted, "{key} {failures}");
            }
            for (failures, wanted) in (1..).zip(request) {
                assert_eq!(verdict(*key, ErrorKind::Denied, failures), wanted, "{key} {failures}");
            }
        }
        assert_eq!(verdict(Key::Leftovers, ErrorKind::Denied, CLEANUP_TRIES), Verdict::Skip);
    }
}

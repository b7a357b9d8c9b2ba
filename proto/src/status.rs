//! Converts errors to gRPC statuses and back. The exact kind travels by name in the status details. The gRPC code
//! serves other tools, and is the fallback for errors that tonic itself generates.

use crate::channel::HandshakeFailed;
use crate::messages::CATALOG_NOT_READY;
use crate::v1::task_result::Output;
use crate::v1::{PacksChecked, TaskResult, WireError};
use coffer_stdx::error::{Damaged, Reason};
use coffer_stdx::{Error, ErrorKind, Result};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The gRPC metadata key that carries a [`Reason`]. The status details cannot carry it, because release b35f628 expects
/// them to be exactly an [`ErrorKind`] name.
const REASON_KEY: &str = "coffer-reason";

/// The gRPC status code for an error kind.
pub fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::Invalid => Code::InvalidArgument,
        ErrorKind::NotSupported => Code::Unimplemented,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::AlreadyExists => Code::AlreadyExists,
        ErrorKind::Denied => Code::PermissionDenied,
        ErrorKind::Conflict | ErrorKind::NotLeader => Code::FailedPrecondition,
        ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::Timeout => Code::DeadlineExceeded,
        ErrorKind::Limit | ErrorKind::NoSpace => Code::ResourceExhausted,
        ErrorKind::Corrupt => Code::DataLoss,
        ErrorKind::Cancelled => Code::Cancelled,
        ErrorKind::Bug => Code::Internal,
    }
}

fn kind_of(code: Code) -> ErrorKind {
    match code {
        Code::InvalidArgument | Code::OutOfRange => ErrorKind::Invalid,
        Code::Unimplemented => ErrorKind::NotSupported,
        Code::NotFound => ErrorKind::NotFound,
        Code::AlreadyExists => ErrorKind::AlreadyExists,
        Code::PermissionDenied => ErrorKind::Denied,
        Code::FailedPrecondition | Code::Aborted => ErrorKind::Conflict,
        Code::DeadlineExceeded => ErrorKind::Timeout,
        Code::ResourceExhausted => ErrorKind::Limit,
        Code::DataLoss => ErrorKind::Corrupt,
        Code::Ok | Code::Internal => ErrorKind::Bug,
        // A connection that breaks during a call appears as Unknown or Cancelled ("h2 protocol error"). Unauthenticated
        // means a mismatched secret: a configuration problem, often temporary, and unrelated to privileges.
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Unauthenticated => ErrorKind::Unavailable,
    }
}

/// Maximum size of a status message. It travels percent-encoded in a header, at up to three bytes per byte, and headers
/// above 16 KiB close the connection with all its other calls.
const MAX_STATUS_BYTES: usize = 4 << 10;

/// Converts an error to a gRPC status. A long message is shortened in the middle, to keep the operation at its start
/// and the cause at its end.
pub fn to_status(error: &Error) -> Status {
    let mut message = error.message().to_owned();
    if message.len() > MAX_STATUS_BYTES {
        let [from, to] =
            [MAX_STATUS_BYTES / 2, message.len() - MAX_STATUS_BYTES / 2].map(|at| message.floor_char_boundary(at));
        message.replace_range(from..to, " ... ");
    }
    let mut status = Status::with_details(code(error.kind()), message, error.kind().name().as_bytes().to_vec().into());
    if let Some(reason) = error.reason() {
        status.metadata_mut().insert(REASON_KEY, MetadataValue::from_static(reason.name()));
    }
    status
}

/// Whether a status is a transport failure. A peer's own error response has its kind in the details, and is not one.
/// Includes the internal error that h2 reports for a request that races with the peer's shutdown.
pub fn is_transport(status: &Status) -> bool {
    let of_h2 = || status.code() == Code::Internal && status.message().starts_with("h2 protocol error");
    status.details().is_empty()
        && (matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled) || of_h2())
}

/// Converts a gRPC status to an error. `peer` names the remote side, e.g. "backend 10.0.0.1:9050".
pub fn from_status(status: &Status, peer: &str) -> Error {
    match exact_kind(status) {
        Some(kind) => {
            let reason = match status.metadata().get(REASON_KEY) {
                Some(code) => code.to_str().ok().and_then(Reason::from_name),
                None => legacy_reason(kind, status.message()),
            };
            Error::new(kind, status.message()).with_reason(reason)
        }
        None if is_transport(status) => Error::unavailable(format!("{peer}: {}", describe(status))),
        None => Error::new(kind_of(status.code()), format!("{peer}: {}", describe(status))),
    }
}

/// Like [`from_status`], but names `peer` in the peer's own errors too.
pub fn from_status_naming(status: &Status, peer: &str) -> Error {
    let error = from_status(status, peer);
    if exact_kind(status).is_some() { error.while_doing(peer) } else { error }
}

/// The kind of an error that the peer itself returned.
fn exact_kind(status: &Status) -> Option<ErrorKind> {
    std::str::from_utf8(status.details()).ok().and_then(ErrorKind::from_name)
}

/// Infers the reason from the message of an error without a reason code: a status from a release that lacks the code,
/// or a [`WireError`]. Those releases match the same phrases in our messages, so do not reword them while a cluster may
/// still include one.
fn legacy_reason(kind: ErrorKind, message: &str) -> Option<Reason> {
    match kind {
        ErrorKind::Denied => message.contains("was dropped from cluster").then_some(Reason::FrontendDropped),
        ErrorKind::Unavailable | ErrorKind::NotLeader => {
            message.starts_with(CATALOG_NOT_READY).then_some(Reason::NoLeader)
        }
        ErrorKind::AlreadyExists => Some(match message.rsplit_once("status [")?.1.trim_end_matches("].") {
            "PREPARE" => Reason::LabelRunning,
            "PRECOMMITTED" => Reason::LabelPrecommitted,
            _ => Reason::LabelFinished,
        }),
        ErrorKind::Corrupt => {
            message.contains("HDFS has no readable replica of the block").then_some(Reason::BlockMissing)
        }
        _ => None,
    }
}

/// Whether the connection was refused, so the request was never sent.
pub fn is_refused(status: &Status) -> bool {
    io_causes(status).any(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Whether no connection could be opened, so the request was never sent.
pub fn is_unsent(status: &Status) -> bool {
    std::iter::successors(std::error::Error::source(status), |error| (*error).source())
        .any(|error| error.is::<tonic::ConnectError>())
}

/// Whether the connection failed in its TLS handshake.
pub fn is_handshake_failure(status: &Status) -> bool {
    io_causes(status).any(|error| error.get_ref().is_some_and(|inner| inner.is::<HandshakeFailed>()))
}

fn io_causes(status: &Status) -> impl Iterator<Item = &std::io::Error> {
    std::iter::successors(std::error::Error::source(status), |error| (*error).source())
        .filter_map(|error| error.downcast_ref())
}

/// The status details that tell a client to try another peer. This is not an [`ErrorKind`] name, so a client that does
/// not check for it sees [`ErrorKind::Limit`].
const BUSY: &[u8] = b"BUSY";

/// The status for a request that this process has no memory for now. It tells the client to try another peer.
pub fn busy(message: &str) -> Status {
    Status::with_details(Code::ResourceExhausted, message, BUSY.into())
}

/// Whether a status is [`busy`].
pub fn is_busy(status: &Status) -> bool {
    status.details() == BUSY
}

pub(crate) fn describe(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) && cause_text != "transport error" {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    // A plaintext HTTP/2 client reports this text when it misreads a TLS port's response as a frame.
    if text.contains("frame with invalid size") {
        text.push_str(
            "; the peer uses another protocol, perhaps TLS, for which this process has no certificates in [tls]",
        );
    }
    text
}

/// Converts an error to a [`WireError`], for embedding in a protobuf message.
pub fn to_wire(error: &Error) -> WireError {
    WireError { kind: error.kind().name().to_owned(), message: error.message().to_owned() }
}

/// Converts a [`WireError`] back to an error. An unknown kind, from a newer peer, becomes [`ErrorKind::Bug`].
pub fn from_wire(error: &WireError) -> Error {
    let kind = ErrorKind::from_name(&error.kind).unwrap_or(ErrorKind::Bug);
    Error::new(kind, error.message.clone()).with_reason(legacy_reason(kind, &error.message))
}

/// [`Damaged::ArchiveRecord`] in the result of a task.
const ARCHIVE_RECORD: &str = "ARCHIVE_RECORD";

/// Converts the outcome of a backend's task to its result. An error always comes with an output, which carries
/// [`Error::damaged`] and which older leaders ignore.
pub fn to_task_result(id: String, outcome: Result<Output>) -> TaskResult {
    let error = match outcome {
        Ok(output) => return TaskResult { id, error: None, output: Some(output) },
        Err(error) => error,
    };
    let mut named = PacksChecked::default();
    match error.damaged() {
        Some(Damaged::Pack(pack)) => named.suspects.push(pack.clone().into()),
        Some(Damaged::ArchiveRecord) => ARCHIVE_RECORD.clone_into(&mut named.damage),
        _ => {}
    }
    TaskResult { id, error: Some(to_wire(&error)), output: Some(Output::PacksChecked(named)) }
}

/// Reverses [`to_task_result`], given the result's fields.
pub fn from_task_result(error: Option<WireError>, output: Option<Output>) -> Result<Option<Output>> {
    let Some(error) = error else { return Ok(output) };
    let damaged = match output {
        Some(Output::PacksChecked(named)) => match named.suspects.first() {
            Some(pack) => Some(Damaged::Pack(String::from_utf8_lossy(pack).into_owned())),
            None => (named.damage == ARCHIVE_RECORD).then_some(Damaged::ArchiveRecord),
        },
        _ => legacy_damaged(&error.message),
    };
    Err(from_wire(&error).with_damaged(damaged))
}

/// Infers the damaged object from the path in the error of a backend up to 0.2.0.
fn legacy_damaged(message: &str) -> Option<Damaged> {
    // A pack's id has 32 digits, and one more in the archive.
    let is_id = |word: &&str| matches!(word.len(), 32 | 33) && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let below_packs = message.split_once("/packs/").map_or("", |(_, rest)| rest);
    match below_packs.split(|c: char| !c.is_ascii_alphanumeric()).find(is_id) {
        Some(pack) => Some(Damaged::Pack(pack.to_owned())),
        None => message.contains("/archive/").then_some(Damaged::ArchiveRecord),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_survives_the_wire() {
        for kind in ErrorKind::ALL {
            let error = Error::new(kind, "tablet 7 is gone");
            assert_eq!(from_status(&to_status(&error), "peer"), error);
            assert_eq!(from_wire(&to_wire(&error)), error);
        }
    }

    #[test]
    fn busy_is_distinguished_from_other_limit_errors() {
        let status = busy("all memory is taken");
        assert!(is_busy(&status) && !is_busy(&to_status(&Error::limit("slow down"))));
        let error = from_status(&status, "broker h:1");
        assert_eq!((error.kind(), error.message()), (ErrorKind::Limit, "broker h:1: all memory is taken"));
    }

    #[test]
    fn a_closed_connection_is_a_transport_failure() {
        let ended =
            Status::internal("h2 protocol error: http2 error: connection error received: not a result of an error");
        assert!(is_transport(&ended) && is_transport(&Status::unavailable("refused")));
        assert_eq!(from_status(&ended, "broker h:1").kind(), ErrorKind::Unavailable);
        for answered in [Status::internal("panicked"), to_status(&Error::bug("h2 protocol error")), busy("full")] {
            assert!(!is_transport(&answered), "{answered}");
        }
    }

    #[test]
    fn foreign_statuses_name_the_peer() {
        let error = from_status(&Status::unavailable("connection refused"), "broker h:1");
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert_eq!(error.message(), "broker h:1: connection refused");
    }

    #[test]
    fn a_long_message_fits_into_a_header_and_keeps_both_ends() {
        let status = to_status(&Error::not_found(format!("table '{}' is unknown", "é".repeat(60_000))));
        assert!(status.message().starts_with("table 'é") && status.message().ends_with("é' is unknown"));
        assert!(status.into_http::<()>().headers()["grpc-message"].len() < 14 << 10);
    }

    #[test]
    fn every_reason_survives_the_headers_and_leaves_details_and_message_unchanged() {
        for reason in Reason::ALL {
            let error = Error::denied("any wording").with_reason(*reason);
            let received = Status::from_header_map(to_status(&error).into_http::<()>().headers()).unwrap();
            assert_eq!(from_status(&received, "peer"), error);
            assert_eq!((received.details(), received.message()), (b"DENIED".as_slice(), "any wording"));
        }
    }

    #[test]
    fn errors_without_a_code_are_classified_by_the_wording_of_b35f628() {
        let label = |state: &str| {
            Error::already_exists(format!("Label [l] has already been used, relate to txn [7], status [{state}]."))
        };
        for (error, reason) in [
            (Error::denied("frontend 7 was dropped from cluster c"), Some(Reason::FrontendDropped)),
            (Error::conflict("frontend 7 was dropped from cluster c"), None),
            (Error::not_leader("Node catalog is not ready, please wait for a while."), Some(Reason::NoLeader)),
            (Error::corrupt("HDFS has no readable replica of the block; see hdfs fsck"), Some(Reason::BlockMissing)),
            (label("PREPARE"), Some(Reason::LabelRunning)),
            (label("PRECOMMITTED"), Some(Reason::LabelPrecommitted)),
            (label("COMMITTED"), Some(Reason::LabelFinished)),
            (label("VISIBLE"), Some(Reason::LabelFinished)),
        ] {
            assert_eq!(from_status(&to_status(&error), "peer").reason(), reason, "{error}");
            assert_eq!(from_wire(&to_wire(&error)).reason(), reason, "{error}");
        }
    }

    #[test]
    fn an_unknown_code_is_not_guessed_from_the_message() {
        let mut status = to_status(&Error::denied("backend 7 was dropped from cluster c"));
        status.metadata_mut().insert(REASON_KEY, MetadataValue::from_static("FROM_A_NEWER_RELEASE"));
        assert_eq!(from_status(&status, "peer").reason(), None);
    }

    #[test]
    fn a_task_result_carries_the_damaged_object_whatever_the_message_says() {
        use prost::Message;
        for damaged in [None, Some(Damaged::Pack("ab".repeat(16))), Some(Damaged::ArchiveRecord)] {
            let error = Error::corrupt(format!("r/archive/1/packs/cd/{}", "cd".repeat(16))).with_damaged(damaged);
            let sent = to_task_result("download/1/1".to_owned(), Err(error.clone())).encode_to_vec();
            let received = TaskResult::decode(sent.as_slice()).unwrap();
            assert_eq!(from_task_result(received.error, received.output), Err(error));
        }
    }

    #[test]
    fn an_older_backend_names_the_damaged_object_by_its_path() {
        let (pack, archived) = ("0f".repeat(16), "0f".repeat(16) + "a");
        for (message, damaged) in [
            (format!("read pack 'r/packs/0f0f0f0f0f0f0f0f/0f/{pack}': gone"), Some(Damaged::Pack(pack))),
            (format!("pack 'r/archive/0f0f0f0f0f0f0f0f/packs/0f/{archived}' was cut"), Some(Damaged::Pack(archived))),
            ("read 'r/archive/0f0f0f0f0f0f0f0f/records/0000000001'".to_owned(), Some(Damaged::ArchiveRecord)),
            ("read 'r/__ss_l/__manifest_1'".to_owned(), None),
        ] {
            let error = from_task_result(Some(to_wire(&Error::corrupt(message))), None).unwrap_err();
            assert_eq!(error.damaged(), damaged.as_ref(), "{error}");
        }
    }

    #[test]
    fn the_peer_is_named_once_and_the_reason_stays() {
        let own = to_status(&Error::corrupt("bad").with_reason(Reason::BlockMissing));
        let error = from_status_naming(&own, "broker h:1");
        assert_eq!((error.message(), error.reason()), ("broker h:1: bad", Some(Reason::BlockMissing)));
        assert_eq!(from_status_naming(&Status::unavailable("down"), "broker h:1").message(), "broker h:1: down");
    }

    #[test]
    fn a_failed_handshake_is_recognized_by_its_cause() {
        let caused_by = |cause: std::io::Error| {
            let mut status = Status::unavailable("TLS handshake");
            status.set_source(std::sync::Arc::new(cause));
            status
        };
        let reset = || std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert!(is_handshake_failure(&caused_by(std::io::Error::other(HandshakeFailed(reset())))));
        assert!(!is_handshake_failure(&caused_by(reset())));
    }
}

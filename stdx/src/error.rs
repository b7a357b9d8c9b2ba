//! The shared error type. Its kind tells the caller what to do, and determines retries, the gRPC status
//! (`coffer_proto::status`) and the MySQL error number (`fe::mysql::errors`).
//!
//! A message states what failed, on which object, why and, where helpful, what to do. Add context with
//! [`Context::context`]. Messages never contain secrets.
//!
//! An error that an operator must act on has the form `<lead sentence> Details: <chain>`; see [`Error::with_lead`]. The
//! lead is part of the text, so it survives gRPC statuses and job records.

use std::fmt;

/// `Result` with our [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Ends the lead sentence of a message and starts its details. The console splits messages at it.
const DETAILS: &str = ". Details: ";

/// The class of an error, which tells the caller what to do. Exhaustive, so that every match must handle a new kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// The request is invalid and must be corrected.
    Invalid,
    /// The statement, property or format is recognised but not supported.
    NotSupported,
    /// The object does not exist.
    NotFound,
    /// The object already exists.
    AlreadyExists,
    /// Access was denied: use other credentials, or grant the privilege.
    Denied,
    /// Another operation or state conflicts with the request: wait for it or cancel it.
    Conflict,
    /// This node is not the leader: retry on the leader.
    NotLeader,
    /// Try again later: a peer is down, slow or unreachable.
    Unavailable,
    /// The operation timed out.
    Timeout,
    /// A limit was reached: slow down, or raise the limit.
    Limit,
    /// No space left: free or add space.
    NoSpace,
    /// Stored bytes differ from what was written: stop, and keep the damaged data for diagnosis.
    Corrupt,
    /// The operation was cancelled on request: stop quietly.
    Cancelled,
    /// A defect in Coffer, which should be reported.
    Bug,
}

impl ErrorKind {
    /// All kinds, in declaration order.
    pub const ALL: [ErrorKind; 14] = [
        ErrorKind::Invalid,
        ErrorKind::NotSupported,
        ErrorKind::NotFound,
        ErrorKind::AlreadyExists,
        ErrorKind::Denied,
        ErrorKind::Conflict,
        ErrorKind::NotLeader,
        ErrorKind::Unavailable,
        ErrorKind::Timeout,
        ErrorKind::Limit,
        ErrorKind::NoSpace,
        ErrorKind::Corrupt,
        ErrorKind::Cancelled,
        ErrorKind::Bug,
    ];

    /// The stable name used on the wire and in job records.
    pub fn name(self) -> &'static str {
        match self {
            ErrorKind::Invalid => "INVALID",
            ErrorKind::NotSupported => "NOT_SUPPORTED",
            ErrorKind::NotFound => "NOT_FOUND",
            ErrorKind::AlreadyExists => "ALREADY_EXISTS",
            ErrorKind::Denied => "DENIED",
            ErrorKind::Conflict => "CONFLICT",
            ErrorKind::NotLeader => "NOT_LEADER",
            ErrorKind::Unavailable => "UNAVAILABLE",
            ErrorKind::Timeout => "TIMEOUT",
            ErrorKind::Limit => "LIMIT",
            ErrorKind::NoSpace => "NO_SPACE",
            ErrorKind::Corrupt => "CORRUPT",
            ErrorKind::Cancelled => "CANCELLED",
            ErrorKind::Bug => "BUG",
        }
    }

    /// The kind with this [`ErrorKind::name`].
    pub fn from_name(name: &str) -> Option<ErrorKind> {
        ErrorKind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether an unchanged retry of the request may succeed later.
    pub fn is_transient(self) -> bool {
        match self {
            ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Limit | ErrorKind::NotLeader => true,
            ErrorKind::Invalid
            | ErrorKind::NotSupported
            | ErrorKind::NotFound
            | ErrorKind::AlreadyExists
            | ErrorKind::Denied
            | ErrorKind::Conflict
            | ErrorKind::NoSpace
            | ErrorKind::Corrupt
            | ErrorKind::Cancelled
            | ErrorKind::Bug => false,
        }
    }
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A specific cause that a caller acts on, where the [`ErrorKind`] is too broad. Match on this, not on the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The calling frontend was dropped from the cluster and must shut down.
    FrontendDropped,
    /// No leader could be reached.
    NoLeader,
    /// The label belongs to a load that is still running.
    LabelRunning,
    /// The label belongs to a precommitted two-phase load.
    LabelPrecommitted,
    /// The label belongs to a committed load.
    LabelFinished,
    /// HDFS found no DataNode with room for a block; another attempt may find one.
    BlockNotPlaced,
    /// The key of an encrypted repository is missing or wrong.
    EncryptionKey,
    /// HDFS has no readable replica of a block, which may return with its DataNode or disk.
    BlockMissing,
    /// A restore needs an object that is missing or damaged. [`Error::damaged`] may say which.
    SnapshotDamaged,
    /// The HDFS NameNode is in safe mode, and refuses every change until that ends.
    SafeMode,
    /// A request to a storage was sent, but its bytes stopped moving.
    TransferStalled,
    /// A storage asks its client to slow down.
    Throttled,
    /// A storage has no property of the name that the message quotes.
    UnknownProperty,
    /// S3 Object Lock protects a version of the object that was to be deleted.
    ObjectLocked,
}

impl Reason {
    /// Every reason.
    pub const ALL: &[Reason] = &[
        Reason::FrontendDropped,
        Reason::NoLeader,
        Reason::LabelRunning,
        Reason::LabelPrecommitted,
        Reason::LabelFinished,
        Reason::BlockNotPlaced,
        Reason::EncryptionKey,
        Reason::BlockMissing,
        Reason::SnapshotDamaged,
        Reason::SafeMode,
        Reason::TransferStalled,
        Reason::Throttled,
        Reason::UnknownProperty,
        Reason::ObjectLocked,
    ];

    /// The stable code used on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Reason::FrontendDropped => "FRONTEND_DROPPED",
            Reason::NoLeader => "NO_LEADER",
            Reason::LabelRunning => "LABEL_RUNNING",
            Reason::LabelPrecommitted => "LABEL_PRECOMMITTED",
            Reason::LabelFinished => "LABEL_FINISHED",
            Reason::BlockNotPlaced => "BLOCK_NOT_PLACED",
            Reason::EncryptionKey => "ENCRYPTION_KEY",
            Reason::BlockMissing => "BLOCK_MISSING",
            Reason::SnapshotDamaged => "SNAPSHOT_DAMAGED",
            Reason::SafeMode => "SAFE_MODE",
            Reason::TransferStalled => "TRANSFER_STALLED",
            Reason::Throttled => "THROTTLED",
            Reason::UnknownProperty => "UNKNOWN_PROPERTY",
            Reason::ObjectLocked => "OBJECT_LOCKED",
        }
    }

    /// The reason with this [`Reason::name`].
    pub fn from_name(name: &str) -> Option<Reason> {
        Reason::ALL.iter().copied().find(|reason| reason.name() == name)
    }
}

/// The object of a repository that an error found missing or corrupt.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Damaged {
    /// The pack with this id, in hexadecimal.
    Pack(String),
    /// A record of the archive.
    ArchiveRecord,
}

/// An error with a kind and a one-sentence, human-readable message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    number: u16,
    reason: Option<Reason>,
    damaged: Option<Box<Damaged>>,
}

impl Error {
    /// An error of `kind`. `message` starts lower case or with a name and has no full stop.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Error {
        Error { kind, message: message.into(), number: 0, reason: None, damaged: None }
    }

    /// Attaches a MySQL error number, which is not sent to other processes. With 0, it is derived from the error kind.
    pub fn numbered(mut self, number: u16) -> Error {
        self.number = number;
        self
    }

    /// The number given by [`Error::numbered`], or 0.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Attaches a reason code, which survives [`Context::context`] and gRPC statuses.
    pub fn with_reason(mut self, reason: impl Into<Option<Reason>>) -> Error {
        self.reason = reason.into();
        self
    }

    /// The code given by [`Error::with_reason`].
    pub fn reason(&self) -> Option<Reason> {
        self.reason
    }

    /// Names the object that was being read, if the error is of kind `NotFound` or `Corrupt`. It survives
    /// [`Context::context`] and the result of a backend's task, but not a gRPC status.
    pub fn with_damaged(mut self, object: impl Into<Option<Damaged>>) -> Error {
        if matches!(self.kind, ErrorKind::NotFound | ErrorKind::Corrupt) {
            self.damaged = object.into().map(Box::new);
        }
        self
    }

    /// The object given by [`Error::with_damaged`].
    pub fn damaged(&self) -> Option<&Damaged> {
        self.damaged.as_deref()
    }

    /// The error's kind.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The human-readable message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Puts `sentence`, which says what failed and what to do, before the message. It has no full stop. An error that
    /// already has a lead keeps it, because that one is closer to the cause.
    pub fn with_lead(mut self, sentence: impl fmt::Display) -> Error {
        if self.lead().is_none() {
            self.message = format!("{sentence}{DETAILS}{}", self.message);
        }
        self
    }

    /// The sentence given by [`Error::with_lead`].
    pub fn lead(&self) -> Option<&str> {
        self.message.split_once(DETAILS).map(|(lead, _)| lead)
    }

    /// The message without its lead.
    pub fn details(&self) -> &str {
        self.message.split_once(DETAILS).map_or(&self.message, |(_, details)| details)
    }

    /// Adds the operation that failed, as [`Context::context`] does.
    pub fn while_doing(self, doing: &str) -> Error {
        let details = self.details();
        let message = match self.lead() {
            Some(lead) if !doing.starts_with(char::is_uppercase) => match repeats_path(doing, details) {
                true => return self,
                false => format!("{lead}{DETAILS}{doing}: {details}"),
            },
            _ => format!("{doing}: {}", self.message),
        };
        Error { message, ..self }
    }
}

/// Whether `doing` ends with a quoted path that `details` already names.
fn repeats_path(doing: &str, details: &str) -> bool {
    let quoted = doing.strip_suffix('\'').and_then(|rest| rest.rsplit_once('\''));
    quoted.is_some_and(|(_, path)| path.contains('/') && details.contains(path))
}

macro_rules! constructors {
    ($($name:ident => $kind:ident),* $(,)?) => {
        impl Error {
            $(
                #[doc = concat!("An error of kind [`ErrorKind::", stringify!($kind), "`].")]
                pub fn $name(message: impl Into<String>) -> Error {
                    Error::new(ErrorKind::$kind, message)
                }
            )*
        }
    };
}

constructors! {
    invalid => Invalid,
    not_supported => NotSupported,
    not_found => NotFound,
    already_exists => AlreadyExists,
    denied => Denied,
    conflict => Conflict,
    not_leader => NotLeader,
    unavailable => Unavailable,
    timeout => Timeout,
    limit => Limit,
    no_space => NoSpace,
    corrupt => Corrupt,
    cancelled => Cancelled,
    bug => Bug,
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        use std::io::ErrorKind as Io;
        let kind = match error.kind() {
            Io::NotFound => ErrorKind::NotFound,
            Io::AlreadyExists => ErrorKind::AlreadyExists,
            Io::PermissionDenied | Io::ReadOnlyFilesystem => ErrorKind::Denied,
            Io::StorageFull | Io::QuotaExceeded => ErrorKind::NoSpace,
            Io::TimedOut => ErrorKind::Timeout,
            Io::InvalidInput | Io::InvalidFilename | Io::NotADirectory | Io::IsADirectory => ErrorKind::Invalid,
            Io::InvalidData | Io::UnexpectedEof => ErrorKind::Corrupt,
            _ => ErrorKind::Unavailable,
        };
        let advice = match error.kind() {
            Io::ReadOnlyFilesystem => "; under systemd the unit may write only to what ReadWritePaths= names",
            _ => "",
        };
        Error::new(kind, format!("{error}{advice}"))
    }
}

/// Prefixes an error's message with the operation that failed, keeping the error's kind.
pub trait Context<T> {
    /// Prefixes the message with `doing()` and a colon. If the error has a lead, `doing()` goes before the details
    /// instead, unless it starts with a capital letter, as the phrases do that clients expect at the start.
    fn context<S: Into<String>>(self, doing: impl FnOnce() -> S) -> Result<T>;
}

impl<T, E: Into<Error>> Context<T> for std::result::Result<T, E> {
    fn context<S: Into<String>>(self, doing: impl FnOnce() -> S) -> Result<T> {
        self.map_err(|error| error.into().while_doing(&doing().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_name_that_reads_back() {
        for kind in ErrorKind::ALL {
            assert_eq!(ErrorKind::from_name(kind.name()), Some(kind));
        }
        assert_eq!(ErrorKind::from_name("nonsense"), None);
    }

    #[test]
    fn context_keeps_the_kind_and_names_the_object() {
        let failed: std::result::Result<(), _> = Err(std::io::Error::from(std::io::ErrorKind::PermissionDenied));
        let error = failed.context(|| "open /x").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied);
        assert!(error.message().starts_with("open /x: "));
    }

    #[test]
    fn the_lead_stays_first_and_a_path_is_named_once() {
        let error = Error::no_space("put s3://b/r/pack: 507").with_lead("The bucket is full; free space").numbered(7);
        let error = error.while_doing("write 'r/pack'").while_doing("backend 1").with_lead("Something failed");
        assert_eq!(error.message(), "The bucket is full; free space. Details: backend 1: put s3://b/r/pack: 507");
        assert_eq!((error.kind(), error.number()), (ErrorKind::NoSpace, 7));
        let received = Error::new(error.kind(), error.message()).while_doing("Failed to create repository");
        assert_eq!(received.lead(), Some("Failed to create repository: The bucket is full; free space"));
        assert_eq!(received.details(), error.details());
    }

    #[test]
    fn only_damage_names_a_damaged_object() {
        let error = Error::corrupt("bad").with_damaged(Damaged::ArchiveRecord).while_doing("read").with_lead("Stop");
        assert_eq!(error.damaged(), Some(&Damaged::ArchiveRecord));
        assert_eq!(Error::timeout("slow").with_damaged(Damaged::ArchiveRecord).damaged(), None);
    }
}

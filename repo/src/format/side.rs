//! The table of *side objects*: the markers, leases and hints, which hold neither backups nor keys.
//!
//! `Repository::read_side` takes its size limit, its hash check and its treatment of failures from a row. The tests compare
//! every column with section 21 of `FORMAT.md`, and the paths with the tree in section 1. [`crate::delays`] explains the
//! ages in the last column.

use crate::format::checksum::Checksum;
use crate::format::info::to_json_within;
use bytes::Bytes;
use coffer_stdx::{Error, ErrorKind, Result};
use serde::Serialize;

/// How one kind of side object is read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Side {
    /// The most that a reader accepts; 0 if only the name is read.
    pub(crate) max_bytes: u64,
    hash: Hash,
    /// The failures that make the object *unreadable*. Any other failure ends the operation.
    faults: Faults,
    meaning: Meaning,
}

/// Where the name has the BLAKE3 of the content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hash {
    None,
    /// After the last dot or slash.
    Last,
    /// Anywhere and in any case, so that the object still counts after a tool has renamed it.
    Anywhere,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Faults {
    None,
    /// The object does not decrypt, or does not match its hash.
    Corrupt,
    CorruptOrTooLarge,
    CorruptOrUnsupported,
    /// Every failure that is not transient, such as a missing permission.
    Lasting,
}

/// What an unreadable object stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Meaning {
    /// Only the name is read.
    NotRead,
    /// The reader gets an error.
    Fails,
    /// The object counts as absent.
    Ignored,
    /// Its subject counts as damaged.
    Damage,
    /// What it records counts as unknown, which differs from absent.
    Unknown,
    /// Any snapshot or pack may be in use.
    ProtectsAll,
    /// Readers skip it, and the next writer replaces it.
    Replaced,
}

/// Defines a constant for each kind that has a name. The paths and the last two columns describe the protocols, and only
/// the tests use them.
macro_rules! side_objects {
    ($($($name:ident =)? [$($path:literal),+] $bytes:expr, $hash:ident, $faults:ident, $meaning:ident, $copied:literal, $deleted:literal;)+) => {
        $(side_objects!(@constant $($name)? = side_objects!(@row $bytes, $hash, $faults, $meaning));)+

        #[cfg(test)]
        const TABLE: &[(&[&str], Side, &str, &str)] =
            &[$((&[$($path),+], side_objects!(@row $bytes, $hash, $faults, $meaning), $copied, $deleted)),+];
    };
    (@row $bytes:expr, $hash:ident, $faults:ident, $meaning:ident) => {
        Side { max_bytes: $bytes, hash: Hash::$hash, faults: Faults::$faults, meaning: Meaning::$meaning }
    };
    (@constant $name:ident = $row:expr) => { pub(crate) const $name: Side = $row; };
    (@constant = $row:expr) => { const _: Side = $row; };
}

// Columns: paths, size limit, hash, faults, meaning when unreadable, whether it is copied, and who deletes it when.
side_objects! {
    LOCK_POLICY = ["__probe_locks"]
        4 << 10, None, Lasting, Unknown, "no", "nobody";
    ["__probe_copies"]
        0, None, None, NotRead, "no", "nobody";
    WRITE_TEST = ["__probe_<32 hex digits>"]
        64 << 10, None, None, Fails, "no", "its writer at once; a prune after a day";
    DROP_MARKER = ["__ss_<label>/__drop_<timestamp>.<b3>"]
        64 << 20, Last, Corrupt, Damage, "no", "a drop that refuses; a sweep, last";
    LEASE = ["leases/<lease name>"]
        1 << 20, None, Lasting, ProtectsAll, "no", "its job at the end; a prune once it has expired";
    INTENT = ["deleting/<b3>"]
        16 << 20, Anywhere, Corrupt, Ignored, "no", "its sweep; another once its objects are gone, in some cases after 7 days";
    ["holds/<label>/<timestamp>"]
        0, None, None, NotRead, "yes", "whoever releases the hold";
    HEALTH_RECORD = ["verification/<b3>"]
        64 << 20, Last, Lasting, Unknown, "only wrong rows", "the writer of a record that replaces it";
    UNCONFIRMED = ["verification/unconfirmed.<b3>"]
        4 << 10, None, Lasting, Ignored, "no", "its copy after the last check; a health record's writer after a day, if it reveals nothing";
    REWRITE = ["verification/rewrite.<16 hex digits>"]
        4 << 10, None, Lasting, Unknown, "no", "its writer after locking; a copy or verification after a day, if no lock is missing";
    SEGMENT_DAMAGE = ["archive/<prefix>/damage"]
        64 << 20, None, CorruptOrUnsupported, Damage, "no", "a verification that finds the segment intact; a prune with the segment";
    ["archive/<prefix>/expired"]
        0, None, None, NotRead, "no", "a prune, after the segment's records";
    ["archive/renames/<prefix>/<number>"]
        0, None, None, NotRead, "written anew", "a prune with the segment";
    ["archive/misdated/segments/<prefix>/<side>.<ms>", "archive/misdated/snapshots/<label>/<side>.<ms>.<timestamp>"]
        0, None, None, NotRead, "yes", "a prune once its subject is gone";
    ["archive/misdated/corrections/<cluster id>/ahead.<ms>.<next id>.<start ms>.<end ms>", "archive/misdated/corrections/<cluster id>/behind.<ms>.<first id>.<next id>.<end ms>"]
        0, None, None, NotRead, "yes", "nobody";
    ["archive/misdated/lags/<cluster id>/<start ms>.<end ms>.<late ms>.<early ms>"]
        0, None, None, NotRead, "yes", "a prune once another one covers it";
    ["archive/cuts/<prefix>"]
        0, None, None, NotRead, "yes", "a copy that brings the end; a prune with the segment, or after 7 days without one";
    SEGMENT_MARKER = ["archive/cuts/<prefix>_<number>", "__coffer_repository_.promised/<prefix>"]
        64 << 10, None, CorruptOrTooLarge, Ignored, "written anew", "a prune, before the segment's records; the writer of a later end marker";
    LOG_BATCH = ["__coffer_repository_.log/<day>/<ms>.<ms>.<b3>"]
        16 << 20, Last, None, Fails, "yes", "a writer of the log, beyond the last 400 days";
    INDEX_BATCH = ["__coffer_repository_.index/<b3>"]
        64 << 20, Last, Lasting, Replaced, "no", "a writer of the index, after it has written the entries anew";
    BASELINE = ["__coffer_repository_.verified/<b3>.<b3>"]
        256 << 20, Last, Lasting, Ignored, "no", "its schedule's next verification; that of another schedule after 60 days";
    ["__coffer_repository_.native/<marker>"]
        0, None, None, NotRead, "no", "`cofferctl native`, once the marker no longer applies";
}

impl Side {
    /// The object's content. Fails if readers would refuse its size; `what` names it in that error.
    pub(crate) fn encode<T: Serialize>(self, value: &T, what: &str) -> Result<Vec<u8>> {
        to_json_within(value, self.max_bytes, what)
    }

    /// Applies this row to the outcome of reading `path`. `None` means that the object is absent or counts as absent. An
    /// inner error means that it is unreadable, and the caller must act on the row's meaning.
    pub(crate) fn interpret(self, path: &str, read: Result<Bytes>) -> Result<Option<Result<Bytes>>> {
        let error = match read {
            Ok(bytes) if self.hash.matches(path, &bytes) => return Ok(Some(Ok(bytes))),
            Ok(_) => Error::corrupt(format!("'{path}' does not match the BLAKE3 in its name")),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => error,
        };
        match self.meaning {
            _ if !self.faults.contains(error.kind()) => Err(error),
            Meaning::NotRead | Meaning::Fails => Err(error),
            Meaning::Ignored => {
                tracing::warn!(path, %error, "ignoring an unreadable object");
                Ok(None)
            }
            Meaning::Damage | Meaning::Unknown | Meaning::ProtectsAll | Meaning::Replaced => Ok(Some(Err(error))),
        }
    }
}

impl Hash {
    fn matches(self, path: &str, bytes: &[u8]) -> bool {
        match self {
            Hash::None => true,
            Hash::Last => {
                path.rsplit(['/', '.']).next().and_then(|last| last.parse().ok()) == Some(Checksum::of(bytes))
            }
            Hash::Anywhere => path.to_lowercase().contains(&Checksum::of(bytes).to_string()),
        }
    }
}

impl Faults {
    fn contains(self, kind: ErrorKind) -> bool {
        match self {
            Faults::None => false,
            Faults::Corrupt => kind == ErrorKind::Corrupt,
            Faults::CorruptOrTooLarge => matches!(kind, ErrorKind::Corrupt | ErrorKind::Limit),
            Faults::CorruptOrUnsupported => matches!(kind, ErrorKind::Corrupt | ErrorKind::NotSupported),
            Faults::Lasting => !kind.is_transient(),
        }
    }
}

#[cfg(test)]
mod tests;

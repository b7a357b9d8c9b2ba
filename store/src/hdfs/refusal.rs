//! Recognizes the exceptions with which a working NameNode refuses a request for good. Pure.

use coffer_stdx::ErrorKind::{self, Denied, Invalid, NoSpace, NotSupported};

const READ_ONLY: &str = "This HDFS folder is read-only; use CREATE READ ONLY REPOSITORY, or write to another folder";
const HAS_SNAPSHOTS: &str = "HDFS snapshots protect this folder; ask the administrator of HDFS to delete them";
const BLOCK_SIZE: &str = "The NameNode does not allow this block size; change the property dfs.blocksize";
const REPLICATION: &str = "The NameNode does not allow this number of replicas; change the property dfs.replication";
const TOO_MANY_FILES: &str =
    "The NameNode allows no more files; delete some, or ask its administrator to raise the limit";
const ENCRYPTION_ZONE: &str = "HDFS encryption zones are not supported; choose a folder outside them";

const BY_CLASS: [(&str, ErrorKind, &str); 4] = [
    ("SnapshotAccessControlException", Denied, READ_ONLY),
    ("SnapshotException", Denied, HAS_SNAPSHOTS),
    ("MaxDirectoryItemsExceededException", NoSpace, TOO_MANY_FILES),
    ("UnknownCryptoProtocolVersionException", NotSupported, ENCRYPTION_ZONE),
];

/// Refusals that come as a plain `IOException`.
const BY_TEXT: [(&str, ErrorKind, &str); 8] = [
    ("read only mount point", Denied, READ_ONLY),
    ("is snapshottable", Denied, HAS_SNAPSHOTS),
    ("Specified block size", Invalid, BLOCK_SIZE),
    ("maximum number of blocks", Invalid, BLOCK_SIZE),
    ("Requested replication", Invalid, REPLICATION),
    ("Pathname too long", Invalid, "The path is too long for HDFS; choose a shorter location"),
    ("configured number of objects", NoSpace, TOO_MANY_FILES),
    ("encryption zone", NotSupported, ENCRYPTION_ZONE),
];

/// The error kind and the lead sentence for an exception with this short class name and text.
pub(super) fn permanent(class: &str, text: &str) -> Option<(ErrorKind, &'static str)> {
    let by_text = || BY_TEXT.iter().find(|(part, ..)| class == "IOException" && text.contains(part));
    BY_CLASS.iter().find(|(name, ..)| *name == class).or_else(by_text).map(|(_, kind, lead)| (*kind, *lead))
}

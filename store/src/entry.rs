//! Entries of a listing that includes unreadable items, and their protobuf conversions.

use crate::{Child, ChildStream, ObjectInfo, ObjectStream, path};
use coffer_proto::v1;
use coffer_stdx::Result;
use futures::future::ready;
use futures::{Stream, StreamExt, TryStreamExt};
use std::pin::Pin;

/// The stream returned by [`crate::Store::entries`]. It ends after an error.
pub type EntryStream = Pin<Box<dyn Stream<Item = Result<Entry>> + Send>>;

/// Anything that exists in a folder, except temporary files and empty folders.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Entry {
    /// An object.
    Object(ObjectInfo),
    /// A folder, in a listing that is not recursive.
    Folder(String),
    /// An unreadable entry, such as a broken link or a name that is not a valid object path.
    Unreadable {
        /// The path below the location, for display only.
        path: String,
        /// False if the entry may be a folder with other entries below it.
        is_leaf: bool,
        /// Why it cannot be read.
        reason: String,
    },
}

impl Entry {
    /// The path below the location.
    pub fn path(&self) -> &str {
        match self {
            Entry::Object(ObjectInfo { path, .. }) | Entry::Folder(path) | Entry::Unreadable { path, .. } => path,
        }
    }

    /// Converts `child` to an entry, which is unreadable if its path is invalid. `None` for a temporary file.
    pub(crate) fn checked(child: Child) -> Option<Entry> {
        if child.path().rsplit('/').next().is_some_and(|name| name.starts_with(path::TEMPORARY)) {
            return None;
        }
        Some(match path::fault(child.path()) {
            None => child.into(),
            Some(fault) => Entry::Unreadable {
                path: child.path().replace(char::is_control, "\u{fffd}"),
                is_leaf: matches!(child, Child::Object(_)),
                reason: format!("its path {fault}"),
            },
        })
    }
}

impl From<Child> for Entry {
    fn from(child: Child) -> Entry {
        match child {
            Child::Object(info) => Entry::Object(info),
            Child::Folder(path) => Entry::Folder(path),
        }
    }
}

impl From<Entry> for v1::FolderEntry {
    fn from(entry: Entry) -> v1::FolderEntry {
        match entry {
            Entry::Object(ObjectInfo { path, bytes, modified_ms }) => {
                v1::FolderEntry { path, bytes, modified_ms, ..v1::FolderEntry::default() }
            }
            Entry::Folder(path) => v1::FolderEntry { path, folder: true, ..v1::FolderEntry::default() },
            Entry::Unreadable { path, is_leaf, reason } => {
                v1::FolderEntry { path, folder: !is_leaf, unreadable: reason, ..v1::FolderEntry::default() }
            }
        }
    }
}

impl From<v1::FolderEntry> for Entry {
    fn from(entry: v1::FolderEntry) -> Entry {
        let v1::FolderEntry { path, bytes, modified_ms, folder, unreadable } = entry;
        match folder {
            _ if !unreadable.is_empty() => Entry::Unreadable { path, is_leaf: !folder, reason: unreadable },
            true => Entry::Folder(path),
            false => Entry::Object(ObjectInfo { path, bytes, modified_ms }),
        }
    }
}

pub(crate) fn objects(entries: EntryStream) -> ObjectStream {
    entries.try_filter_map(|entry| ready(Ok(if let Entry::Object(info) = entry { Some(info) } else { None }))).boxed()
}

pub(crate) fn children(entries: EntryStream) -> ChildStream {
    let readable = |entry| match entry {
        Entry::Object(info) => Some(Child::Object(info)),
        Entry::Folder(path) => Some(Child::Folder(path)),
        Entry::Unreadable { .. } => None,
    };
    entries.try_filter_map(move |entry| ready(Ok(readable(entry)))).boxed()
}

//! Decides whether a renamed or foreign entry in a repository may be a snapshot. Pure.
//!
//! Copy tools and people rename, move and link a repository's folders. An unreadable entry that may be a snapshot is a
//! [`Stray`], and no pack is deleted while one exists. Files that desktops and storage tools leave behind are *litter*
//! and are ignored.

use crate::format::layout::{Layout, ObjectKind, SNAPSHOT_PREFIX, SnapshotObject, timestamp_in};
use coffer_store::Entry;
use std::collections::BTreeSet;

/// Substrings that identify snapshot folders and objects even after most kinds of renaming.
const SNAPSHOT_SUBSTRINGS: [&str; 4] = [SNAPSHOT_PREFIX, "__info", "__manifest", "__meta"];
/// Files and folders that operating systems, file servers and copy tools create, in lower case.
const LITTER: [&str; 27] = [
    "#recycle",
    "#snapshot",
    "$recycle.bin",
    ".appledouble",
    ".bzempty",
    ".directory",
    ".ds_store",
    ".fseventsd",
    ".gitkeep",
    ".keep",
    ".localized",
    ".snapshot",
    ".snapshots",
    ".spotlight-v100",
    ".stfolder",
    ".temporaryitems",
    ".zfs",
    "@eadir",
    "__macosx",
    "_success",
    "desktop.ini",
    "ehthumbs.db",
    "icon\u{fffd}",
    "lost+found",
    "system volume information",
    "thumbs.db",
    "~snapshot",
];
const LITTER_PREFIXES: [&str; 4] = [".fuse_hidden", ".nfs", ".smbdelete", ".trash"];
const LITTER_SUFFIXES: [&str; 4] = [".crc", "_$folder$", "zone.identifier", "com.dropbox.attrs"];

/// A repository entry that may be a snapshot or a hold, but cannot be read as one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stray {
    /// The entry's path below the location.
    pub path: String,
    /// The name of the first path segment below the repository's root, without the `__ss_` prefix.
    pub name: String,
    /// What is wrong, and what to do.
    pub problem: String,
}

impl Stray {
    /// `kind` describes what the entry may be, such as "a snapshot".
    pub(crate) fn new(layout: &Layout, path: &str, kind: &str, reason: &str) -> Stray {
        let top = layout.below_root(path).split('/').next().unwrap_or_default();
        Stray {
            path: path.to_owned(),
            name: top.strip_prefix(SNAPSHOT_PREFIX).unwrap_or(top).to_owned(),
            problem: format!(
                "it may be {kind}, but {reason}. Make it readable under its original name, or move it out of the repository"
            ),
        }
    }

    pub(crate) fn of(layout: &Layout, entry: &Entry, kind: &str) -> Stray {
        let reason = match entry {
            Entry::Unreadable { reason, .. } => reason,
            _ => "Coffer does not write such a name",
        };
        Stray::new(layout, entry.path(), kind, reason)
    }

    /// The backup timestamp in its path, if there is one.
    pub fn timestamp(&self) -> Option<&str> {
        timestamp_in(self.path.split_once('/')?.1)
    }
}

/// Whether a path below the root is, or is inside, a file or folder that an OS or tool left behind.
pub fn is_litter(path: &str) -> bool {
    path.to_lowercase().split('/').any(|name| {
        // macOS stores the attributes of `x` in `._x`, which can be ignored. But a name such as `.__info_...` is a
        // snapshot object that was hidden with a leading dot.
        let is_apple_double =
            name.starts_with("._") && !SNAPSHOT_SUBSTRINGS.iter().any(|mark| name[1..].starts_with(mark));
        is_apple_double
            || LITTER.contains(&name)
            || LITTER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || LITTER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
    })
}

/// Whether the entry may contain other entries that the listing does not show.
pub(crate) fn is_opaque(entry: &Entry) -> bool {
    !matches!(entry, Entry::Object(_) | Entry::Folder(_) | Entry::Unreadable { is_leaf: true, .. })
}

/// Whether the entry may be or hold a part of a snapshot, judged by its path below `folder`.
pub(crate) fn may_be_snapshot(folder: &str, entry: &Entry) -> bool {
    let name = entry.path().strip_prefix(folder).unwrap_or(entry.path()).to_lowercase();
    is_opaque(entry) || SNAPSHOT_SUBSTRINGS.iter().any(|mark| name.contains(mark))
}

/// The first of the `foreign` entries in a label's `folder` that may belong to a snapshot. `objects` are the folder's
/// recognized entries.
pub(crate) fn first_in_label<'a>(folder: &str, objects: &[&SnapshotObject], foreign: &'a [Entry]) -> Option<&'a Entry> {
    let with = |kinds: &[ObjectKind]| -> BTreeSet<&String> {
        objects.iter().filter(|object| kinds.contains(&object.kind)).map(|object| &object.timestamp).collect()
    };
    let lacks_info = !with(&[ObjectKind::Meta]).is_subset(&with(&[ObjectKind::Info, ObjectKind::Drop]));
    // A file name includes the content hash, so a copy of a known object references no additional packs.
    let is_copy = |entry: &Entry| objects.iter().any(|object| entry.path().contains(&object.name()));
    foreign.iter().find(|entry| (lacks_info || may_be_snapshot(folder, entry)) && !is_copy(entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn litter_is_distinguished_from_renamed_snapshots() {
        let litter =
            ["leases/.DS_Store", "Thumbs.db", ".___ss_a", "__ss_a/.__info_x.crc", "__ss_a_$folder$", "@eaDir/__ss_a"];
        assert!(litter.into_iter().all(is_litter));
        assert!(![".__ss_a", "__ss_a/.__info_x", "__ss_a.bak", "__ss_thumbs.db"].into_iter().any(is_litter));
    }
}

//! What a tablet's record says about its content, without the list of its files. Pure.

use crate::format::checksum::Checksum;
use crate::format::manifest::TabletRecord;

/// A result of [`Repository::tablet_digests`](crate::Repository::tablet_digests).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TabletDigest {
    /// Its id in the snapshot.
    pub tablet_id: u64,
    /// The size of its files.
    pub bytes: u64,
    /// The number of its files.
    pub files: u64,
    /// See [`TabletRecord::content_digest`].
    pub content: Checksum,
}

impl TabletDigest {
    pub(crate) fn of(tablet: &TabletRecord) -> TabletDigest {
        let (bytes, files) = (tablet.bytes(), tablet.files().count() as u64);
        TabletDigest { tablet_id: tablet.tablet_id, bytes, files, content: tablet.content_digest() }
    }
}

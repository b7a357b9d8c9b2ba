//! Records the snapshot that a tablet was restored from, so that a later restore can reuse rowsets that were compacted
//! since.

use coffer_repo::Checksum;
use serde::{Deserialize, Serialize};

/// Describes the snapshot that a tablet was restored from. Advisory: without it, a later restore only downloads more.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// The key by which the leader identifies the source tablet.
    pub(crate) source_key: Option<u64>,
    /// The last version that `pieces` describe; 0 if there are no pieces.
    pub(crate) version: u64,
    /// A fingerprint of each of the snapshot's non-empty rowsets and DELETEs, sorted by version.
    pub(crate) pieces: Vec<Fingerprint>,
    /// The content digest of the manifest record, by which the leader finds the same rows in an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) record_digest: Option<Checksum>,
    /// Bytes restored from each source, kept so that a retried task reports the same result.
    pub(crate) downloaded: u64,
    pub(crate) peer_copied: u64,
    pub(crate) reused: u64,
}

/// The version range and content digest of a rowset or a DELETE.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// 128 bits of a BLAKE3 hash of the rowset's file hashes, or of the DELETE's conditions.
    digest: u128,
}

impl Fingerprint {
    pub(crate) fn new(from: u64, to: u64, content: &str) -> Fingerprint {
        let hash = blake3::hash(content.as_bytes());
        Fingerprint {
            from,
            to,
            digest: hash.as_bytes()[..16].iter().fold(0, |digest, byte| digest << 8 | u128::from(*byte)),
        }
    }
}

impl Provenance {
    /// Whether `self` and `other` both reach version `to`, and have the same `pieces` in the range `from..=to`.
    pub(crate) fn agrees(&self, other: &Provenance, from: u64, to: u64) -> bool {
        let overlaps = |piece: &&Fingerprint| piece.from <= to && from <= piece.to;
        to <= self.version.min(other.version)
            && self.pieces.iter().filter(overlaps).eq(other.pieces.iter().filter(overlaps))
    }

    /// Clear `pieces`. Call this when the tablet's rowsets no longer correspond to those of the snapshot.
    pub(crate) fn forget_pieces(&mut self) {
        (self.version, self.pieces) = (0, Vec::new());
    }
}

//! Splits the read of a large blob into pieces that several connections fetch at once.
//!
//! Each piece is a subtree of the blob's BLAKE3 tree, so the pieces are hashed as they arrive, in any order, and the
//! last one to finish yields the blob's checksum.

use crate::sync;
use crate::transfer::blob_writer::{BlobWriter, Destination};
use crate::transfer::plan::{Fetch, Want};
use blake3::hazmat::{ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use coffer_repo::{Checksum, PackId};
use coffer_stdx::Result;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

#[derive(Clone)]
pub(super) struct Piece {
    /// `None` for a [`gap`].
    blob: Option<Arc<SplitBlob>>,
    /// The piece's position in its blob.
    range: Range<u64>,
}

struct SplitBlob {
    wants: Vec<Want>,
    pieces: u64,
    files_exist: Mutex<bool>,
    /// The hashes of the finished pieces, by offset.
    hashes: Mutex<BTreeMap<u64, ChainingValue>>,
}

/// Splits the read of a single blob of at least twice `piece_bytes`, which is a power of two and at least 1 KiB. Other
/// reads are returned as they are.
pub(super) fn split(fetch: Fetch, piece_bytes: u64) -> Vec<(Fetch, Option<Piece>)> {
    let length = fetch.bytes();
    if length < 2 * piece_bytes || fetch.wants.iter().any(|want| want.length != length) {
        return vec![(fetch, None)];
    }
    let pieces = length.div_ceil(piece_bytes);
    let blob =
        Arc::new(SplitBlob { wants: fetch.wants, pieces, files_exist: Mutex::default(), hashes: Mutex::default() });
    let piece = |index| {
        let start = index * piece_bytes;
        let (offset, length) = (fetch.range.start + start, piece_bytes.min(length - start));
        let wants = blob.wants.iter().map(|want| Want { offset, length, ..*want }).collect();
        let piece = Piece { blob: Some(Arc::clone(&blob)), range: start..start + length };
        (Fetch { pack: fetch.pack, range: offset..offset + length, wants }, Some(piece))
    };
    (0..pieces).map(piece).collect()
}

/// The read of a range that an existing file lacks. It is not hashed, so the caller must check the whole file afterwards.
pub(super) fn gap(pack: PackId, blob: Want, range: Range<u64>) -> (Fetch, Option<Piece>) {
    let want = Want { offset: blob.offset + range.start, length: range.end - range.start, ..blob };
    (
        Fetch { pack, range: want.offset..want.offset + want.length, wants: vec![want] },
        Some(Piece { blob: None, range }),
    )
}

impl Piece {
    /// Opens the blob's files. The first piece to arrive creates them. Blocking.
    pub(super) fn writer(&self, paths: impl Iterator<Item = PathBuf>) -> Result<BlobWriter> {
        let Some(blob) = &self.blob else {
            return Ok(BlobWriter::unhashed(paths.map(Destination::open).collect::<Result<_>>()?, self.range.clone()));
        };
        let mut files_exist = sync::lock(&blob.files_exist);
        let open = |path| match *files_exist {
            true => Destination::open(path),
            false => Destination::create(path, blob.wants[0].length),
        };
        let files = paths.map(open).collect::<Result<_>>()?;
        *files_exist = true;
        Ok(BlobWriter::new(files, self.range.clone()))
    }

    /// Records this piece's hash. If it was the last, returns the checksum and the wants of the whole blob.
    pub(super) fn finish(&self, hasher: &blake3::Hasher) -> Option<(Checksum, &[Want])> {
        let blob = self.blob.as_ref()?;
        let mut hashes = sync::lock(&blob.hashes);
        hashes.insert(self.range.start, hasher.finalize_non_root());
        (hashes.len() as u64 == blob.pieces).then(|| (root(hashes.values().copied().collect()), &*blob.wants))
    }
}

/// Merges the hashes of two or more consecutive subtrees, level by level.
fn root(mut level: Vec<ChainingValue>) -> Checksum {
    while level.len() > 2 {
        let merge = |pair: &[ChainingValue]| match pair {
            [left, right] => merge_subtrees_non_root(left, right, Mode::Hash),
            _ => pair[0],
        };
        level = level.chunks(2).map(merge).collect();
    }
    Checksum::from(*merge_subtrees_root(&level[0], &level[1], Mode::Hash).as_bytes())
}

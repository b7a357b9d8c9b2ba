//! The checkpoint of an upload task: one line per stored pack, in a file next to the snapshot's links.
//!
//! A failed or crashed attempt loses only its in-flight packs; the next attempt skips the recorded ones. Packs are
//! identified by a digest of their contents, so an entry matches only a pack of exactly the same files.
//!
//! Each line is synced and carries its own BLAKE3, so a torn line is ignored and its pack is uploaded again. If a line
//! cannot be written, for example on a full disk, the upload continues.

use crate::transfer::blocking;
use coffer_repo::{Checksum, PackFile, PackId};
use coffer_stdx::fsx;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct UploadCheckpoint {
    path: PathBuf,
    /// Packs stored by earlier attempts, by content digest.
    packs: HashMap<Checksum, PackId>,
}

impl UploadCheckpoint {
    /// Read the checkpoint of earlier attempts, skipping damaged lines.
    pub(super) async fn read(path: PathBuf) -> UploadCheckpoint {
        let from = path.clone();
        let packs = blocking("notes of packs", move || Ok(stored_packs(&from))).await.unwrap_or_default();
        UploadCheckpoint { path, packs }
    }

    pub(super) fn find(&self, content: &Checksum) -> Option<PackId> {
        self.packs.get(content).copied()
    }

    pub(super) async fn add(&self, content: Checksum, pack: PackId) {
        let path = self.path.clone();
        let add = move || fsx::append_durably(&path, line(&content, &pack).as_bytes());
        if let Err(error) = blocking("notes of packs", add).await {
            tracing::warn!(%pack, %error, "a stored pack is not noted: should this upload fail, it is sent again");
        }
    }
}

/// The packs in a checkpoint file, by content digest. Blocking.
pub(super) fn stored_packs(path: &Path) -> HashMap<Checksum, PackId> {
    std::fs::read_to_string(path).unwrap_or_default().lines().filter_map(parse).collect()
}

pub(super) fn pack_digest(files: &[PackFile]) -> Checksum {
    let mut hasher = blake3::Hasher::new();
    for file in files {
        hasher.update(file.checksum.as_bytes()).update(&file.bytes.to_le_bytes());
    }
    Checksum::finish(&hasher)
}

/// Format a checkpoint line. It starts with a newline, in case the previous write was torn.
fn line(content: &Checksum, pack: &PackId) -> String {
    let note = format!("{content} {pack}");
    format!("\n{note} {}\n", Checksum::of(note.as_bytes()))
}

fn parse(line: &str) -> Option<(Checksum, PackId)> {
    let (note, check) = line.rsplit_once(' ')?;
    let (content, pack) = note.split_once(' ')?;
    let is_whole = check.parse::<Checksum>().ok()? == Checksum::of(note.as_bytes());
    is_whole.then_some((content.parse().ok()?, pack.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_repo::PackPrefix;

    #[tokio::test]
    async fn checkpoint_round_trips_and_a_torn_line_loses_only_its_entry() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("part-1.packs");
        let packs: Vec<(Checksum, PackId)> =
            (0..4_u8).map(|number| (Checksum::of(&[number]), PackId::random(PackPrefix::random(), number))).collect();
        for (at, (content, pack)) in packs.iter().enumerate() {
            let notes = UploadCheckpoint::read(path.clone()).await;
            assert_eq!(notes.find(content), None);
            notes.add(*content, *pack).await;
            if at == 1 {
                let whole = std::fs::read(&path).unwrap();
                std::fs::write(&path, &whole[..whole.len() - 9]).unwrap();
            }
        }
        let notes = UploadCheckpoint::read(path.clone()).await;
        let found: Vec<Option<PackId>> = packs.iter().map(|(content, _)| notes.find(content)).collect();
        assert_eq!(found, [Some(packs[0].1), None, Some(packs[2].1), Some(packs[3].1)]);
        // A damaged line is never accepted as an entry.
        let text = std::fs::read_to_string(&path).unwrap();
        for at in 1..text.len() {
            let mut damaged = text.clone().into_bytes();
            damaged[at] ^= 1;
            let damaged = String::from_utf8(damaged).unwrap();
            assert!(damaged.lines().filter_map(parse).all(|note| packs.contains(&note)), "{at}");
        }
    }
}

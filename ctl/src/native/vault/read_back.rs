//! Checks the vault's copy of a snapshot before something else is deleted on the strength of it.

use super::catalog::Stored;
use crate::native::meter::Meter;
use crate::native::source::{Listing, Reader};
use coffer_repo::verify::{Depth, Finding, PackContents, Request, Scope, Selection, Stamp, Verified};
use coffer_repo::{FileRecord, PackId, Repository};
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::{BTreeSet, HashSet};

/// The pack and offset of stored files.
type Blobs = HashSet<(PackId, u64)>;

/// Which packs are read. The metadata is always read, and every pack must be listed with its size.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Packs<'a> {
    None,
    /// Those in which the snapshot has other files than these.
    Beyond(&'a Blobs),
    All,
}

#[derive(Debug)]
pub(crate) struct ReadBack<'a> {
    vault: &'a Repository,
    meter: &'a Meter,
    /// The packs that this run has read in full.
    intact: HashSet<PackId>,
    /// What the checks found that does not affect the snapshot in question.
    pub(crate) other_damage: BTreeSet<String>,
}

impl<'a> ReadBack<'a> {
    pub(crate) fn new(vault: &'a Repository, meter: &'a Meter) -> ReadBack<'a> {
        ReadBack { vault, meter, intact: HashSet::new(), other_damage: BTreeSet::new() }
    }

    /// Sets `stored.damage`, and records it in the vault, so that no later snapshot reuses a damaged pack.
    pub(crate) async fn check(&mut self, stored: &mut Stored, packs: Packs<'_>) -> Result<()> {
        let (label, timestamp) = (stored.id.label().to_owned(), Some(stored.id.timestamp().to_owned()));
        let is_quick = matches!(packs, Packs::None);
        let depth = if is_quick { Depth::Quick } else { Depth::Full };
        let request = Request { scope: Scope::Label { label, timestamp }, depth, selection: Selection::All };
        let (since_ms, mut suspects) = (now_ms(), BTreeSet::new());
        let mut inventory = self.vault.inventory(&request, 0).await?;
        loop {
            let mut unread = Vec::new();
            for pack in std::mem::take(&mut inventory.packs).into_iter().map(|pack| pack.contents) {
                let is_wanted = match packs {
                    Packs::None => false,
                    Packs::Beyond(known) => pack.blobs.iter().any(|blob| !known.contains(&(pack.id, blob.offset))),
                    Packs::All => true,
                };
                if is_wanted && !self.was_read(&pack).await {
                    unread.push(pack);
                }
            }
            self.meter
                .begin(format!("reading back {}", stored.id.label()), Some(unread.iter().map(|pack| pack.bytes).sum()));
            let ids: Vec<PackId> = unread.iter().map(|pack| pack.id).collect();
            let meter = self.meter;
            suspects.extend(self.vault.check_packs(unread, depth, &|bytes| meter.advance(bytes)).await?);
            self.intact.extend(ids.into_iter().filter(|id| !suspects.contains(id)));
            let Some(next) = inventory.next else { break };
            inventory = self.vault.inventory(&request, next).await?;
        }
        let verified = matches!(packs, Packs::All).then_some(Verified { since_ms, committed_ms: inventory.newest_ms });
        let stamp = Some(Stamp { checked_ms: since_ms, verified });
        // A partial check of an intact snapshot has nothing to record.
        let records = verified.is_some() || !suspects.is_empty() || stored.damage.is_some();
        let report = self.vault.conclude(&inventory, suspects, self.vault, stamp.filter(|_| records)).await?;
        if !records && !report.findings.is_empty() {
            self.vault.conclude(&inventory, BTreeSet::new(), self.vault, stamp).await?;
        }
        let text = |finding: &Finding| format!("{}: {}", finding.object, finding.problem);
        let is_its = |finding: &&Finding| finding.truncated || finding.snapshots.contains(stored.id.label());
        let (own, others): (Vec<_>, Vec<_>) = report.findings.iter().partition(is_its);
        self.other_damage.extend(others.into_iter().map(text));
        stored.damage = own.into_iter().next().map(text);
        Ok(())
    }

    /// Whether the pack was read for another snapshot, and also has the blobs that this one expects.
    async fn was_read(&self, pack: &PackContents) -> bool {
        if !self.intact.contains(&pack.id) {
            return false;
        }
        let Ok(entries) = self.vault.pack_entries(&pack.id).await else { return false };
        let entries: HashSet<_> = entries.iter().map(|blob| (blob.offset, blob.length, blob.checksum)).collect();
        pack.blobs.iter().all(|blob| entries.contains(&(blob.offset, blob.length, blob.checksum)))
    }
}

/// The files that all these snapshots have. One with an unreadable manifest counts as lacking what that lists.
pub(crate) async fn common_blobs(vault: &Repository, snapshots: &[&Stored]) -> Result<Blobs> {
    let mut common: Option<Blobs> = None;
    for stored in snapshots {
        let mut blobs = Blobs::new();
        let add = |file: &FileRecord| {
            let own = file.pack_id().ok().filter(|_| file.length > 0).map(|pack| (pack, file.offset));
            blobs.extend(own.filter(|blob| common.as_ref().is_none_or(|common| common.contains(blob))));
        };
        stored.visit_files(vault, add).await?;
        common = Some(blobs);
    }
    Ok(common.unwrap_or_default())
}

/// Whether the snapshot has every file of `listing`. A name with an MD5 stands for the content; other files are read.
pub(crate) async fn holds(vault: &Repository, stored: &Stored, reader: &Reader, listing: &Listing) -> Result<bool> {
    let mut is_held = vec![false; listing.files.len()];
    for part in &stored.info.manifests {
        for file in stored.records(vault, &part.name).await?.iter().flat_map(|record| record.files()) {
            let Some(at) = listing.find(&file.name).filter(|at| listing.files[*at].bytes == file.length) else {
                continue;
            };
            is_held[at] =
                listing.files[at].md5().is_some() || reader.hashes(listing, at).await?.blake3 == file.checksum()?;
        }
    }
    Ok(listing.unreadable.is_empty() && !is_held.contains(&false))
}

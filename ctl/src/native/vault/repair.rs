//! Verifies a share of the vault, and refills damaged packs with good copies of their files.
//!
//! A pack is rewritten under its own name, which repairs every snapshot that shares it. Only bytes with the expected BLAKE3
//! are used, and a crash leaves the old pack or the new one.

use super::catalog::Catalog;
use crate::native::format::layout::{self, Md5};
use crate::native::meter::Meter;
use crate::native::source::{Listing, Source};
use coffer_repo::pack::BlobEntry;
use coffer_repo::verify::{Depth, Examiner, PackContents, PackDamage, Report, Request, Scope, Selection, Stamp};
use coffer_repo::{Checksum, FileRecord, PackId, Repository};
use coffer_stdx::{ErrorKind, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::path::Path;
use tokio::io::AsyncWriteExt;
use tokio::sync::Mutex;

/// The most places that are tried for one file, in each donor.
const MAX_OFFERS: usize = 8;

/// Where good bytes may be, apart from the vault's other packs.
#[derive(Clone, Copy)]
pub(crate) enum Donor<'a> {
    Source(&'a Source),
    Vault(&'a Repository, &'a Catalog),
}

#[derive(Clone)]
enum Offer<'a> {
    File(&'a Source, String),
    Blob(&'a Repository, PackId, u64),
}

/// For each lost file, the places that may have it.
type Offers<'a> = HashMap<Checksum, Vec<Offer<'a>>>;
/// How a native listing shows a file: by its MD5 or else its path, and its size.
type Listed = (Result<Md5, String>, u64);

fn as_listed(path: &str, bytes: u64) -> Listed {
    (layout::split_md5(path).map(|(_, md5)| md5).ok_or_else(|| path.to_owned()), bytes)
}

pub(crate) struct Repair<'a> {
    vault: &'a Repository,
    catalog: &'a Catalog,
    donor: Donor<'a>,
    meter: &'a Meter,
    /// What became of the packs that it has tried to repair.
    notes: Mutex<Vec<String>>,
}

impl<'a> Repair<'a> {
    /// Selects no pack, so that only those are read that are missing, short or known to be damaged.
    pub(crate) const ONLY_SUSPECTS: RangeInclusive<u64> = 0..=0;

    pub(crate) fn new(vault: &'a Repository, catalog: &'a Catalog, donor: Donor<'a>, meter: &'a Meter) -> Repair<'a> {
        Repair { vault, catalog, donor, meter, notes: Mutex::default() }
    }

    /// Checks all metadata and the packs at these positions, and records the damage that remains. The warnings name the repairs.
    pub(crate) async fn run(self, positions: RangeInclusive<u64>) -> Result<Report> {
        let selection = Selection::Range { first: *positions.start(), last: *positions.end() };
        let request = Request { scope: Scope::Repository, depth: Depth::Full, selection };
        let stamp = Stamp { checked_ms: coffer_stdx::time::now_ms(), verified: None };
        self.meter.begin("checking the vault".to_owned(), None);
        let (mut inventory, mut suspects) =
            (self.vault.inventory(&request, *positions.start()).await?, BTreeSet::new());
        self.meter.begin("reading back the vault".to_owned(), Some(inventory.selected_bytes));
        loop {
            let packs = std::mem::take(&mut inventory.packs).into_iter().map(|pack| pack.contents).collect();
            suspects.extend(self.vault.check_packs(packs, Depth::Full, &|bytes| self.meter.advance(bytes)).await?);
            let Some(next) = inventory.next else { break };
            inventory = self.vault.inventory(&request, next).await?;
        }
        let mut report = self.vault.conclude(&inventory, suspects, &self, Some(stamp)).await?;
        report.warnings.extend(self.notes.into_inner());
        Ok(report)
    }

    async fn repair_all(&self, packs: Vec<PackContents>) -> Result<Vec<PackDamage>> {
        let (mut damaged, mut offers, mut remaining) = (Vec::new(), Offers::new(), Vec::new());
        for pack in packs {
            let Some(damage) = self.vault.diagnose(&pack).await? else { continue };
            offers.extend(lost_blobs(&pack, &damage).into_iter().map(|blob| (blob.checksum, Vec::new())));
            damaged.push((pack, damage));
        }
        self.meter.begin("repairing the vault".to_owned(), None);
        // Whatever keeps a repair from working, the damage must still be recorded.
        if !offers.is_empty()
            && let Err(error) = self.find_offers(&mut offers).await
        {
            self.notes.lock().await.push(format!("cannot search for good copies of the damaged files: {error}"));
        }
        for (pack, damage) in damaged {
            let path = self.vault.layout().pack(&pack.id);
            let (note, left) = match self.repair(&pack, &damage, &offers).await {
                Ok(None) => (Some(format!("repaired '{path}' ({}); check the vault's storage", damage.problem)), None),
                Ok(left) => (None, left),
                Err(error) => (Some(format!("cannot repair '{path}': {error}")), Some(damage)),
            };
            self.notes.lock().await.extend(note);
            remaining.extend(left);
        }
        Ok(remaining)
    }

    async fn find_offers(&self, offers: &mut Offers<'a>) -> Result<()> {
        let names = offer_blobs(self.vault, self.catalog, offers, MAX_OFFERS).await?;
        let source = match self.donor {
            Donor::Vault(other, catalog) => return offer_blobs(other, catalog, offers, 2 * MAX_OFFERS).await.map(drop),
            Donor::Source(source) => source,
        };
        for head in source.heads.iter().rev() {
            let offer = |path: &str, bytes| {
                for checksum in names.get(&as_listed(path, bytes)).into_iter().flatten() {
                    let known = offers.entry(*checksum).or_default();
                    known.extend(
                        (known.len() < 2 * MAX_OFFERS).then(|| Offer::File(source, format!("{}/{path}", head.folder))),
                    );
                }
            };
            Listing::visit(&*source.reader.store, &head.folder, offer).await?;
        }
        Ok(())
    }

    /// Returns the damage that remains.
    async fn repair(
        &self,
        pack: &PackContents,
        damage: &PackDamage,
        offers: &Offers<'a>,
    ) -> Result<Option<PackDamage>> {
        let (scratch, mut sources) = (tempfile::tempdir()?, HashMap::new());
        for blob in lost_blobs(pack, damage) {
            let path = scratch.path().join(blob.offset.to_string());
            for offer in &offers[&blob.checksum] {
                let is_itself =
                    matches!(offer, Offer::Blob(vault, id, _) if std::ptr::eq(*vault, self.vault) && *id == pack.id);
                if !is_itself && fetch(offer, blob, &path).await? {
                    sources.insert(blob.checksum, vec![path]);
                    break;
                }
            }
        }
        match self.vault.rebuild_pack(pack, damage, &sources, tempfile::tempfile()?).await? {
            true => self.vault.diagnose(pack).await,
            false => Ok(Some(damage.clone())),
        }
    }
}

impl Examiner for Repair<'_> {
    fn examine(&self, packs: Vec<PackContents>) -> BoxFuture<'_, Result<Vec<PackDamage>>> {
        self.repair_all(packs).boxed()
    }
}

fn lost_blobs(pack: &PackContents, damage: &PackDamage) -> Vec<BlobEntry> {
    pack.blobs.iter().copied().filter(|blob| damage.loses(blob)).collect()
}

/// Adds the places where a vault has the lost files, up to `limit` offers for each. Returns their native names.
async fn offer_blobs<'a>(
    vault: &'a Repository,
    catalog: &Catalog,
    offers: &mut Offers<'a>,
    limit: usize,
) -> Result<HashMap<Listed, BTreeSet<Checksum>>> {
    let (mut names, mut seen) = (HashMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
    let mut offer = |file: &FileRecord| {
        if let Ok(checksum) = file.checksum()
            && let Some(known) = offers.get_mut(&checksum)
            && let Ok(pack) = file.pack_id()
        {
            names.entry(as_listed(&file.name, file.length)).or_default().insert(checksum);
            if known.len() < limit && seen.insert((pack, checksum)) {
                known.push(Offer::Blob(vault, pack, file.offset));
            }
        }
    };
    for stored in &catalog.stored {
        stored.visit_files(vault, &mut offer).await?;
    }
    Ok(names)
}

/// Writes the offered bytes to `path`, and returns whether they are those of `blob`.
async fn fetch(offer: &Offer<'_>, blob: BlobEntry, path: &Path) -> Result<bool> {
    let (mut file, mut hasher) = (tokio::fs::File::create(path).await?, blake3::Hasher::new());
    let body = match offer {
        Offer::File(source, path) => source.reader.store.get(path, None).await,
        Offer::Blob(vault, pack, offset) => vault.read_pack(pack, *offset..offset.saturating_add(blob.length)).await,
    };
    let mut body = body.unwrap_or_else(|error| stream::iter([Err(error)]).boxed());
    while let Some(chunk) = body.next().await {
        let chunk = match chunk {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => return Ok(false),
            chunk => chunk?,
        };
        hasher.update(&chunk);
        file.write_all(&chunk).await?;
    }
    file.flush().await?;
    Ok(Checksum::finish(&hasher) == blob.checksum)
}

//! Finds which files of a native snapshot the vault already has.
//!
//! A file that an earlier snapshot has with the same name, MD5 and size is not read. Any other with a stored file's MD5 and
//! size is a *twin*, as after a clone, which renames rowsets. It is read, and shares the stored bytes if their BLAKE3 is equal.
//! A later snapshot offers only twins, so that one which was refused as damaged does not pass once the next one is stored.

use super::catalog::{Catalog, Stored};
use crate::native::finding::Status;
use crate::native::format::layout;
use crate::native::format::name::Name;
use crate::native::source::{Digest, Footers, Listing, Segments, Snapshot};
use coffer_repo::{Checksum, FileRecord, PackId, Repository, TabletRecord};
use coffer_stdx::Result;
use std::collections::{BTreeSet, HashMap, HashSet};

/// Maximum snapshots whose manifests are searched.
const MAX_BASES: usize = 16;

/// Where the vault has a file's bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) checksum: Checksum,
    pub(super) pack: PackId,
    pub(super) offset: u64,
}

/// What to do with each file of a listing.
#[derive(Debug, Default)]
pub(super) struct Reuse {
    /// By file. For a twin, this is only the place to compare with.
    pub(super) places: Vec<Option<Place>>,
    /// The files to read and store.
    pub(super) fresh: Vec<usize>,
    /// Each twin, with the file whose place it may share: itself, or a fresh one.
    pub(super) twins: HashMap<usize, usize>,
    /// Tablet folders that a sound snapshot has with exactly the same files.
    pub(super) proven: HashSet<Digest>,
    /// What is known of the segments that are not read again.
    pub(super) segments: Segments,
}

/// The stored snapshots that most likely share files with `new`: those nearest in time, earlier ones first, that have any further partition of it.
pub(super) fn bases<'a>(catalog: &'a Catalog, new: &Snapshot) -> Vec<&'a Stored> {
    let mut nearest: Vec<&Stored> = catalog.stored.iter().filter(|one| one.info.totals.files > 0).collect();
    nearest.sort_by_key(|one| {
        let (time_ms, is_other) = (one.info.backup_time_ms, one.info.database != new.backup.database);
        (is_other, time_ms > new.backup.time_ms, time_ms.abs_diff(new.backup.time_ms))
    });
    let partitions = |tables: &'_ [coffer_repo::TableSummary]| -> HashSet<(String, String)> {
        tables
            .iter()
            .flat_map(|table| table.partitions.iter().map(|one| (table.name.clone(), one.name.clone())))
            .collect()
    };
    let (mut open, mut chosen) = (partitions(&new.backup.tables), Vec::new());
    for one in nearest {
        if chosen.len() == MAX_BASES
            || !chosen.is_empty() && (open.is_empty() || one.info.database != new.backup.database)
        {
            break;
        }
        let own = if one.candidate().has_data { partitions(&one.info.tables) } else { HashSet::new() };
        if chosen.is_empty() || !own.is_disjoint(&open) {
            open.retain(|partition| one.damage.is_some() || !own.contains(partition));
            chosen.push(one);
        }
    }
    chosen
}

struct Search<'a> {
    listing: &'a Listing,
    time_ms: u64,
    /// The files that have an MD5, sorted by MD5, size and name.
    wanted: Vec<usize>,
    /// Whether missing footers are of no concern.
    is_encrypted: bool,
    /// By the position in `wanted` of the first file with some MD5 and size: a stored file with both.
    alike: HashMap<usize, Place>,
    reuse: Reuse,
}

impl Reuse {
    /// Searches the manifests of `bases`. With `repacks`, packs that are mostly unused are left to expire.
    pub(super) async fn find(
        vault: &Repository,
        new: &Snapshot,
        bases: &[&Stored],
        repacks: bool,
        is_encrypted: bool,
    ) -> Result<Reuse> {
        let index = vault.index_bases(&Vec::from_iter(bases.iter().map(|base| base.info.clone()))).await?;
        let avoided = if repacks { &index.unusable | &index.sparse } else { index.unusable };
        let mut search = Search::new(&new.listing, new.backup.time_ms, is_encrypted);
        for part in &index.parts {
            let Some(base) = bases.iter().find(|base| base.id == part.snapshot) else { continue };
            match base.records(vault, &part.name).await {
                Ok(records) => records.iter().try_for_each(|record| search.offer(record, base, &avoided))?,
                Err(error) if error.kind().is_transient() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(search.finish())
    }
}

impl<'a> Search<'a> {
    fn new(listing: &'a Listing, time_ms: u64, is_encrypted: bool) -> Search<'a> {
        let files = &listing.files;
        let mut wanted = Vec::from_iter((0..files.len()).filter(|at| files[*at].md5().is_some()));
        wanted.sort_unstable_by_key(|at| (files[*at].md5(), files[*at].bytes, &files[*at].name));
        let reuse = Reuse { places: vec![None; files.len()], ..Reuse::default() };
        Search { listing, time_ms, wanted, is_encrypted, alike: HashMap::new(), reuse }
    }

    fn offer(&mut self, record: &TabletRecord, base: &Stored, avoided: &BTreeSet<PackId>) -> Result<()> {
        let mut folder = Digest::default();
        for file in record.files() {
            folder.add(&file.name, file.length);
            let place = Place { checksum: file.checksum()?, pack: file.pack_id()?, offset: file.offset };
            if !avoided.contains(&place.pack) {
                self.offer_file(file, place, base);
            }
        }
        if base.native.status == Status::Ok && base.info.backup_time_ms <= self.time_ms && record.tablet_id != 0 {
            self.reuse.proven.insert(folder);
        }
        Ok(())
    }

    fn offer_file(&mut self, file: &FileRecord, place: Place, base: &Stored) {
        let (name, files) = (Name::new(layout::split_folder(&file.name).1), &self.listing.files);
        let (content, content_of) = ((name.md5(), file.length), |at: &usize| (files[*at].md5(), files[*at].bytes));
        let start = self.wanted.partition_point(|at| content_of(at) < content);
        let rest = &self.wanted[start..];
        let alike = &rest[..rest.partition_point(|at| content_of(at) == content)];
        let from_name = &alike[alike.partition_point(|at| files[*at].name < name)..];
        let (is_segment, footers) = (name.has_extension(".dat"), base.native.footers);
        let named = match footers {
            _ if base.info.backup_time_ms > self.time_ms => &[],
            // The vault does not know which segment lacked its footer, so all are read again.
            Footers::Some if is_segment && !self.is_encrypted => &[],
            _ => &from_name[..from_name.partition_point(|at| files[*at].name == name)],
        };
        if named.first().is_some_and(|at| self.reuse.places[*at].is_none()) {
            for &at in named {
                self.reuse.places[at] = Some(place);
                if is_segment {
                    self.reuse.segments.note(at, footers == Footers::All);
                }
            }
        }
        if named.len() < alike.len() {
            self.alike.entry(start).or_insert(place);
        }
    }

    fn finish(self) -> Reuse {
        let (Search { listing, wanted, alike, mut reuse, .. }, mut start) = (self, 0);
        let content_of = |at: &usize| (listing.files[*at].md5(), listing.files[*at].bytes);
        for group in wanted.chunk_by(|a, b| content_of(a) == content_of(b)) {
            let (stored, mut first) = (alike.get(&start), None);
            for &at in group {
                match (reuse.places[at], stored, first) {
                    (Some(_), ..) => {}
                    (None, Some(place), _) => {
                        reuse.places[at] = Some(*place);
                        reuse.twins.insert(at, at);
                    }
                    (None, None, Some(first)) => _ = reuse.twins.insert(at, first),
                    (None, None, None) => first = Some(at),
                }
            }
            start += group.len();
        }
        let is_fresh = |at: &usize| reuse.places[*at].is_none() && !reuse.twins.contains_key(at);
        reuse.fresh = (0..listing.files.len()).filter(is_fresh).collect();
        reuse
    }
}

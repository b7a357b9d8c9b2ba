//! Finds a file that a rowset has lost between two snapshots. Most StarRocks releases list their index files nowhere.

use super::catalog::{Catalog, Stored};
use crate::native::format::info::printable;
use crate::native::format::layout::{self, split_folder};
use crate::native::format::name::Name;
use crate::native::format::tablet::COLUMN_GROUPS;
use crate::native::source::{Head, Listing, Source};
use coffer_repo::{Repository, SnapshotInfo};
use coffer_stdx::Result;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

/// Where a snapshot's file names come from.
#[derive(Clone, Copy)]
pub(crate) enum Files<'a> {
    Vault(&'a Repository, &'a Stored),
    Source(&'a Source, &'a Head),
    Listed(&'a Listing),
}

impl Files<'_> {
    async fn visit(self, mut visit: impl FnMut(&str)) -> Result<()> {
        match self {
            Files::Vault(vault, stored) => stored.visit_files(vault, |file| visit(&file.name)).await,
            Files::Listed(listing) => {
                (0..listing.files.len()).for_each(|at| visit(&listing.path(at)));
                Ok(())
            }
            Files::Source(source, head) => {
                Listing::visit(&*source.reader.store, &head.folder, |path, _| visit(path)).await
            }
        }
    }
}

/// The sorted hashes of each file's rowset and of its path without the MD5.
#[derive(Default)]
pub(crate) struct Rowsets {
    hasher: RandomState,
    files: Vec<(u64, u64)>,
}

impl Rowsets {
    pub(crate) async fn read(files: Files<'_>) -> Result<Rowsets> {
        let mut all = Rowsets::default();
        files.visit(|path| all.files.extend(all.hashes(path))).await?;
        all.files.sort_unstable();
        Ok(all)
    }

    /// A tablet's header and its column groups count as one more rowset.
    fn hashes(&self, path: &str) -> Option<(u64, u64)> {
        let ((folder, name), (stem, _)) = (split_folder(path), layout::split_md5(path)?);
        let rowset = Name::new(name).rowset();
        let counts = rowset.is_some() || stem.ends_with(".hdr") || stem.ends_with(COLUMN_GROUPS);
        counts.then(|| (self.hasher.hash_one((folder, rowset)), self.hasher.hash_one(stem)))
    }

    /// A file of `older` that this snapshot lacks, although it has the file's rowset. A superseded one only if there is no other.
    pub(crate) async fn lost_since(&self, older: Files<'_>) -> Result<Option<String>> {
        let is_lost = |file: (u64, u64)| {
            self.files.binary_search(&file).is_err()
                && self.files.binary_search_by_key(&file.0, |other| other.0).is_ok()
        };
        let mut lost: Option<String> = None;
        let note = |path: &str| {
            if lost.as_deref().is_none_or(may_be_superseded) && self.hashes(path).is_some_and(is_lost) {
                lost = Some(path.to_owned());
            }
        };
        older.visit(note).await?;
        Ok(lost)
    }
}

/// StarRocks deletes a column file that a later update has superseded.
pub(crate) fn may_be_superseded(path: &str) -> bool {
    path.contains(".cols.")
}

impl Catalog {
    /// The newest sound snapshot before `new` of each of its partitions.
    fn predecessors(&self, new: &SnapshotInfo) -> Vec<&Stored> {
        let partitions = |info: &SnapshotInfo| {
            HashSet::<u64>::from_iter(info.tables.iter().flat_map(|table| &table.partitions).map(|one| one.id))
        };
        let mut earlier = Vec::from_iter(self.stored.iter().filter(|one| {
            (&one.info.cluster_id, &one.info.database, one.info.database_id)
                == (&new.cluster_id, &new.database, new.database_id)
                && one.info.backup_time_ms < new.backup_time_ms
                && one.is_sound()
                && one.candidate().has_data
        }));
        earlier.sort_by_key(|one| std::cmp::Reverse(one.info.backup_time_ms));
        let mut open = partitions(new);
        earlier.retain(|one| !open.is_empty() && partitions(&one.info).iter().filter(|id| open.remove(id)).count() > 0);
        earlier
    }

    /// The path of a file that the snapshot `new` has lost since an earlier one, and what to tell the user.
    pub(crate) async fn lost_file(
        &self,
        vault: &Repository,
        new: &SnapshotInfo,
        files: Files<'_>,
    ) -> Result<Option<(String, String)>> {
        let predecessors = self.predecessors(new);
        if predecessors.is_empty() {
            return Ok(None);
        }
        let rowsets = Rowsets::read(files).await?;
        for older in predecessors {
            if let Some(path) =
                rowsets.lost_since(Files::Vault(vault, older)).await?.filter(|path| !may_be_superseded(path))
            {
                let problem = format!(
                    "it is absent, but snapshot {} has it in the same rowset. Take a new backup. If its index was dropped, this one \
                     restores with --snapshot, and new backups count as sound once you have dropped those that have the file",
                    older.id.label()
                );
                return Ok(Some((printable(&path), problem)));
            }
        }
        Ok(None)
    }
}

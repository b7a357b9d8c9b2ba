//! Finds a file that a rowset has lost between two snapshots. Most StarRocks releases list their index files nowhere.

use super::catalog::Stored;
use crate::native::format::layout::{self, split_folder};
use crate::native::format::name::Name;
use crate::native::format::tablet::COLUMN_GROUPS;
use crate::native::source::{Head, Listing, Source};
use coffer_repo::Repository;
use coffer_stdx::Result;
use std::hash::{BuildHasher, RandomState};

/// Where a snapshot's file names come from.
#[derive(Clone, Copy)]
pub(crate) enum Files<'a> {
    Vault(&'a Repository, &'a Stored),
    Source(&'a Source, &'a Head),
}

impl Files<'_> {
    async fn visit(self, mut visit: impl FnMut(&str)) -> Result<()> {
        match self {
            Files::Vault(vault, stored) => stored.visit_files(vault, |file| visit(&file.name)).await,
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

    /// A file of `older` that this snapshot lacks, although it has the file's rowset.
    pub(crate) async fn lost_since(&self, older: Files<'_>) -> Result<Option<String>> {
        let is_lost = |file: (u64, u64)| {
            self.files.binary_search(&file).is_err()
                && self.files.binary_search_by_key(&file.0, |other| other.0).is_ok()
        };
        let mut lost = None;
        older
            .visit(|path| {
                lost = lost.take().or_else(|| self.hashes(path).is_some_and(is_lost).then(|| path.to_owned()))
            })
            .await?;
        Ok(lost)
    }
}

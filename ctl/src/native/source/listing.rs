//! The files of one label, in a form that holds millions.

use crate::native::format::layout::{self, Md5, TabletPath, split_folder};
use crate::native::format::name::Name;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_store::{Entry, ObjectInfo, Store, path};
use futures::{StreamExt, TryStreamExt};
use std::collections::{HashMap, HashSet};
use std::ops::Range;

const MAX_FILES: usize = 20_000_000;
/// The listing of unreadable entries stops here, because a link may lead to a whole file system.
const MAX_UNREADABLE: usize = 100;

#[derive(Debug)]
pub(crate) struct File {
    pub(crate) name: Name,
    pub(crate) bytes: u64,
    folder: u32,
}

impl File {
    pub(crate) fn md5(&self) -> Option<Md5> {
        self.name.md5()
    }
}

#[derive(Debug)]
pub(crate) struct Folder {
    /// Below the label's folder; empty for that itself.
    pub(crate) path: Box<str>,
    /// Positions in [`Listing::files`].
    pub(crate) files: Range<usize>,
}

impl Folder {
    pub(crate) fn tablet(&self) -> Option<TabletPath> {
        TabletPath::parse(&self.path)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The label's folder, below the location.
    pub(crate) root: String,
    /// Sorted by folder and name.
    pub(crate) files: Vec<File>,
    /// Sorted by path.
    pub(crate) folders: Vec<Folder>,
    /// The path of each link and each entry that cannot be opened, and why.
    pub(crate) unreadable: Vec<(String, String)>,
    /// Coffer's own markers.
    pub(crate) markers: Vec<ObjectInfo>,
    /// When the newest file was written.
    pub(crate) modified_ms: u64,
    pub(crate) digest: Digest,
}

/// Identifies a set of paths with their sizes, in any order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Digest(u128);

impl Digest {
    pub(crate) fn add(&mut self, path: &str, bytes: u64) {
        let hash = blake3::Hasher::new().update(&bytes.to_le_bytes()).update(path.as_bytes()).finalize();
        self.0 = self.0.wrapping_add(hash.as_bytes().first_chunk().copied().map_or(0, u128::from_le_bytes));
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Listing {
    /// Lists the label's folder `root`. Follows no symbolic link, since that could lead out of the repository.
    pub(crate) async fn read(store: &dyn Store, root: &str) -> Result<Listing> {
        let read = async {
            if !store.may_be_mount_point() {
                return Listing::collect(root, store.entries(root, true).await?).await;
            }
            let mut listing = Listing::collect(root, store.list(root).await?.map_ok(Entry::Object).boxed()).await?;
            let mut everything = store.entries(root, true).await?;
            while listing.unreadable.len() < MAX_UNREADABLE
                && let Some(entry) = everything.try_next().await?
            {
                let below = below(root, entry.path());
                if listing.find(below).is_none() && !layout::is_marker(below) {
                    listing.add_unreadable(&entry);
                }
            }
            Ok(listing)
        };
        read.await.context(|| format!("list '{root}'"))
    }

    /// The [`Listing::digest`] that a new listing would have, without its memory.
    pub(crate) async fn digest_now(store: &dyn Store, root: &str) -> Result<Digest> {
        let mut digest = Digest::default();
        Listing::visit(store, root, |path, bytes| digest.add(path, bytes)).await.map(|()| digest)
    }

    /// Visits the path and size of each file of a label.
    pub(crate) async fn visit(store: &dyn Store, root: &str, mut visit: impl FnMut(&str, u64)) -> Result<()> {
        let doing = || format!("list '{root}'");
        let mut objects = store.list(root).await.context(doing)?;
        while let Some(object) = objects.try_next().await.context(doing)? {
            let path = below(root, &object.path);
            if !layout::is_marker(path) {
                visit(path, object.bytes);
            }
        }
        Ok(())
    }

    async fn collect(root: &str, mut entries: coffer_store::EntryStream) -> Result<Listing> {
        let mut listing = Listing { root: root.to_owned(), ..Listing::default() };
        let mut folders: HashMap<Box<str>, u32> = HashMap::new();
        let mut middles = HashSet::new();
        while let Some(entry) = entries.try_next().await? {
            let Entry::Object(object) = entry else {
                listing.add_unreadable(&entry);
                continue;
            };
            if listing.files.len() + listing.markers.len() == MAX_FILES {
                return Err(Error::invalid(format!(
                    "it has more than {MAX_FILES} files; back up fewer tables at a time"
                )));
            }
            let path = below(root, &object.path);
            if layout::is_marker(path) {
                listing.markers.push(object);
                continue;
            }
            let ((folder, name), next) = (split_folder(path), folders.len() as u32);
            let folder = folders.get(folder).copied().unwrap_or_else(|| *folders.entry(folder.into()).or_insert(next));
            listing.files.push(File { name: Name::new(name).interned(&mut middles), bytes: object.bytes, folder });
            listing.modified_ms = listing.modified_ms.max(object.modified_ms);
            listing.digest.add(path, object.bytes);
        }
        listing.sort(folders);
        Ok(listing)
    }

    fn sort(&mut self, folders: HashMap<Box<str>, u32>) {
        let mut folders: Vec<_> = folders.into_iter().collect();
        folders.sort_unstable();
        let mut ranks = vec![0; folders.len()];
        (0..).zip(&folders).for_each(|(rank, (_, number))| ranks[*number as usize] = rank);
        self.files.iter_mut().for_each(|file| file.folder = ranks[file.folder as usize]);
        self.files.sort_unstable_by(|a, b| (a.folder, &a.name).cmp(&(b.folder, &b.name)));
        self.files.shrink_to_fit();
        let mut start = 0;
        for ((path, _), files) in folders.into_iter().zip(self.files.chunk_by(|a, b| a.folder == b.folder)) {
            self.folders.push(Folder { path, files: start..start + files.len() });
            start += files.len();
        }
    }

    fn add_unreadable(&mut self, entry: &Entry) {
        let reason = match entry {
            Entry::Unreadable { reason, .. } => reason,
            _ => "it is behind a symbolic link, or appeared during the listing",
        };
        if self.unreadable.len() < MAX_UNREADABLE {
            self.unreadable.push((below(&self.root, entry.path()).to_owned(), reason.to_owned()));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.unreadable.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    pub(crate) fn folder(&self, path: &str) -> Option<&Folder> {
        self.folders.binary_search_by(|folder| (*folder.path).cmp(path)).ok().map(|at| &self.folders[at])
    }

    pub(crate) fn files_in(&self, folder: &Folder) -> &[File] {
        &self.files[folder.files.clone()]
    }

    pub(crate) fn folder_of(&self, file: usize) -> &Folder {
        &self.folders[self.files[file].folder as usize]
    }

    /// The position of the file with this path below the label's folder.
    pub(crate) fn find(&self, path: &str) -> Option<usize> {
        let (folder, name) = split_folder(path);
        let (files, name) = (self.folder(folder)?.files.clone(), Name::new(name));
        self.files[files.clone()].binary_search_by(|file| file.name.cmp(&name)).ok().map(|at| files.start + at)
    }

    /// A file's path below the label's folder.
    pub(crate) fn path(&self, file: usize) -> String {
        path::join(&self.folder_of(file).path, &self.files[file].name.to_string())
    }

    /// A file's path below the location.
    pub(crate) fn full_path(&self, file: usize) -> String {
        path::join(&self.root, &self.path(file))
    }

    pub(crate) fn digest_of(&self, folder: &Folder) -> Digest {
        let mut digest = Digest::default();
        folder.files.clone().for_each(|file| digest.add(&self.path(file), self.files[file].bytes));
        digest
    }
}

pub(crate) fn below<'a>(folder: &str, path: &'a str) -> &'a str {
    path.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/')).unwrap_or(path)
}

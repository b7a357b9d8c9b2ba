//! One native snapshot: its info and its listing, and what comparing the two shows.

use super::listing::{Folder, Listing};
use super::reading::{Reader, WRONG_MD5};
use super::repository::{Head, Source};
use crate::native::finding::{Fault, Finding, Findings};
use crate::native::format::info::{self, Backup, Info, MAX_INFO_BYTES, Product, Tablet};
use crate::native::format::layout::{self, EMPTY_MD5, INFO_PREFIX, META, TABLET_MANIFEST, TabletPath};
use crate::native::format::name::Name;
use crate::native::format::tablet::COLUMN_GROUPS;
use coffer_repo::{PartitionSummary, TableSummary, is_litter};
use coffer_stdx::{Error, Result};
use coffer_store::{ObjectInfo, path};
use serde::Serialize;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// How many tablets each kind of list has shown to be complete. A tablet may have several.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Proof {
    pub(crate) info: u64,
    pub(crate) manifest: u64,
    pub(crate) header: u64,
    /// Files such as indexes, in tablets that only a header describes. Nothing would show that one is missing.
    pub(crate) unlisted_files: u64,
}

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) head: Head,
    /// If the info is not understood, this has no tables.
    pub(crate) backup: Backup,
    pub(crate) listing: Arc<Listing>,
    pub(crate) findings: Findings,
    pub(crate) proof: Proof,
    /// False if the info or a folder is not understood, so that the snapshot may need files of other labels.
    pub(crate) is_self_contained: bool,
    /// Sorted by path.
    pub(super) tablets: Vec<Tablet>,
    /// For each of `tablets`, whether the info listed its files.
    pub(super) has_list: Vec<bool>,
}

impl Source {
    /// What the snapshot is a backup of; `None` if its info is missing, damaged or not understood.
    pub(crate) async fn backup_of(&self, head: &Head) -> Result<Option<Backup>> {
        let Some(info) = &head.info else { return Ok(None) };
        match read_info(&self.reader, info, &self.root).await {
            Err(error) if error.kind().is_transient() => Err(error),
            read => Ok(read.ok().and_then(Result::ok).map(|info| info.backup)),
        }
    }

    /// Reads a finished snapshot's info and listing, and compares them.
    pub(crate) async fn scan(&self, head: &Head) -> Result<Snapshot> {
        let info = head.info.as_ref().ok_or_else(|| Error::bug(format!("snapshot {} is unfinished", head.label)))?;
        self.reader.meter.begin(format!("listing {}", head.label), None);
        let parsed = read_info(&self.reader, info, &self.root).await?;
        let listing = Arc::new(Listing::read(&*self.reader.store, &head.folder).await?);
        let (mut findings, is_understood) = (Findings::default(), parsed.is_ok());
        let Info { backup, label, tablets, text } = parsed.unwrap_or_else(|finding| {
            findings.add(finding);
            Info {
                backup: unknown_backup(&self.root, info.modified_ms),
                label: None,
                tablets: Vec::new(),
                text: String::new(),
            }
        });
        let mut snapshot = Snapshot {
            head: head.clone(),
            backup,
            is_self_contained: is_understood && !listing.folders.iter().any(is_unknown_content),
            listing,
            findings,
            proof: Proof::default(),
            tablets,
            has_list: Vec::new(),
        };
        // Other letters may not survive the charset of the info.
        if let Some(label) = label.filter(|label| *label != head.label && head.label.is_ascii()) {
            let problem =
                format!("RESTORE looks for this backup under its own label; rename the folder to __ss_{label}");
            snapshot.report(Fault::Unknown, "", head.info_name().unwrap_or_default(), &problem);
        }
        snapshot.check_names();
        snapshot.compare_with_info(&text);
        snapshot.check_column_groups();
        Ok(snapshot)
    }
}

async fn read_info(reader: &Reader, object: &ObjectInfo, root: &str) -> Result<Result<Info, Finding>> {
    let name = layout::split_folder(&object.path).1;
    let unknown = |why: &str| Finding::new(Fault::Unknown, name, &format!("the info is not understood: {why}"));
    if object.bytes > MAX_INFO_BYTES {
        return Ok(Err(unknown(&format!("it has more than {MAX_INFO_BYTES} bytes"))));
    }
    let (content, hashes) = reader.content(&object.path, object.bytes).await?;
    if !hashes.matches(layout::split_md5(name).map(|(_, md5)| md5)) {
        return Ok(Err(Finding::new(Fault::Damaged, name, WRONG_MD5)));
    }
    Ok(info::parse(content.into(), root).map_err(|why| unknown(&why)))
}

fn unknown_backup(root: &str, time_ms: u64) -> Backup {
    let (product, database) = (Product::of_root(root), info::UNKNOWN_DATABASE.to_owned());
    Backup { product, version: None, database, database_id: 0, time_ms, has_data: true, tables: Vec::new() }
}

fn is_unknown_content(folder: &Folder) -> bool {
    layout::is_unknown_folder(folder.path.split('/').next().unwrap_or_default())
}

/// The first entry of a label that is not where Doris and StarRocks put files. `.part` files are unfinished uploads.
pub(crate) fn unrecognised(listing: &Listing) -> Option<String> {
    let is_known = |name: &str| {
        let name = name.strip_suffix(".part").unwrap_or(name);
        layout::is_meta(name) || name == META || name.starts_with(INFO_PREFIX)
    };
    let outside = listing.folders.iter().filter(|folder| folder.tablet().is_none());
    let mut paths = outside.flat_map(|folder| folder.files.clone()).map(|file| listing.path(file));
    paths.find(|path| !is_litter(path) && (path.contains('/') || !is_known(path)))
}

impl Snapshot {
    /// The table and partition of a tablet that the info lists.
    pub(crate) fn owner(&self, tablet: TabletPath) -> Option<(&TableSummary, &PartitionSummary)> {
        let found = &self.tablets[self.tablets.binary_search_by_key(&tablet, |tablet| tablet.path).ok()?];
        let table = self.backup.tables.get(found.table as usize)?;
        Some((table, table.partitions.get(found.partition as usize)?))
    }

    /// Reports the entry `name` of a folder, with its table and partition.
    pub(crate) fn report(&mut self, kind: Fault, folder: &str, name: &str, problem: &str) {
        let owner = TabletPath::parse(folder).and_then(|tablet| self.owner(tablet));
        let (table, partition) = owner.map(|(table, partition)| (table.name.clone(), partition.name.clone())).unzip();
        let path = if name.is_empty() { folder.to_owned() } else { path::join(folder, name) };
        // A snapshot of an unknown kind may keep the file elsewhere.
        let kind =
            if kind == Fault::Missing && !self.is_self_contained && table.is_some() { Fault::Unknown } else { kind };
        self.findings.add(Finding { table, partition, ..Finding::new(kind, &path, problem) });
    }

    pub(crate) fn report_file(&mut self, kind: Fault, file: usize, problem: &str) {
        let listing = Arc::clone(&self.listing);
        self.report(kind, &listing.folder_of(file).path, &listing.files[file].name.to_string(), problem);
    }

    /// Finds what the names and sizes alone show.
    fn check_names(&mut self) {
        let listing = Arc::clone(&self.listing);
        for (path, reason) in &listing.unreadable {
            let (folder, name) = layout::split_folder(path);
            self.report(Fault::Unknown, folder, name, &format!("it was not read: {reason}"));
        }
        for (at, file) in listing.files.iter().enumerate() {
            if file.bytes == 0 && file.md5().is_some_and(|md5| md5 != EMPTY_MD5) {
                self.report_file(Fault::Damaged, at, "it is empty, but its name has the MD5 of other content");
            }
        }
        self.check_top_level(&listing);
        for folder in listing.folders.iter().filter(|folder| !folder.path.is_empty()) {
            match folder.tablet() {
                Some(tablet) if self.owner(tablet).is_some() => {}
                // Without an info, no tablet is known.
                Some(_) if !self.is_self_contained => {}
                Some(_) if self.tablets.is_empty() => {
                    self.report(Fault::Unknown, &folder.path, "", "the info lists no tablets")
                }
                Some(_) => self.report(Fault::Extra, &folder.path, "", "the info does not list this tablet"),
                None if is_unknown_content(folder) => {
                    let first = folder.path.split('/').next().unwrap_or_default();
                    self.report(
                        Fault::Unknown,
                        "",
                        first,
                        "this kind of folder is not known, and may need other snapshots",
                    );
                }
                None => {
                    folder.files.clone().for_each(|file| self.report_file(Fault::Extra, file, "it is in no tablet"))
                }
            }
        }
    }

    fn check_top_level(&mut self, listing: &Listing) {
        let (info, mut has_meta) = (self.head.info_name().unwrap_or_default().to_owned(), false);
        let same_time = format!("{INFO_PREFIX}{}", self.head.timestamp().unwrap_or_default());
        for at in listing.folder("").map(|top| top.files.clone()).unwrap_or_default() {
            match &*listing.files[at].name.to_string() {
                name if name == info => {}
                name if layout::is_meta(name) && !has_meta => has_meta = true,
                name if name.starts_with(META) || name.starts_with(&same_time) => {
                    self.report_file(
                        Fault::Obstacle,
                        at,
                        "RESTORE needs exactly one meta and one info; remove the wrong one",
                    );
                }
                name if layout::info_timestamp(name).is_some() => {
                    self.report_file(
                        Fault::Unknown,
                        at,
                        "a second backup used this label, and only the newer one was checked",
                    );
                }
                _ => self.report_file(Fault::Extra, at, "neither Doris nor StarRocks writes it"),
            }
        }
        if !has_meta {
            self.report(Fault::Missing, "", META, "every snapshot has one");
        }
        if listing.find(&info).is_none() {
            self.report(Fault::Missing, "", &info, "it disappeared during the listing");
        }
    }

    /// StarRocks restores a tablet that lacks this file without an error, but its generated columns are then NULL.
    fn check_column_groups(&mut self) {
        let listing = Arc::clone(&self.listing);
        let is_usual = listing.files.iter().any(|file| file.name.has_extension(COLUMN_GROUPS));
        for folder in &listing.folders {
            let has = |extension| listing.files_in(folder).iter().any(|file| file.name.has_extension(extension));
            if (is_usual || has(".cols"))
                && has(".hdr")
                && !has(COLUMN_GROUPS)
                && let Some(path) = folder.tablet().filter(|path| self.owner(*path).is_some())
            {
                let problem = "since StarRocks 3.1, every tablet with a .hdr has this file";
                self.report(Fault::Missing, &folder.path, &format!("{}{COLUMN_GROUPS}", path.tablet), problem);
            }
        }
    }

    /// Checks each tablet's folder against its list in the info's `text`.
    fn compare_with_info(&mut self, text: &str) {
        let listing = Arc::clone(&self.listing);
        for at in 0..self.tablets.len() {
            let path = self.tablets[at].path.to_string();
            let listed: BTreeSet<Name> =
                self.tablets[at].files.names(text).iter().map(|name| Name::new(name)).collect();
            self.has_list.push(!listed.is_empty());
            let folder = listing.folder(&path);
            let files = folder.map_or(&[][..], |folder| listing.files_in(folder));
            let is_absent = |name: &&Name| files.binary_search_by(|file| file.name.cmp(name)).is_err();
            let absent: Vec<_> = listed.iter().filter(is_absent).map(Name::to_string).collect();
            self.proof.info += u64::from(absent.is_empty() && !listed.is_empty());
            absent.iter().for_each(|name| self.report(Fault::Missing, &path, name, "the info lists it"));
            match folder {
                Some(folder) => self.find_foreign(&listing, folder, &listed),
                None if listed.is_empty() => self.report(Fault::Missing, &path, "", "the info lists this tablet"),
                None => {}
            }
        }
    }

    /// RESTORE ignores the lists. It downloads every name with a dot, and checks it against the text after the last one.
    fn find_foreign(&mut self, listing: &Listing, folder: &Folder, listed: &BTreeSet<Name>) {
        let mut copies: HashMap<String, u32> = HashMap::new();
        for stem in listing.files_in(folder).iter().filter_map(|file| file.name.stem()) {
            *copies.entry(stem).or_default() += 1;
        }
        for at in folder.files.clone() {
            let file = &listing.files[at];
            if file.md5().is_some() && listed.contains(&file.name) {
                continue;
            }
            let name = file.name.to_string();
            let (kind, problem) = match file.name.stem() {
                _ if name == TABLET_MANIFEST => continue,
                None if name.strip_suffix(".part").is_some_and(|stem| copies.contains_key(stem)) => {
                    (Fault::Extra, "it is an unfinished upload, and RESTORE takes the finished file")
                }
                None if name.contains('.') => {
                    (Fault::Obstacle, "RESTORE fails on a name that ends in no MD5; remove it")
                }
                None => (Fault::Extra, "RESTORE skips it"),
                Some(stem) if copies[&stem] > 1 => {
                    (Fault::Obstacle, "the file has several objects, and RESTORE takes the first; remove the wrong one")
                }
                Some(_) if listed.is_empty() => continue,
                Some(_) => (Fault::Extra, "the info does not list it"),
            };
            self.report_file(kind, at, problem);
        }
    }
}

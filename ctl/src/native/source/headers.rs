//! Compares each tablet's folder with its header and its manifest. Most StarRocks snapshots have no other list of files.

use super::listing::{Folder, Listing};
use super::reading::{Memory, Reader, WRONG_MD5};
use super::snapshot::{Proof, Snapshot};
use crate::native::finding::Fault;
use crate::native::format::info::Product;
use crate::native::format::layout::TABLET_MANIFEST;
use crate::native::format::tablet::{self, COLUMN_GROUPS, Header, MAX_HEADER_BYTES, PRIMARY_KEY_HEADER};
use crate::native::task;
use bytes::Bytes;
use coffer_stdx::Result;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

const CONCURRENT_TABLETS: usize = 32;

/// The check of one tablet.
struct Check {
    reader: Reader,
    memory: Memory,
    listing: Arc<Listing>,
    files: Range<usize>,
    tablet: u64,
    product: Product,
    /// Whether the info or a manifest lists all files.
    has_list: bool,
    /// Each fault with its file's name and its problem.
    faults: Vec<(Fault, String, String)>,
    proof: Proof,
}

impl Snapshot {
    /// Completes the quick check. Skips the folders that are known to be complete, unless they have a file without an MD5.
    pub(crate) async fn check_headers(&mut self, reader: &Reader, is_proven: impl Fn(&Folder) -> bool) -> Result<()> {
        reader.meter.begin(format!("checking {}", self.head.label), None);
        let (listing, product) = (Arc::clone(&self.listing), self.backup.product);
        let tablets: Vec<_> = self.tablets.iter().map(|tablet| tablet.path).zip(self.has_list.clone()).collect();
        let memory = Memory::new(MAX_HEADER_BYTES as u32);
        let checks = tablets.into_iter().filter_map(|(path, has_list)| {
            let may_differ = |folder| listing.files_in(folder).iter().any(|file| file.md5().is_none());
            let folder = listing.folder(&path.to_string()).filter(|folder| may_differ(folder) || !is_proven(folder))?;
            Some(Check {
                reader: reader.clone(),
                memory: memory.clone(),
                listing: Arc::clone(&listing),
                files: folder.files.clone(),
                tablet: path.tablet,
                product,
                has_list,
                faults: Vec::new(),
                proof: Proof::default(),
            })
        });
        let mut checked = stream::iter(checks).map(|check| task::spawn(check.run())).buffered(CONCURRENT_TABLETS);
        while let Some(Check { files, faults, proof, .. }) = checked.try_next().await? {
            for (kind, name, problem) in faults {
                self.report(kind, &listing.folder_of(files.start).path, &name, &problem);
            }
            self.proof.manifest += proof.manifest;
            self.proof.header += proof.header;
            self.proof.unlisted_files += proof.unlisted_files;
        }
        Ok(())
    }
}

/// A folder's files by their names without the MD5.
type Stems = BTreeMap<String, usize>;

impl Check {
    async fn run(mut self) -> Result<Check> {
        let listing = Arc::clone(&self.listing);
        let stems: Stems =
            self.files.clone().rev().filter_map(|at| Some((listing.files[at].name.stem()?, at))).collect();
        let manifest = listing.find(&format!("{}/{TABLET_MANIFEST}", listing.folder_of(self.files.start).path));
        let (usual, groups) = (format!("{}.hdr", self.tablet), format!("{}{COLUMN_GROUPS}", self.tablet));
        let header = stems.get(&*usual).or(stems.get(PRIMARY_KEY_HEADER)).copied();
        let groups = stems.get(&*groups).copied();
        let bytes = [manifest, header, groups].into_iter().flatten().map(|at| listing.files[at].bytes).sum();
        let _memory = self.memory.clone().take(bytes).await;
        if let Some((at, content)) = self.read(manifest).await? {
            self.compare_manifest(at, &content, &stems);
        }
        if header.is_none() {
            let other = if self.product == Product::StarRocks { ", or `meta` in a PRIMARY KEY table" } else { "" };
            self.faults.push((Fault::Missing, usual.clone(), format!("every tablet has this header{other}")));
        }
        if let Some((at, content)) = self.read(header).await? {
            let parsed = match stems.contains_key(&*usual) {
                true => tablet::parse_header(&content, self.tablet, self.product),
                false => {
                    self.compare_column_files(&content, &stems);
                    tablet::parse_primary_key_header(&content)
                }
            };
            match parsed {
                Ok(header) => self.compare_header(at, &header, &stems),
                Err(why) => self.fault(Fault::Unknown, at, format!("missing files would go unnoticed, because {why}")),
            }
        }
        if let Some((_, content)) = self.read(groups.filter(|_| !self.has_list)).await? {
            self.compare_column_files(&content, &stems);
        }
        Ok(self)
    }

    fn fault(&mut self, kind: Fault, file: usize, problem: String) {
        self.faults.push((kind, self.listing.files[file].name.to_string(), problem));
    }

    /// The file's content, if it exists and is intact. Only an outage is an error.
    async fn read(&mut self, file: Option<usize>) -> Result<Option<(usize, Bytes)>> {
        let Some(at) = file else { return Ok(None) };
        if self.listing.files[at].bytes > MAX_HEADER_BYTES {
            self.fault(
                Fault::Unknown,
                at,
                format!("it was not read, because it has more than {MAX_HEADER_BYTES} bytes"),
            );
            return Ok(None);
        }
        match self.reader.content(&self.listing.full_path(at), self.listing.files[at].bytes).await {
            Ok((content, hashes)) if hashes.matches(self.listing.files[at].md5()) => return Ok(Some((at, content))),
            Ok(_) => self.fault(Fault::Damaged, at, WRONG_MD5.to_owned()),
            Err(error) if error.kind().is_transient() => return Err(error),
            Err(error) => self.fault(Fault::Unknown, at, error.to_string()),
        }
        Ok(None)
    }

    /// Reports the absent ones among `names`, and returns whether there are none.
    fn require<'a>(&mut self, names: impl Iterator<Item = &'a str>, stems: &Stems, kind: Fault, why: &str) -> bool {
        let before = self.faults.len();
        let absent = names.filter(|name| !stems.contains_key(*name));
        self.faults.extend(absent.map(|name| (kind, name.to_owned(), why.to_owned())));
        self.faults.len() == before
    }

    fn compare_manifest(&mut self, at: usize, content: &[u8], stems: &Stems) {
        let names: BTreeSet<&str> = match tablet::parse_manifest(content) {
            Ok(names) => names,
            Err(why) => return self.fault(Fault::Unknown, at, format!("the manifest is not understood: {why}")),
        };
        let wanted = names.iter().copied().filter(|name| *name != TABLET_MANIFEST);
        self.proof.manifest = self.require(wanted, stems, Fault::Missing, "the tablet's manifest lists it").into();
        for (_, file) in stems.iter().filter(|(stem, _)| !names.contains(stem.as_str())) {
            self.fault(
                Fault::Unknown,
                *file,
                "the tablet's manifest does not list it, and may be truncated".to_owned(),
            );
        }
        self.has_list = true;
    }

    fn compare_header(&mut self, at: usize, header: &Header, stems: &Stems) {
        if header.has_remote_rowsets {
            let problem =
                "a storage policy has moved some of the tablet's rows elsewhere, and the backup may lack them";
            self.fault(Fault::Unknown, at, problem.to_owned());
        } else if header.files.is_empty() && stems.keys().any(|stem| tablet::is_counted(stem)) {
            return self.fault(Fault::Unknown, at, "the header names none of the tablet's segments".to_owned());
        }
        let wanted = header.files.iter().map(String::as_str);
        self.proof.header = self.require(wanted, stems, Fault::Missing, "the tablet's header lists it").into();
        let (own, has_list) = (format!("{}.", self.tablet), self.has_list);
        for (stem, file) in stems.iter().filter(|(_, file)| !has_list && **file != at) {
            if header.files.contains(stem) || stem.starts_with(&own) {
                continue;
            }
            if header.has_rowset_of(stem) && !tablet::is_counted(stem) {
                self.proof.unlisted_files += u64::from(!stem.ends_with(".cols"));
            } else {
                self.fault(Fault::Extra, *file, "the tablet's header does not list it".to_owned());
            }
        }
    }

    /// Such a name may be left over from a column that no longer needs the file, so its absence proves no damage.
    fn compare_column_files(&mut self, content: &[u8], stems: &Stems) {
        if !self.has_list {
            let why = "the tablet's metadata mentions this file, which is absent";
            self.require(tablet::column_files(content).iter().map(String::as_str), stems, Fault::Unknown, why);
        }
    }
}

//! The parsers under test. Each input is a mutation of a golden object, usually with its checksums computed again.

use crate::fuzz::mutate::{self, Random};
use bytes::Bytes;
use coffer_repo::layout::{ObjectKind, SnapshotObject};
use coffer_repo::manifest::{self, TabletRecord};
use coffer_repo::{
    Checksum, KeyObject, ManifestReader, PackId, Repository, RepositoryInfo, SnapshotId, SnapshotInfo, pack,
};
use coffer_stdx::Result;
use coffer_store::memory::MemoryStore;
use coffer_store::{PutOptions, Store, from_bytes};
use futures::StreamExt;
use prost::Message;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Target {
    RepoInfo,
    Info,
    Meta,
    Manifest,
    Pack,
    Key,
}

pub(crate) const TARGETS: [(&str, Target); 6] = [
    ("repo_info", Target::RepoInfo),
    ("info", Target::Info),
    ("meta", Target::Meta),
    ("manifest", Target::Manifest),
    ("pack", Target::Pack),
    ("key", Target::Key),
];

/// The first byte of a manifest record that holds a tablet: field 2, length-delimited.
const TABLET_TAG: u8 = 0x12;

/// The golden objects to mutate, and an in-memory repository through which the mutated inputs are read.
pub(crate) struct Corpus {
    files: Vec<(PathBuf, Vec<u8>)>,
    /// Indices into `files`, by target.
    seeds: Vec<Vec<usize>>,
    store: Arc<MemoryStore>,
    repository: Repository,
    id: SnapshotId,
    pack: PackId,
    info: SnapshotInfo,
}

fn collect(dir: &Path, files: &mut Vec<(PathBuf, Vec<u8>)>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { collect(&path, files) } else { files.push((path.clone(), std::fs::read(path).unwrap())) }
    }
}

/// Whether a file is a plaintext object of the target's kind, and of the sample snapshot if it belongs to one.
fn is_seed(target: Target, path: &Path, bytes: &[u8]) -> bool {
    let name = path.file_name().unwrap().to_str().unwrap();
    let is_in = |folder: &str| path.parent().unwrap().ends_with(folder);
    match target {
        Target::RepoInfo => name == "__repo_info",
        Target::Info => is_in("__ss_nightly-1") && name.starts_with("__info_") && bytes.starts_with(b"{"),
        Target::Meta => name.starts_with("__meta_") && bytes.starts_with(b"{"),
        Target::Manifest => is_in("__ss_nightly-1") && name.contains(".0.") && bytes.starts_with(manifest::MAGIC),
        Target::Pack => bytes.starts_with(pack::MAGIC),
        Target::Key => is_in("keys"),
    }
}

impl Corpus {
    pub(crate) async fn load() -> Corpus {
        let mut files = Vec::new();
        collect(&PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data"), &mut files);
        files.sort();
        let seeds = TARGETS.map(|(_, target)| {
            (0..files.len()).filter(|at| is_seed(target, &files[*at].0, &files[*at].1)).collect::<Vec<_>>()
        });
        let info: SnapshotInfo = serde_json::from_slice(&files[seeds[Target::Info as usize][0]].1).unwrap();
        let store = Arc::new(MemoryStore::new());
        let (repository, _) = Repository::create(store.clone(), "golden", 0).await.unwrap();
        let (id, pack) = (info.id().unwrap(), PackId::from_slice(&[7; 16]).unwrap());
        Corpus { files, seeds: seeds.into(), store, repository, id, pack, info }
    }

    pub(crate) async fn run(&self, target: Target, random: &mut Random) -> Result<()> {
        let seeds = &self.seeds[target as usize];
        assert!(!seeds.is_empty(), "tests/data has no object for {target:?}");
        let seed = &self.files[*random.pick(seeds)].1;
        let mut input = seed.clone();
        match target {
            Target::Manifest => mutate_manifest(random, &mut input),
            Target::Pack => mutate::bytes(random, &mut input),
            Target::RepoInfo | Target::Info | Target::Meta | Target::Key => mutate::json(random, &mut input),
        }
        let reseals = random.reseals();
        let checksum = Checksum::of(if reseals { &input } else { seed });
        let name = |kind| SnapshotObject { timestamp: self.id.timestamp().to_owned(), kind, checksum }.name();
        match target {
            Target::RepoInfo => repo_info(input, reseals),
            Target::Info => self.info(&name(ObjectKind::Info), input).await,
            Target::Meta => self.meta(name(ObjectKind::Meta), input).await,
            Target::Manifest => self.manifest(&name(ObjectKind::Manifest(0)), input, random).await,
            Target::Pack => self.pack(input, reseals).await,
            Target::Key => KeyObject::parse(&input, "key").map(drop),
        }
    }

    /// Run `read` while `path` holds `bytes`.
    async fn stored<T>(&self, path: &str, bytes: Vec<u8>, read: impl Future<Output = T>) -> T {
        self.store.put(path, from_bytes(bytes), PutOptions::default()).await.unwrap();
        let result = read.await;
        self.store.delete(path, false).await.unwrap();
        result
    }

    async fn info(&self, name: &str, input: Vec<u8>) -> Result<()> {
        let path = self.repository.layout().snapshot_object(self.id.label(), name);
        let info = self.stored(&path, input, self.repository.read_info(&self.id)).await?;
        // Also parse the object names inside `__info_`, as real readers do.
        for name in info.manifests.iter().map(|part| &part.name).chain([&info.meta.name]) {
            SnapshotObject::parse(name);
        }
        for prefix in info.shared_prefixes.iter().flatten().chain([&info.pack_prefix]) {
            prefix.parse::<coffer_repo::PackPrefix>()?;
        }
        info.id().map(drop)
    }

    async fn meta(&self, name: String, input: Vec<u8>) -> Result<()> {
        let path = self.repository.layout().snapshot_object(self.id.label(), &name);
        let mut info = self.info.clone();
        info.meta.name = name;
        self.stored(&path, input, self.repository.read_meta(&info)).await.map(drop)
    }

    async fn manifest(&self, name: &str, input: Vec<u8>, random: &mut Random) -> Result<()> {
        let mut head = Bytes::from(input);
        let tail = head.split_off(random.below(head.len()));
        let body = futures::stream::iter([Ok(head), Ok(tail)]).boxed();
        let mut reader = ManifestReader::new(body, &self.id, name, "manifest".to_owned())?;
        let mut tablets = Vec::new();
        while let Some(tablet) = reader.next().await? {
            tablets.push(tablet);
        }
        tablets.iter().flat_map(TabletRecord::files).try_for_each(|file| file.checksum().and(file.pack_id()).map(drop))
    }

    async fn pack(&self, mut input: Vec<u8>, reseals: bool) -> Result<()> {
        if reseals {
            reseal_pack(&mut input);
        }
        let (path, size) = (self.repository.layout().pack(&self.pack), input.len() as u64);
        for blob in self.stored(&path, input, self.repository.pack_entries(&self.pack)).await? {
            assert!(blob.offset + blob.length <= size, "an accepted blob lies outside its pack");
        }
        Ok(())
    }
}

fn repo_info(mut input: Vec<u8>, reseals: bool) -> Result<()> {
    if reseals && let Ok(info) = serde_json::from_slice::<RepositoryInfo>(&input) {
        let (old, new) = (info.check.to_string(), info.seal().check.to_string());
        input = String::from_utf8_lossy(&input).replace(&old, &new).into_bytes();
    }
    RepositoryInfo::parse(&input, "__repo_info").map(drop)
}

/// Recomputes the pack's BLAKE3 over the header and the trailer range given by the footer.
fn reseal_pack(input: &mut [u8]) {
    let header = pack::HEADER_BYTES as usize;
    let Some(footer) = input.len().checked_sub(pack::FOOTER_BYTES as usize).filter(|at| *at >= header) else { return };
    let trailer = u64::from_le_bytes(*input[footer..].first_chunk().unwrap()).min(footer as u64) as usize;
    let hash = blake3::Hasher::new().update(&input[..header]).update(&input[trailer..footer + 16]).finalize();
    input[footer + 16..footer + 48].copy_from_slice(hash.as_bytes());
}

/// Mutates a manifest. Usually changes one record and keeps the framing intact.
fn mutate_manifest(random: &mut Random, input: &mut Vec<u8>) {
    if random.below(4) == 0 {
        return mutate::bytes(random, input);
    }
    let (mut records, mut rest) = (Vec::new(), &input[manifest::HEADER_BYTES..]);
    while let Some((length, after)) = rest.split_first_chunk() {
        let (record, after) = after.split_at(u32::from_le_bytes(*length) as usize);
        records.push(record.to_vec());
        rest = after;
    }
    for _ in 0..=random.below(2) {
        let (at, other) = (random.below(records.len()), random.below(records.len()));
        let body = records[at].strip_prefix(&[TABLET_TAG]);
        match (random.below(8), body.and_then(|body| TabletRecord::decode_length_delimited(body).ok())) {
            (0, _) => records.swap(at, other),
            (1, _) => records.insert(other, records[at].clone()),
            (2..=5, Some(mut tablet)) => {
                mutate_tablet(random, &mut tablet);
                records[at] = [vec![TABLET_TAG], tablet.encode_length_delimited_to_vec()].concat();
            }
            _ => mutate::bytes(random, &mut records[at]),
        }
    }
    input.truncate(manifest::HEADER_BYTES);
    for record in records {
        input.extend_from_slice(&(record.len() as u32).to_le_bytes());
        input.extend_from_slice(&record);
    }
}

fn mutate_tablet(random: &mut Random, tablet: &mut TabletRecord) {
    let mut numbers = vec![&mut tablet.tablet_id, &mut tablet.version, &mut tablet.rows];
    numbers.extend(tablet.deletes.iter_mut().map(|delete| &mut delete.version));
    for rowset in &mut tablet.rowsets {
        numbers.extend([&mut rowset.start_version, &mut rowset.end_version, &mut rowset.rows]);
        for file in &mut rowset.files {
            numbers.extend([&mut file.offset, &mut file.length, &mut file.rows]);
            if random.below(8) == 0 {
                let id = if random.below(2) == 0 { &mut file.blake3 } else { &mut file.pack };
                *id = vec![1; random.below(40)].into();
            }
        }
    }
    let at = random.below(numbers.len());
    *numbers[at] = random.number();
}

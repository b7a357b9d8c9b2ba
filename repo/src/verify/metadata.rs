//! Reads and checks the objects in snapshot folders.

use super::report::{Finding, MISSING, damage_of};
use super::request::Scope;
use crate::format::checksum::Checksum;
use crate::format::fingerprint::Fingerprint;
use crate::format::info::{MAX_INFO_BYTES, SnapshotInfo};
use crate::format::layout::{ObjectKind, PackId, PackPrefix, SnapshotId, SnapshotObject, check_label, checksum_in};
use crate::format::manifest_reader::ManifestReader;
use crate::format::outline::Outline;
use crate::format::pack::BlobEntry;
use crate::format::part_summary::{PartSummary, Summarizer};
use crate::format::stray::Stray;
use crate::format::summary::SnapshotSummary;
use crate::read::census::LabelFolder;
use crate::repository::Repository;
use crate::repository::objects::{Stat, concurrently_small, unless_transient};
use crate::repository::parts::{OpenPart, is_catalog};
use crate::repository::shelf;
use crate::repository::summary_cache::Described;
use crate::verdict::{Folder, Verdict};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum number of manifest parts held in memory at once.
const MAX_CONCURRENT_PARTS: usize = 4;
/// The same for snapshots of less than [`SMALL_BYTES`], which have few files.
const MAX_CONCURRENT_SMALL_PARTS: usize = 32;
const SMALL_BYTES: u64 = 32 << 20;

/// A cluster's id and a database's id.
pub(super) type Source = (String, u64);

/// Whether a snapshot is a schedule's although it has the id of another schedule.
pub(super) type Inherited<'a> = &'a (dyn Fn(&SnapshotSummary) -> bool + Sync);

/// How much of a snapshot's metadata a verification reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reading {
    Nothing,
    Manifests,
    All,
}

/// Verification state of a snapshot that was committed, even if its `__info_` object has since been lost.
#[derive(Debug)]
pub(super) struct SnapshotHead {
    pub(super) id: SnapshotId,
    /// The snapshot's `__info_` object; `None` if it is missing.
    pub(super) info: Option<SnapshotObject>,
    /// The commit time, by the store's clock.
    pub(super) committed_ms: u64,
    /// `None` if the `__info_` object is unreadable.
    pub(super) source: Option<Source>,
    pub(super) database: String,
    /// The number of its scheduled run, or 0.
    sequence: u64,
    /// The size of its files, and of those that its own job uploaded.
    pub(super) bytes: u64,
    pub(super) new_bytes: u64,
    pub(super) reading: Reading,
    /// Of its objects as they were listed.
    pub(super) folder: Fingerprint,
    /// Whether the listing had all objects that the info names.
    pub(super) is_listed_whole: bool,
    /// The name of each manifest part, and how it was listed.
    pub(super) parts: Vec<(String, Option<Stat>)>,
    /// For each part, the packs that it names. Only a scheduled verification fills this.
    pub(super) uses: Vec<Arc<PartSummary>>,
    /// The positions of the parts that tell an inventory nothing new, although it reads others.
    pub(super) unneeded_parts: BTreeSet<usize>,
    /// The name that a segment of the archive after this snapshot has.
    pub(super) segment: Option<PackPrefix>,
    /// Pack prefixes of the jobs whose packs the snapshot uses, if `__info_` records them.
    jobs: Option<Arc<[PackPrefix]>>,
    /// The snapshot's `__meta_` object, the dummy manifest part of `protect::guard`, and the info if it came from the cache.
    others: Vec<SnapshotObject>,
    /// The path and problem of each damaged object found so far.
    pub(super) damage: Vec<(String, String)>,
}

/// The content of a manifest part whose own object is intact.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) files: Vec<FileUse>,
    /// The number of tablets per partition id.
    pub(super) tablets: BTreeMap<u64, u64>,
    /// Why the part's layers cannot be read. `files` then has only the layers.
    pub(super) lost: Option<String>,
    /// `None` if it is `lost`.
    pub(super) summary: Option<Arc<PartSummary>>,
    /// Whether `files` and `tablets` were left empty, because an earlier part had the same.
    pub(super) is_repeated: bool,
}

/// Which parts an inventory reads, and which of them it need not decode.
pub(super) struct PartPlan {
    /// The positions of the snapshots, in the order of reading.
    pub(super) order: Vec<(usize, Repeats)>,
    /// For each content that was decoded, the position of the last snapshot for which that was done.
    pub(super) decoded: Mutex<HashMap<Checksum, usize>>,
}

/// The parts of a snapshot whose files are not needed again.
#[derive(Debug, Clone, Copy)]
pub(super) enum Repeats {
    None,
    /// Those that it shares with the snapshot at one of these positions.
    Of {
        first: usize,
        last: usize,
    },
}

impl PartPlan {
    fn with<T>(&self, look: impl FnOnce(&mut HashMap<Checksum, usize>) -> T) -> T {
        look(&mut self.decoded.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[derive(Debug)]
pub(super) struct FileUse {
    pub(super) pack: PackId,
    pub(super) blob: BlobEntry,
    /// `None` for a manifest layer or a file of the archive.
    pub(super) partition: Option<u64>,
}

/// A snapshot's index, the path of one of its manifest parts, and the part or a description of its damage.
pub(super) type ReadPart = (usize, String, std::result::Result<Part, String>);

impl SnapshotHead {
    /// Sorts the snapshots by database, and then by run.
    pub(super) fn sort(heads: &mut [SnapshotHead]) {
        heads.sort_by(|left, right| (&left.source, left.sequence).cmp(&(&right.source, right.sequence)));
    }

    /// Frees what is needed only to read and describe its objects.
    pub(super) fn release_names(&mut self) {
        (self.parts, self.others) = Default::default();
    }

    pub(super) fn is_from_cache(&self) -> bool {
        self.others.iter().any(|object| object.kind == ObjectKind::Info)
    }

    pub(super) fn may_use(&self, jobs: &BTreeSet<PackPrefix>) -> bool {
        self.jobs.as_ref().is_none_or(|own| own.iter().any(|job| jobs.contains(job)))
    }

    fn describe(&mut self, Described { summary, root }: &Described, listing: &[(SnapshotObject, Stat)]) -> Result<()> {
        let root = root.as_ref().map_err(Error::clone)?;
        let stat = |name: &str| {
            SnapshotObject::parse(name).and_then(|wanted| Some(listing.iter().find(|(object, _)| *object == wanted)?.1))
        };
        (self.source, self.database) =
            (Some((summary.cluster_id.clone(), summary.database_id)), summary.database.clone());
        (self.bytes, self.new_bytes) = (summary.new_bytes.saturating_add(summary.reused_bytes), summary.new_bytes);
        self.sequence = summary.schedule.as_ref().map_or(0, |tag| tag.sequence);
        self.others.push(checksum_in(&root.meta, "the meta of a snapshot")?);
        self.parts = root.parts.iter().map(|name| (name.clone(), stat(name))).collect();
        self.is_listed_whole = stat(&root.meta).is_some() && self.parts.iter().all(|(_, stat)| stat.is_some());
        (self.segment, self.jobs) = (Some(root.own), root.jobs_are_complete.then(|| Arc::clone(&root.jobs)));
        Ok(())
    }
}

/// Maps each partition id of the snapshot to its name, as `database.table.partition`.
pub(super) fn partition_names(info: &SnapshotInfo) -> BTreeMap<u64, String> {
    let all = info.tables.iter().flat_map(|table| table.partitions.iter().map(move |partition| (table, partition)));
    all.map(|(table, partition)| (partition.id, format!("{}.{}.{}", info.database, table.name, partition.name)))
        .collect()
}

impl Repository {
    /// The snapshots and [`Stray`] entries in `scope`, without snapshots that are still being written or were dropped.
    pub(super) async fn heads(&self, scope: &Scope, trust: shelf::Source) -> Result<(Vec<SnapshotHead>, Vec<Stray>)> {
        self.heads_with(scope, &|_| false, trust).await
    }

    /// Like [`Repository::heads`]. The scope of a schedule also has the snapshots that it has `inherited`.
    pub(super) async fn heads_with(
        &self,
        scope: &Scope,
        inherited: Inherited<'_>,
        trust: shelf::Source,
    ) -> Result<(Vec<SnapshotHead>, Vec<Stray>)> {
        let census = match scope {
            Scope::Repository => self.full_census().await?,
            Scope::Label { label, .. } => check_label(label).map(|()| self.census_of(label))?.await?,
            Scope::Schedule { label_prefix, .. } => self.census(&self.top_level().await?, label_prefix).await?,
        };
        let heads =
            concurrently_small(census.folders, |folder| self.heads_of(folder, scope, inherited, trust).boxed()).await?;
        let mut all = Vec::with_capacity(heads.len());
        all.extend(heads.into_iter().flatten());
        Ok((all, census.strays))
    }

    async fn heads_of(
        &self,
        folder: LabelFolder,
        scope: &Scope,
        inherited: Inherited<'_>,
        trust: shelf::Source,
    ) -> Result<Vec<SnapshotHead>> {
        let (label, listing, mut heads) = (folder.label, folder.objects, Vec::with_capacity(1));
        for (object, stat) in &listing {
            if matches!(scope, Scope::Label { timestamp: Some(wanted), .. } if *wanted != object.timestamp) {
                continue;
            }
            let guards = listing.iter().filter(|(other, _)| other.is_guard() && other.timestamp == object.timestamp);
            let mut head = SnapshotHead {
                id: SnapshotId::new(&label, &object.timestamp)?,
                info: None,
                committed_ms: stat.modified_ms,
                source: None,
                database: String::new(),
                sequence: 0,
                bytes: 0,
                new_bytes: 0,
                reading: Reading::All,
                folder: Fingerprint::default(),
                is_listed_whole: false,
                parts: Vec::new(),
                uses: Vec::new(),
                unneeded_parts: BTreeSet::new(),
                segment: None,
                jobs: None,
                others: guards.map(|(guard, _)| guard.clone()).collect(),
                damage: Vec::new(),
            };
            let names = Folder::of(&head.id, listing.iter().map(|(other, _)| other));
            match object.kind {
                ObjectKind::Info => {
                    let path = self.layout.path_of(&head.id, object);
                    let known = self.summary_cache.as_ref().and_then(|cache| cache.info(&path, *stat, trust));
                    head.others.extend(known.as_ref().map(|_| object.clone()));
                    let read = if let Some(known) = known {
                        Ok(known)
                    } else {
                        self.read_listed_info(&head.id, object, stat).await
                    };
                    match damage_of(read)? {
                        Ok(described) if !includes(scope, inherited, &described.summary) => continue,
                        Ok(described) => head.describe(&described, &listing)?,
                        Err(problem) => head.damage.push((path, problem)),
                    }
                    head.info = Some(object.clone());
                }
                ObjectKind::Meta if names.may_have_lost_info() => {
                    let Verdict::Damaged(lost) = self.verdict_by_names(&head.id, names).await? else { continue };
                    head.damage.push((lost.object.unwrap_or_default(), MISSING.to_owned()));
                }
                ObjectKind::Meta | ObjectKind::Manifest(_) | ObjectKind::Drop => continue,
            }
            head.folder = fingerprint_of(&head.id, &listing);
            heads.push(head);
        }
        Ok(heads)
    }

    /// Whether an object of the snapshot was written or deleted since `head` was listed.
    pub(super) async fn has_changed(&self, head: &SnapshotHead) -> Result<bool> {
        let listed = unless_transient(self.label_folder(head.id.label()).await)?;
        Ok(listed.is_ok_and(|now| fingerprint_of(&head.id, &now.objects) != head.folder))
    }

    async fn read_listed_info(&self, id: &SnapshotId, object: &SnapshotObject, stat: &Stat) -> Result<Arc<Described>> {
        if stat.bytes > MAX_INFO_BYTES {
            return Err(Error::corrupt(format!("an info cannot have {} bytes", stat.bytes)));
        }
        let (path, begun_ms) = (self.layout.path_of(id, object), now_ms());
        Ok(self.remember_info(id, &path, *stat, self.read_stored_info(id, object).await?, begun_ms))
    }

    /// Checks the objects in each snapshot's `others` against the hashes in their names, and records any damage.
    pub(super) async fn check_metas(&self, heads: &mut [SnapshotHead]) -> Result<()> {
        let all = &*heads;
        let wanted = all.iter().enumerate().filter(|(_, head)| head.reading == Reading::All);
        let objects =
            Vec::from_iter(wanted.flat_map(|(index, head)| (0..head.others.len()).map(move |at| (index, at))));
        let check = |(index, at): (usize, usize)| {
            async move {
                let object = &all[index].others[at];
                let path = self.layout.path_of(&all[index].id, object);
                Ok(damage_of(self.check_hash(&path, object.checksum).await)?.err().map(|why| (index, path, why)))
            }
            .boxed()
        };
        let found = concurrently_small(objects, check).await?;
        for (index, path, problem) in found.into_iter().flatten() {
            self.summary_cache.iter().for_each(|cache| cache.forget_info(&path));
            heads[index].damage.push((path, problem));
        }
        Ok(())
    }

    /// Reads the manifest parts of `heads`, in order, as far as their [`Reading`] includes them.
    pub(super) fn parts<'a>(&'a self, heads: &[SnapshotHead]) -> BoxStream<'a, Result<ReadPart>> {
        self.planned_parts(heads, None)
    }

    /// Like [`Repository::parts`]. With a `plan`, it follows that, and leaves out the unneeded parts.
    pub(super) fn planned_parts<'a>(
        &'a self,
        heads: &[SnapshotHead],
        plan: Option<&'a PartPlan>,
    ) -> BoxStream<'a, Result<ReadPart>> {
        let in_order = || Vec::from_iter((0..heads.len()).map(|index| (index, Repeats::None)));
        let mut runs = Vec::<(usize, Vec<_>)>::new();
        for (index, repeats) in plan.map_or_else(in_order, |plan| plan.order.clone()) {
            let head = &heads[index];
            let at_once = if head.bytes < SMALL_BYTES { MAX_CONCURRENT_SMALL_PARTS } else { MAX_CONCURRENT_PARTS };
            let is_read = |at: &usize| {
                head.reading >= Reading::Manifests && (plan.is_none() || !head.unneeded_parts.contains(at))
            };
            let parts = (0..head.parts.len())
                .filter(is_read)
                .map(|at| (index, repeats, head.id.clone(), head.parts[at].clone()));
            match runs.last_mut() {
                Some((same, run)) if *same == at_once => run.extend(parts),
                _ if head.reading == Reading::Nothing => {}
                _ => runs.push((at_once, parts.collect())),
            }
        }
        let read = move |(index, repeats, id, (name, stat)): (usize, Repeats, SnapshotId, (String, Option<Stat>))| {
            async move {
                let (path, begun_ms) = (self.layout.snapshot_object(id.label(), &name), now_ms());
                let reading =
                    async { self.read_unless_repeated(self.open_part(&id, &name).await?, plan, index, repeats).await };
                let part = damage_of(reading.await)?;
                match (&self.summary_cache, part.as_ref().ok().and_then(|part| part.summary.clone()).zip(stat)) {
                    (Some(cache), Some((summary, stat))) => _ = cache.record_part(&path, stat, summary, begun_ms),
                    (Some(cache), None) => cache.forget_part(&path),
                    (None, _) => {}
                }
                Ok((index, path, part))
            }
            .boxed()
        };
        stream::iter(runs).flat_map(move |(at_once, run)| stream::iter(run).map(read).buffered(at_once)).boxed()
    }

    async fn read_unless_repeated(
        &self,
        open: OpenPart,
        plan: Option<&PartPlan>,
        index: usize,
        repeats: Repeats,
    ) -> Result<Part> {
        let Some((plan, key)) = plan.zip(open.content_key()) else { return self.read_opened(open).await };
        if let Repeats::Of { first, last } = repeats
            && plan.with(|decoded| decoded.get(&key).is_some_and(|at| (first..=last).contains(at)))
            && let Some(summary) = self.known_content(key, shelf::Source::Index)
        {
            return Ok(Part { summary: Some(summary), is_repeated: true, ..Part::default() });
        }
        let part = self.read_opened(open).await?;
        plan.with(|decoded| decoded.extend(part.summary.as_ref().map(|_| (key, index))));
        Ok(part)
    }

    pub(super) async fn read_part(&self, id: &SnapshotId, name: &str) -> Result<Part> {
        self.read_opened(self.open_part(id, name).await?).await
    }

    async fn read_opened(&self, open: OpenPart) -> Result<Part> {
        let (key, begun_ms) = (open.content_key(), now_ms());
        let reader = self.read_on(open).await?;
        let layers = reader.layers().to_vec();
        let mut part = match read_records(reader).await {
            Ok((part, summary)) => Part { summary: Some(self.record_content(key, Ok(summary), begun_ms)?), ..part },
            Err(error) if layers.is_empty() => return Err(error),
            Err(error) => {
                Part { lost: damage_of(self.record_content(key, Err(error), begun_ms))?.err(), ..Part::default() }
            }
        };
        for layer in layers {
            part.files.extend(layer.packs().map(|pack| FileUse { pack, blob: layer.blob, partition: None }));
        }
        Ok(part)
    }

    /// Rereads a snapshot's `__info_` object; `None` if it is missing or unreadable.
    pub(super) async fn info_of(&self, head: &SnapshotHead) -> Result<Option<SnapshotInfo>> {
        let Some(object) = head.info.as_ref().filter(|_| !head.others.iter().all(SnapshotObject::is_guard)) else {
            return Ok(None);
        };
        Ok(damage_of(self.read_info_object(&head.id, object).await)?.ok())
    }

    /// Converts the damage recorded for a snapshot into findings.
    pub(super) async fn findings_of(&self, head: &SnapshotHead) -> Result<Vec<Finding>> {
        let (mut all, mut unlisted) = (BTreeSet::new(), BTreeSet::new());
        if let Some(info) = self.info_of(head).await? {
            let mut tablets: BTreeMap<u64, u64> = BTreeMap::new();
            let mut parts = self.parts(std::slice::from_ref(head));
            while let Some((_, _, part)) = parts.try_next().await? {
                for (partition, count) in part.unwrap_or_default().tablets {
                    *tablets.entry(partition).or_default() += count;
                }
            }
            let mut names = partition_names(&info);
            all.extend(names.values().cloned());
            let loaded = info.tables.iter().flat_map(|table| &table.partitions).filter(|found| found.version > 1);
            let short = loaded.filter(|found| tablets.get(&found.id) != Some(&found.tablets));
            unlisted.extend(short.filter_map(|found| names.remove(&found.id)));
        }
        let finding = |(object, problem): &(String, String)| {
            let partitions = match self.layout.parse_snapshot_object(object) {
                Some((_, found)) if found.is_guard() => BTreeSet::new(),
                Some((_, found)) if found.is_part() && !is_catalog(&found.name()) => unlisted.clone(),
                _ => all.clone(),
            };
            let snapshots = [head.id.label().to_owned()].into();
            Finding { object: object.clone(), problem: problem.clone(), snapshots, partitions, truncated: false }
        };
        Ok(head.damage.iter().map(finding).collect())
    }
}

fn fingerprint_of(id: &SnapshotId, listing: &[(SnapshotObject, Stat)]) -> Fingerprint {
    let mut folder = Fingerprint::default();
    for (object, stat) in listing.iter().filter(|(object, _)| object.timestamp == id.timestamp()) {
        folder.add(format!("{}/{}", id.label(), object.name()).as_bytes(), stat.bytes, stat.modified_ms);
    }
    folder
}

async fn read_records(reader: ManifestReader) -> Result<(Part, Arc<PartSummary>)> {
    let mut summary = Summarizer::default();
    summary.add_layers(reader.layers());
    let add = |(part, summary): &mut (Part, Summarizer), tablet: Outline| {
        let partition = Some(tablet.partition_id);
        *part.tablets.entry(tablet.partition_id).or_default() += 1;
        part.files.extend(tablet.files.iter().map(|file| FileUse { pack: file.pack, blob: file.blob, partition }));
        summary.add_tablet(&tablet);
    };
    let ((part, summary), _) = reader.fold_outlines((Part::default(), summary), add).await?;
    Ok((part, Arc::new(summary.finish())))
}

fn includes(scope: &Scope, inherited: Inherited<'_>, summary: &SnapshotSummary) -> bool {
    match scope {
        Scope::Repository | Scope::Label { .. } => true,
        Scope::Schedule { id, .. } => summary.schedule.as_ref().is_some_and(|tag| tag.id == *id) || inherited(summary),
    }
}

//! Builds the tablets of a restore. Each file comes from the first source that has it: a local tablet, a *peer* (a
//! backend that has already restored the tablet), or the repository. Every file is checked against its hash, and a
//! tablet whose peer fails is rebuilt from the repository.
//!
//! Batch by batch, tablets are built in temporary directories, synced together and renamed to `restore/<job>/<tablet>`. A
//! tablet under its final name is complete. A retried task, or a later job, continues the others (`downloaded`, `partial`).
//!
//! Tablets at version 1 were never loaded and are in no manifest; they are created empty.

use crate::snapshot::{commit, find_in};
use crate::tablet::layout::meta_file;
use crate::tablet::meta::FIRST_VERSION;
use crate::tablet::{DataFile, Disk, TabletMeta, TabletStore};
use crate::task::context::TaskContext;
use crate::transfer::downloaded::Downloaded;
use crate::transfer::limits::{
    DRILL_FETCH_SLOTS, FETCH_SLOTS, FETCHES, FILES_PER_BATCH, LOCAL_CHECKS, LOCAL_GROUPS, PEER_STREAMS,
    PENDING_FETCHES, TINY_DRILL_FETCH_SLOTS, TINY_FETCH_BYTES, TINY_FETCH_SLOTS, TINY_FETCHES, download_batch_bytes,
};
use crate::transfer::peer::{Peer, Request};
use crate::transfer::piece::{self, Piece};
use crate::transfer::plan::{Fetch, Want, fetch_bytes, low_waste_fetches};
use crate::transfer::receive::{Targets, receive};
use crate::transfer::restored_meta::TargetMeta;
use crate::transfer::stage::{FreeSpace, Staged, Staging};
use crate::transfer::{RunId, blocking, flush, open_known, or_cancelled};
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_repo::{Checksum, FileRecord, PackId, Repository, SnapshotId, TabletRecord};
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tokio::sync::{OnceCell, Semaphore};

pub async fn run(ctx: &TaskContext, work: v1::DownloadTablets) -> Result<Output> {
    or_cancelled(ctx, download(ctx, work)).await.map(Output::Downloaded)
}

async fn download(ctx: &TaskContext, mut work: v1::DownloadTablets) -> Result<v1::Downloaded> {
    let (open, begun, mut done) = unfinished(ctx, work.job_id, std::mem::take(&mut work.tablets)).await?;
    let v1::DownloadTablets { job_id: job, same_lineage, standby, .. } = work;
    ctx.progress.add_total(done.bytes, done.files);
    ctx.progress.add(done.bytes, done.files);
    let (converting, downloaded) = (Arc::default(), Arc::new(begun));
    let staging = Staging { ctx: ctx.clone(), job, run: RunId::new(), same_lineage, standby, converting, downloaded };
    let downloader = Downloader { ctx, work, staging, repository: OnceCell::new() };
    let (copied, mut left): (Vec<_>, Vec<_>) = open.into_iter().partition(|tablet| !tablet.peer.is_empty());
    left.extend(downloader.copy(copied, &mut done).await?);
    downloader.download(left, &mut done).await?;
    Ok(done)
}

/// The tablets that no earlier run finished, what has been downloaded of them, and the totals of the finished ones.
async fn unfinished(
    ctx: &TaskContext,
    job: u64,
    tablets: Vec<v1::RestoreTablet>,
) -> Result<(Vec<v1::RestoreTablet>, Downloaded, v1::Downloaded)> {
    let store = Arc::clone(&ctx.store);
    blocking("restored tablets", move || {
        let (mut open, mut finished, mut done) = (Vec::new(), HashSet::new(), v1::Downloaded::default());
        for tablet in tablets {
            match completed_meta(&store, job, &tablet)? {
                Some(meta) => {
                    finished.insert(tablet.tablet_id);
                    count(&mut done, &meta);
                }
                None => open.push(tablet),
            }
        }
        let begun = Downloaded::find(&store, job, &open.iter().map(|tablet| tablet.tablet_id).collect(), &finished)?;
        Ok((open, begun, done))
    })
    .await
}

fn count(done: &mut v1::Downloaded, meta: &TabletMeta) {
    done.tablets += 1;
    done.files += meta.files().count() as u64;
    done.bytes += meta.bytes();
    let sources = done.sources.get_or_insert_default();
    match &meta.provenance {
        Some(provenance) => {
            sources.downloaded += provenance.downloaded;
            sources.peer_copied += provenance.peer_copied;
            sources.reused += provenance.reused;
        }
        // An older build restored the tablet without recording its sources, so count all bytes as downloaded.
        None => sources.downloaded += meta.bytes(),
    }
}

/// The tablet's meta if an earlier run completed it, whether or not it is active yet.
fn completed_meta(store: &TabletStore, job: u64, tablet: &v1::RestoreTablet) -> Result<Option<TabletMeta>> {
    if let Some(active) = store.tablet(tablet.tablet_id) {
        active.check_owner(tablet.table_id, tablet.partition_id)?;
        return Ok(Some((*active.meta()).clone()));
    }
    let Some((_, dir)) = find_in(store, |layout| layout.restore_tablet(job, tablet.tablet_id))? else {
        return Ok(None);
    };
    match TabletMeta::load(&meta_file(&dir)) {
        Ok(meta)
            if (meta.version, meta.table_id, meta.partition_id)
                == (tablet.version, tablet.table_id, tablet.partition_id) =>
        {
            Ok(Some(meta))
        }
        Ok(_) | Err(_) => fsx::remove(&dir).map(|()| None),
    }
}

/// Where to fetch the files that cannot be reused from a local tablet.
enum Source {
    Repository(Arc<TabletRecord>),
    Peer(Arc<Peer>),
}

/// A tablet to restore, with its file list from a manifest record or from a peer backend.
struct LocatedTablet {
    target: v1::RestoreTablet,
    wanted: TargetMeta,
    source: Source,
}

impl LocatedTablet {
    fn in_repository(target: v1::RestoreTablet, record: Arc<TabletRecord>) -> Result<LocatedTablet> {
        Ok(LocatedTablet {
            wanted: TargetMeta::from_record(&target, &record)?,
            target,
            source: Source::Repository(record),
        })
    }
}

/// A tablet whose files are being fetched.
struct StagingTablet {
    target: v1::RestoreTablet,
    staged: Staged,
    source: Source,
}

/// Split tablets into batches, to limit both the work lost on a failure and the size of each plan.
fn batches(found: Vec<LocatedTablet>, batch_bytes: u64) -> Vec<Vec<LocatedTablet>> {
    let mut batches: Vec<Vec<LocatedTablet>> = Vec::new();
    let (mut bytes, mut files) = (0, 0);
    for tablet in found {
        if batches.is_empty() || bytes >= batch_bytes || files >= FILES_PER_BATCH {
            batches.push(Vec::new());
            (bytes, files) = (0, 0);
        }
        bytes += tablet.wanted.meta.bytes();
        files += tablet.wanted.meta.files().count();
        if let Some(batch) = batches.last_mut() {
            batch.push(tablet);
        }
    }
    batches
}

/// The repository reads and peer requests that fetch the missing files of one batch of tablets.
#[derive(Default)]
struct Reads {
    targets: Targets,
    blobs: Vec<(PackId, Want)>,
    /// The ranges that partial files lack.
    gaps: Vec<(Fetch, Option<Piece>)>,
    /// The file requests to each peer backend, by peer name. Each request is one stream.
    streams: BTreeMap<String, (Arc<Peer>, Vec<Request>)>,
}

impl Reads {
    fn add(&mut self, StagingTablet { target, staged, source }: &StagingTablet) -> Result<()> {
        let (dir, first) = (self.targets.dirs.len() as u32, self.targets.files.len());
        self.targets.dirs.push(staged.tmp.clone());
        let files = staged.missing.iter().chain(staged.partial.iter().map(|(file, _)| file));
        self.targets.files.extend(files.map(|file| (dir, file.name.as_str().into())));
        let missing = (first..).zip(&staged.missing);
        match source {
            Source::Repository(record) => {
                let by_name: HashMap<&str, &FileRecord> = record.files().map(|file| (&*file.name, file)).collect();
                let blob_of = |file: usize, missing: &DataFile| -> Result<(PackId, Want)> {
                    let blob = by_name.get(&*missing.name).ok_or_else(|| Error::bug("a missing file has no blob"))?;
                    Ok((
                        blob.pack_id()?,
                        Want { offset: blob.offset, length: blob.length, checksum: blob.checksum()?, file },
                    ))
                };
                for (file, missing) in missing {
                    self.blobs.push(blob_of(file, missing)?);
                }
                for (file, (partial, gaps)) in (first + staged.missing.len()..).zip(&staged.partial) {
                    let (pack, want) = blob_of(file, partial)?;
                    self.gaps.extend(gaps.iter().map(|gap| piece::gap(pack, want, gap.clone())));
                }
            }
            Source::Peer(peer) => {
                let (_, requests) = self.streams.entry(peer.name.clone()).or_insert((Arc::clone(peer), Vec::new()));
                for (at, file) in missing {
                    let mut request = requests.pop_if(|last| !last.is_full()).unwrap_or_default();
                    let name = v1::ReadTabletFile { tablet_id: target.tablet_id, name: file.name.clone() };
                    request.push(name, file.bytes, file.blake3.parse::<Checksum>()?, at);
                    requests.push(request);
                }
            }
        }
        Ok(())
    }
}

struct Downloader<'a> {
    ctx: &'a TaskContext,
    /// The task's request, without its tablet list.
    work: v1::DownloadTablets,
    staging: Staging,
    /// Opened on first use, so that a task that only copies from peers or local tablets works without the repository.
    repository: OnceCell<Repository>,
}

impl Downloader<'_> {
    async fn repository(&self) -> Result<&Repository> {
        self.repository
            .get_or_try_init(|| open_known(&self.ctx.config, self.work.storage.as_ref(), &self.work.repository))
            .await
    }

    /// Copy `tablets` from the peer backends that they name. Returns the tablets that could not be copied.
    async fn copy(&self, tablets: Vec<v1::RestoreTablet>, done: &mut v1::Downloaded) -> Result<Vec<v1::RestoreTablet>> {
        let mut by_peer: BTreeMap<String, Vec<v1::RestoreTablet>> = BTreeMap::new();
        tablets.into_iter().for_each(|tablet| by_peer.entry(tablet.peer.clone()).or_default().push(tablet));
        let asked = stream::iter(by_peer).map(|(address, tablets)| self.describe_on_peer(address, tablets));
        let (found, failed): (Vec<_>, Vec<_>) = asked.buffer_unordered(PEER_STREAMS).unzip().await;
        let mut failed = failed.concat();
        failed.extend(self.build_tablets(found.into_iter().flatten().collect(), done).await?);
        Ok(failed)
    }

    /// Ask the backend at `address` for the metas of `tablets`. Returns the tablets that it can supply, and the rest.
    async fn describe_on_peer(
        &self,
        address: String,
        tablets: Vec<v1::RestoreTablet>,
    ) -> (Vec<LocatedTablet>, Vec<v1::RestoreTablet>) {
        let describe = async {
            let peer = Peer::connect(&address, self.work.job_id)?;
            let metas = peer.describe(tablets.iter().map(|tablet| tablet.tablet_id).collect()).await?;
            Ok((Arc::new(peer), metas))
        };
        let Ok((peer, mut metas)) = describe.await.inspect_err(|error| peer_failed(&address, error)) else {
            return (Vec::new(), tablets);
        };
        let (mut found, mut failed) = (Vec::new(), Vec::new());
        for target in tablets {
            let meta = metas.remove(&target.tablet_id);
            let meta = meta.ok_or_else(|| Error::not_found(format!("it has no tablet {}", target.tablet_id)));
            match meta.and_then(|meta| TargetMeta::from_peer(&target, meta)) {
                Ok(wanted) => found.push(LocatedTablet { target, wanted, source: Source::Peer(Arc::clone(&peer)) }),
                Err(error) => {
                    peer_failed(&address, &error);
                    failed.push(target);
                }
            }
        }
        (found, failed)
    }

    async fn download(&self, tablets: Vec<v1::RestoreTablet>, done: &mut v1::Downloaded) -> Result<()> {
        let mut found = Vec::new();
        let mut unknown: HashMap<u64, Vec<v1::RestoreTablet>> = HashMap::new();
        for target in tablets {
            let record = if target.version <= FIRST_VERSION {
                TabletRecord { version: FIRST_VERSION, ..TabletRecord::default() }
            } else if target.record.is_empty() {
                unknown.entry(target.source_tablet_id).or_default().push(target);
                continue;
            } else {
                TabletRecord::decode(target.record.clone())
                    .map_err(|error| Error::bug(format!("record of the task: {error}")))?
            };
            found.push(LocatedTablet::in_repository(target, Arc::new(record))?);
        }
        self.build_tablets(found, done).await?;
        let snapshot = SnapshotId::new(&self.work.label, &self.work.timestamp)?;
        let mut damage = None;
        for name in &self.work.manifests {
            if unknown.is_empty() {
                break;
            }
            let mut found = Vec::new();
            match read_part(self.repository().await?, &snapshot, name, &unknown).await {
                // Defer the error: the wanted tablets may all be in other manifest parts.
                Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) => damage = Some(error),
                records => {
                    for record in records? {
                        for target in unknown.remove(&record.tablet_id).unwrap_or_default() {
                            found.push(LocatedTablet::in_repository(target, Arc::clone(&record))?);
                        }
                    }
                }
            }
            self.build_tablets(found, done).await?;
        }
        match unknown.into_values().flatten().min_by_key(|tablet| tablet.source_tablet_id) {
            None => Ok(()),
            Some(missing) => Err(damage.unwrap_or_else(|| {
                Error::corrupt(format!(
                    "tablet {} of snapshot {snapshot} is in none of its {} manifest parts, though it has version {}",
                    missing.source_tablet_id,
                    self.work.manifests.len(),
                    missing.version
                ))
            })),
        }
    }

    /// Fetch the files of the `found` tablets and make them durable. Returns the tablets whose peer backend failed.
    async fn build_tablets(
        &self,
        found: Vec<LocatedTablet>,
        done: &mut v1::Downloaded,
    ) -> Result<Vec<v1::RestoreTablet>> {
        let mut left = Vec::new();
        let limit = self.work.storage.as_ref().and_then(|storage| storage.limit.as_ref());
        for batch in batches(found, download_batch_bytes(limit.map_or(0, |limit| limit.download_bytes_per_second))) {
            let begun = self.begin(batch).await?;
            let mut reads = Reads::default();
            begun.iter().try_for_each(|tablet| reads.add(tablet))?;
            let targets = Arc::new(reads.targets);
            let disks: BTreeSet<_> = begun.iter().map(|tablet| tablet.staged.disk.root().to_owned()).collect();
            let bytes = begun.iter().map(|tablet| tablet.staged.missing_bytes).sum();
            flush::during(self.read_blobs(&reads.blobs, reads.gaps, &targets), &self.ctx.progress, bytes, &disks)
                .await?;
            let failed = self.read_streams(reads.streams.into_values().collect(), &targets).await;
            let (failed, complete): (Vec<StagingTablet>, Vec<StagingTablet>) =
                begun.into_iter().partition(|tablet| failed.contains(&tablet.target.tablet_id));
            left.extend(failed.iter().map(|tablet| tablet.target.clone()));
            for meta in self.finish(complete, failed).await? {
                count(done, &meta);
            }
        }
        Ok(left)
    }

    /// Create the temporary directories and link the files that are available locally.
    async fn begin(&self, batch: Vec<LocatedTablet>) -> Result<Vec<StagingTablet>> {
        let store = Arc::clone(&self.ctx.store);
        let room = Arc::new(Mutex::new(blocking("disk space", move || Ok(FreeSpace::new(&store))).await?));
        let staging = self.staging.clone();
        let begin = move |LocatedTablet { target, wanted, source }| {
            let staged = staging.begin(&target, wanted, matches!(source, Source::Repository(_)), &room)?;
            let open_files = (staged.missing.len() + staged.partial.len()) as u64;
            let (bytes, files) = (staged.meta.bytes(), staged.meta.files().count() as u64);
            staging.ctx.progress.add_total(bytes, files);
            staging.ctx.progress.add(bytes - staged.missing_bytes, files - open_files);
            Ok(StagingTablet { target, staged, source })
        };
        let begun: Vec<StagingTablet> = map_blocking("restored directory", batch, begin).await?;
        let mut needed: BTreeMap<PathBuf, (Arc<Disk>, u64)> = BTreeMap::new();
        for Staged { disk, missing, .. } in begun.iter().map(|tablet| &tablet.staged) {
            let (_, bytes) = needed.entry(disk.root().to_owned()).or_insert_with(|| (Arc::clone(disk), 0));
            *bytes += missing.iter().map(|file| file.bytes).sum::<u64>();
        }
        blocking("disk space", move || {
            needed.values().for_each(|(disk, bytes)| disk.make_room(*bytes));
            Ok(begun)
        })
        .await
    }

    async fn read_blobs(
        &self,
        blobs: &[(PackId, Want)],
        gaps: Vec<(Fetch, Option<Piece>)>,
        targets: &Arc<Targets>,
    ) -> Result<()> {
        let piece_bytes = fetch_bytes(blobs);
        let reads = low_waste_fetches(blobs).into_iter().flat_map(|fetch| piece::split(fetch, piece_bytes)).chain(gaps);
        let (tiny, mut others): (Vec<_>, Vec<_>) = reads.partition(|(fetch, _)| fetch.bytes() <= TINY_FETCH_BYTES);
        // Start the longest reads first, so that all connections finish together.
        others.sort_by_key(|(fetch, _)| Reverse(fetch.bytes()));
        let all = |reads: Vec<(Fetch, Option<Piece>)>, slots: &'static Semaphore, at_once, max_pending| async move {
            let pending = &Semaphore::new(max_pending);
            let reads =
                stream::iter(reads).map(|(fetch, piece)| self.read_range(fetch, piece, pending, slots, targets));
            reads.buffer_unordered(at_once).try_collect::<()>().await
        };
        let (slots, tiny_slots) = match coffer_stdx::background::is_current() {
            true => (&DRILL_FETCH_SLOTS, &TINY_DRILL_FETCH_SLOTS),
            false => (&FETCH_SLOTS, &TINY_FETCH_SLOTS),
        };
        let tiny = all(tiny, tiny_slots, TINY_FETCHES, TINY_FETCHES);
        futures::try_join!(all(others, slots, FETCHES, PENDING_FETCHES), tiny).map(drop)
    }

    /// Read one range of a pack. In an encrypted pack, damage in a gap between the wanted blobs also fails the read, so
    /// a corrupt range is read again without its gaps.
    async fn read_range(
        &self,
        fetch: Fetch,
        piece: Option<Piece>,
        pending: &Semaphore,
        slots: &Semaphore,
        targets: &Arc<Targets>,
    ) -> Result<()> {
        let repository = self.repository().await?;
        // `acquire` fails only on a closed semaphore, and these are never closed.
        let pending = pending.acquire().await.map_err(|error| Error::bug(error.to_string()))?;
        let _slot = slots.acquire().await.map_err(|error| Error::bug(error.to_string()))?;
        let read = |fetch, pending| {
            receive(repository, fetch, piece.clone(), pending, Arc::clone(targets), self.ctx.progress.clone())
        };
        let runs = if repository.is_encrypted() { fetch.without_gaps() } else { Vec::new() };
        match read(fetch, Some(pending)).await {
            Err(error) if error.kind() == ErrorKind::Corrupt && runs.len() > 1 => {
                for run in runs {
                    read(run, None).await?;
                }
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Fetch files from peers. Returns the tablets that had a file in a failed stream.
    async fn read_streams(&self, by_peer: Vec<(Arc<Peer>, Vec<Request>)>, targets: &Arc<Targets>) -> HashSet<u64> {
        let mut streams = Vec::new();
        for (peer, requests) in by_peer {
            streams.extend(requests.into_iter().enumerate().map(|(turn, request)| (turn, Arc::clone(&peer), request)));
        }
        // Interleave the peers' streams, so that all peers send at once.
        streams.sort_by_key(|(turn, ..)| *turn);
        let read = |(_, peer, request): (usize, Arc<Peer>, Request)| async move {
            let Err(error) = peer.fetch(&request, Arc::clone(targets), self.ctx.progress.clone()).await else {
                return Vec::new();
            };
            peer_failed(&peer.name, &error);
            request.files.iter().map(|file| file.tablet_id).collect()
        };
        stream::iter(streams).map(read).buffer_unordered(PEER_STREAMS).concat().await.into_iter().collect()
    }

    /// Rename the `complete` tablets to their final names, and leave the `failed` ones to the next source.
    async fn finish(&self, complete: Vec<StagingTablet>, failed: Vec<StagingTablet>) -> Result<Vec<TabletMeta>> {
        for StagingTablet { target, staged, .. } in failed {
            self.staging.downloaded.put_back(target.tablet_id, staged.disk, staged.tmp);
        }
        let staging = self.staging.clone();
        let finish = move |StagingTablet { mut staged, source, .. }| {
            let (fetched, reused) = (staged.meta.bytes() - staged.reused_bytes, staged.reused_bytes);
            let provenance = staged.meta.provenance.get_or_insert_default();
            provenance.reused = reused;
            (provenance.downloaded, provenance.peer_copied) = match source {
                Source::Repository(_) => (fetched, 0),
                Source::Peer(_) => (0, fetched),
            };
            staging.finish(&mut staged).map(|()| staged)
        };
        let finished = map_blocking("restored metas", complete, finish).await?;
        commit(self.staging.renames(&finished)).await?;
        Ok(finished.into_iter().map(|staged| staged.meta).collect())
    }
}

/// Applies `work` to each tablet on up to [`LOCAL_CHECKS`] blocking threads, and keeps the order. Many tablets are handed
/// over in groups, because waking a thread costs about as much as the work on a small one.
async fn map_blocking<T: Send + 'static, U: Send + 'static>(
    what: &'static str,
    tablets: Vec<T>,
    work: impl Fn(T) -> Result<U> + Clone + Send + 'static,
) -> Result<Vec<U>> {
    let group = tablets.len().div_ceil(LOCAL_GROUPS).max(1);
    let groups = stream::iter(tablets).chunks(group).map(move |group| {
        let work = work.clone();
        blocking(what, move || group.into_iter().map(work).collect::<Result<Vec<U>>>())
    });
    groups.buffered(LOCAL_CHECKS).try_concat().await
}

fn peer_failed(peer: &str, error: &Error) {
    tracing::warn!(peer, %error, "cannot copy from another replica; reading the repository instead");
}

/// The records of `wanted` tablets in a manifest part, which is read to its end and verified.
async fn read_part(
    repository: &Repository,
    snapshot: &SnapshotId,
    name: &str,
    wanted: &HashMap<u64, Vec<v1::RestoreTablet>>,
) -> Result<Vec<Arc<TabletRecord>>> {
    let ids = wanted.keys().copied().collect();
    let mut reader = repository.tablets(snapshot, name).await?.only(&ids);
    let mut records = Vec::new();
    while let Some(record) = reader.next().await? {
        records.push(Arc::new(record));
    }
    Ok(records)
}

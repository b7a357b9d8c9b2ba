//! Uploads a job's snapshots: plans packs, streams several concurrently, then writes one manifest part.
//!
//! Each local file is hashed while it is sent. A mismatch fails the upload and marks the tablet bad, as
//! in a scan or scrub. Tablets are processed in batches, so memory does not grow with the size of a task.
//!
//! The last step writes the result to `snapshot/<job>/part-<n>.json`, and a repeated task replies from that file. Until
//! then each stored pack is checkpointed (`checkpoint`), so a retry sends only the other packs, under new names. Packs that
//! were stored but not checkpointed stay unused in the job's pack folder. If the job is interrupted, the next one learns the
//! others from `uploaded`, and gets them as an `offer`.

use crate::snapshot::bundle::{Size, TabletSnapshot};
use crate::task::context::{ProgressSink, TaskContext};
use crate::transfer::base::Bases;
use crate::transfer::checkpoint::{self, UploadCheckpoint};
use crate::transfer::limits::{
    FILES_PER_BATCH, IN_FLIGHT_BYTES, MIN_UNBUFFERED_BYTES, PACK_SLOTS, PENDING_PACKS, RATE_POLL,
};
use crate::transfer::offer::Offer;
use crate::transfer::pack_sizes::PackSizes;
use crate::transfer::source::{self, FileAt, Source};
use crate::transfer::streams::Streams;
use crate::transfer::{RunId, blocking, notes, open, open_known, or_cancelled, uploaded};
use crate::{sync, throttle};
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_repo::body::{entries, packed_bytes};
use coffer_repo::{
    Checksum, ManifestWriter, PackBody, PackFile, PackId, PackPrefix, Repository, SnapshotId, WrittenPart,
};
use coffer_stdx::error::Context;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, ErrorKind, Result, fsx};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::io::ReaderStream;

pub async fn run(ctx: &TaskContext, work: v1::UploadSnapshot) -> Result<Output> {
    let upload = async {
        // The leader of an incremental backup has just read the repository, and its commit checks what was uploaded.
        let repository = match work.reuse {
            Some(_) => open_known(&ctx.config, work.storage.as_ref(), &work.repository).await?,
            None => open(ctx, work.storage.as_ref(), &work.repository).await?,
        };
        upload(ctx, repository, work).await
    };
    or_cancelled(ctx, upload).await.map(Output::Uploaded)
}

pub(super) async fn upload(
    ctx: &TaskContext,
    repository: Repository,
    work: v1::UploadSnapshot,
) -> Result<v1::Uploaded> {
    let local = LocalPart::new(ctx, &work)?;
    let snapshot = SnapshotId::new(&work.label, &work.timestamp)?;
    if let Some(done) = local.done(&repository, &snapshot).await? {
        return Ok(done);
    }
    let result = local.path.clone();
    let read_notes = move || Ok((Offer::read(&result).map(Arc::new), uploaded::planned_pack_bytes(&result)));
    let (offer, planned_pack_bytes) = blocking("notes of an upload", read_notes).await?;
    let uploader = Uploader {
        ctx,
        job: work.job_id,
        bases: Bases::read(&ctx.store, &repository, work.reuse.as_ref()).await?,
        repository,
        snapshot,
        part: work.part,
        prefix: work.pack_prefix.parse()?,
        target: match planned_pack_bytes.unwrap_or(work.pack_target_bytes) {
            0 => coffer_repo::plan::DEFAULT_TARGET_BYTES,
            bytes => bytes,
        },
        offer,
        result: local.path.clone(),
        is_rate_limited: work
            .storage
            .iter()
            .flat_map(|storage| &storage.limit)
            .any(|limit| limit.upload_bytes_per_second > 0),
        pending: Arc::new(Semaphore::new(PENDING_PACKS)),
        sent_bytes: Arc::default(),
        checkpoint: UploadCheckpoint::read(local.checkpoint.clone()).await,
    };
    let UploadedPacks { written, packs, new_bytes } = uploader.tablets(&work.tablet_ids, &local.spool).await?;
    uploader.manifest(&written, &local.spool).await?;
    // The commit checks all objects too, but cannot send them again. For one pack, only an unmount is worth the wait.
    if packs.len() > 1 || uploader.repository.may_be_mount_point() {
        uploader.check(&written, &packs).await?;
    }
    let packs = packs.len() as u64;
    let counts = written.counts;
    let uploaded = SavedResult {
        request: local.request,
        manifest: written.name,
        manifest_bytes: written.bytes,
        tablets: counts.tablets,
        blobs: counts.files,
        bytes: counts.bytes,
        packs,
        rows: counts.rows,
        reused_bytes: counts.bytes - new_bytes,
    };
    local.finish(&uploaded).await?;
    tracing::info!(packs, bytes = uploaded.bytes, new_bytes, "snapshot part uploaded");
    Ok(uploaded.into_message())
}

#[derive(Clone, Copy)]
struct StoredPack {
    id: PackId,
    bytes: u64,
}

/// The packs of a task, and the manifest part that is still to be uploaded.
struct UploadedPacks {
    written: WrittenPart,
    packs: Vec<StoredPack>,
    new_bytes: u64,
}

struct Uploader<'a> {
    ctx: &'a TaskContext,
    job: u64,
    repository: Repository,
    snapshot: SnapshotId,
    part: u32,
    prefix: PackPrefix,
    target: u64,
    is_rate_limited: bool,
    /// Limits the packs whose body the store has not started to read.
    pending: Arc<Semaphore>,
    /// The bytes of all attempts.
    sent_bytes: Arc<AtomicU64>,
    checkpoint: UploadCheckpoint,
    bases: Option<Arc<Bases>>,
    offer: Option<Arc<Offer>>,
    /// The task's [`notes::result_path`].
    result: PathBuf,
}

impl Uploader<'_> {
    /// Upload the packs of all tablets and write the manifest part to `spool`.
    async fn tablets(&self, tablets: &[u64], spool: &Path) -> Result<UploadedPacks> {
        let snapshots = self.find(tablets).await?;
        let mut size = Size::default();
        for snapshot in &snapshots {
            size += snapshot.size();
            tracing::debug!(tablet = snapshot.tablet(), "a tablet is to be uploaded");
        }
        self.ctx.progress.set_total(size.bytes, size.files);
        let (snapshot, part, prefix, path) = (self.snapshot.clone(), self.part, self.prefix, spool.to_owned());
        let mut writer = blocking("manifest", move || {
            let file = File::create(&path).context(|| format!("create {}", path.display()))?;
            ManifestWriter::for_job(BufWriter::new(file), &snapshot, part, prefix)
        })
        .await?;
        let (mut rest, mut packs, mut new_bytes) = (snapshots.as_slice(), Vec::new(), 0);
        let mut streams = Streams::new(self.is_rate_limited);
        for number in 0.. {
            if rest.is_empty() {
                break;
            }
            let (now, later) = rest.split_at(batch_length(rest, self.bases.as_deref()));
            rest = later;
            let (batch, bases, offer) = (now.to_vec(), self.bases.clone(), self.offer.clone());
            let offered = move |record| if let Some(offer) = &offer { offer.apply(record) } else { Ok(record) };
            let load = move |snapshot| Source::load(snapshot, bases.as_deref(), &offered);
            let load = move || batch.into_iter().map(load).collect();
            let sources: Vec<Source> = blocking("snapshots", load).await?;
            for (snapshot, source) in now.iter().zip(&sources) {
                let (all, new) = (snapshot.size(), source::new_size(&source.record));
                self.ctx.progress.add(all.bytes - new.bytes, all.files - new.files);
                new_bytes += new.bytes;
            }
            let (sources, made) = self.batch(number, sources, &mut streams).await?;
            packs.extend(made);
            writer = blocking("manifest", move || {
                sources.into_iter().try_for_each(|source| writer.tablet(source.record))?;
                Ok(writer)
            })
            .await?;
        }
        let written = blocking("manifest", move || writer.finish().map(|(written, _)| written)).await?;
        Ok(UploadedPacks { written, packs, new_bytes })
    }

    async fn find(&self, tablets: &[u64]) -> Result<Vec<TabletSnapshot>> {
        let (store, job, tablets) = (Arc::clone(&self.ctx.store), self.job, tablets.to_vec());
        blocking("snapshots", move || source::find(&store, job, &tablets)).await
    }

    /// Upload the new files of these tablets and record their locations. Also returns the packs.
    async fn batch(
        &self,
        number: usize,
        mut sources: Vec<Source>,
        streams: &mut Streams,
    ) -> Result<(Vec<Source>, Vec<StoredPack>)> {
        let from = &sources;
        let sizes = PackSizes::new(from.iter().map(|source| source::new_size(&source.record).bytes).sum());
        let mut planned = source::packs(from, sizes.target(self.target));
        // An interrupted pack is sent again in full, so the largest should not share a limited rate with the others.
        if self.is_rate_limited {
            planned.reverse();
        }
        // A single pack is either in the finished manifest part, or lost.
        if planned.len() > 1 {
            let (records, result, target) =
                (source::planned_records(from, &planned)?, self.result.clone(), self.target);
            blocking("plan of an upload", move || {
                uploaded::write_plan(&result, number, target, &records);
                Ok(())
            })
            .await?;
        }
        let (mut planned, mut running, mut places) = (planned.into_iter(), FuturesUnordered::new(), Vec::new());
        loop {
            let room = streams.limit().saturating_sub(running.len());
            running.extend(planned.by_ref().take(room).map(|pack| self.pack(from, pack, sizes)));
            streams.observe(running.len(), self.sent_bytes.load(Ordering::Relaxed), Instant::now());
            match tokio::time::timeout(RATE_POLL, running.next()).await {
                Ok(Some(stored)) => places.push(stored?),
                Ok(None) => break,
                Err(_) => {}
            }
        }
        drop(running);
        let packs = places.iter().map(|(pack, _)| *pack).collect();
        for (pack, places) in places {
            for (at, offset) in places {
                source::set_location(&mut sources, at, &pack.id, offset);
            }
        }
        Ok((sources, packs))
    }

    /// Upload one pack unless an earlier attempt stored it. Returns the pack and the offsets of its files.
    async fn pack(
        &self,
        sources: &[Source],
        pack: Vec<FileAt>,
        sizes: PackSizes,
    ) -> Result<(StoredPack, Vec<(FileAt, u64)>)> {
        let files = pack.iter().map(|at| source::pack_file(sources, *at)).collect::<Result<Vec<PackFile>>>()?;
        let content = checkpoint::pack_digest(&files);
        let id = match self.stored(&content, &files).await? {
            Some(id) => id,
            None => {
                let id = self.send_pack(sources, &pack, &files, sizes).await?;
                self.checkpoint.add(content, id).await;
                id
            }
        };
        let places = pack.into_iter().zip(entries(&files)).map(|(at, entry)| (at, entry.offset)).collect();
        Ok((StoredPack { id, bytes: packed_bytes(&files) }, places))
    }

    /// The pack with this content that an earlier attempt stored, if it still exists.
    async fn stored(&self, content: &Checksum, files: &[PackFile]) -> Result<Option<PackId>> {
        let Some(id) = self.checkpoint.find(content) else { return Ok(None) };
        let is_there = Policy::STORE.run(|| self.repository.has_pack(&id, packed_bytes(files))).await?;
        if is_there {
            self.ctx.progress.add(files.iter().map(|file| file.bytes).sum(), files.len() as u64);
        }
        Ok(is_there.then_some(id))
    }

    /// Upload a pack. After a transient failure, retry under a new name with a buffered put, which resends single parts.
    async fn send_pack(
        &self,
        sources: &[Source],
        pack: &[FileAt],
        files: &[PackFile],
        sizes: PackSizes,
    ) -> Result<PackId> {
        // `acquire` fails only on a closed semaphore, and these are never closed.
        let pending = Arc::clone(&self.pending).acquire_owned().await.map_err(|error| Error::bug(error.to_string()))?;
        let pending = Arc::new(Mutex::new(Some(pending)));
        let on_read = move || drop(sync::lock(&pending).take());
        let _slot = PACK_SLOTS.acquire().await.map_err(|error| Error::bug(error.to_string()))?;
        let mut unbuffered = !self.is_rate_limited && sizes.is_unbuffered(packed_bytes(files));
        let sent = Policy::STORE.run(|| self.try_pack(files, std::mem::take(&mut unbuffered), on_read.clone())).await;
        if let Err(error) = &sent
            && matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound)
        {
            self.mark_damaged_tablet(sources, pack).await?;
        }
        sent
    }

    /// After an upload hit a corrupt or missing file, verify the pack's files in the live tablets, so that a damaged
    /// tablet is reported and repaired.
    async fn mark_damaged_tablet(&self, sources: &[Source], pack: &[FileAt]) -> Result<()> {
        let files: Vec<(u64, String)> = pack.iter().map(|at| source::name(sources, *at)).collect();
        let store = Arc::clone(&self.ctx.store);
        blocking("check of files", move || {
            for (tablet, name) in files {
                let Some(tablet) = store.tablet(tablet) else { continue };
                let meta = tablet.meta();
                // Stop at the first damaged file; the next upload finds any others.
                if meta
                    .files()
                    .find(|file| file.name == name)
                    .is_some_and(|file| store.check_file(&tablet, file).is_err())
                {
                    break;
                }
            }
            Ok(())
        })
        .await
    }

    async fn try_pack(
        &self,
        files: &[PackFile],
        unbuffered: bool,
        on_read: impl Fn() + Send + 'static,
    ) -> Result<PackId> {
        let id = PackId::random(self.prefix, self.part as u8);
        let attempt = Attempt::new(&self.ctx.progress);
        let (sent, sent_bytes) = (attempt.clone(), Arc::clone(&self.sent_bytes));
        let body = PackBody::new(files.to_vec(), move |bytes| {
            on_read();
            sent.add(bytes);
            sent_bytes.fetch_add(bytes, Ordering::Relaxed);
            throttle::admit(bytes);
        });
        let stored = match packed_bytes(files) {
            bytes if unbuffered => self.repository.put_pack_unbuffered(&id, body, bytes).await,
            // For a small pack, checking the name would take as long as the upload.
            bytes @ ..MIN_UNBUFFERED_BYTES => self.repository.put_pack_unchecked(&id, body, bytes).await,
            bytes => self.repository.put_pack(&id, body, bytes).await,
        };
        match stored {
            Ok(()) => {
                attempt.done();
                self.ctx.progress.add(0, files.len() as u64);
                Ok(id)
            }
            Err(error) => {
                attempt.take_back();
                if error.kind() == ErrorKind::AlreadyExists {
                    // The existing object may not be ours, so leave it and retry under a new name.
                    return Err(Error::unavailable(error.message()));
                }
                // The pack may have been stored even though the request failed. Delete it, or it would waste space for
                // the snapshot's lifetime.
                if let Err(left) = self.repository.delete_pack(&id).await {
                    tracing::warn!(pack = %id, error = %left, "unused pack stays in the repository");
                }
                Err(error)
            }
        }
    }

    /// Check that the manifest part and all packs still exist: files written while the repository was unmounted are
    /// hidden once it is remounted. On failure, the next attempt uploads what is missing.
    async fn check(&self, manifest: &WrittenPart, packs: &[StoredPack]) -> Result<()> {
        let packs: Vec<(PackId, u64)> = packs.iter().map(|pack| (pack.id, pack.bytes)).collect();
        self.repository.check_there().await?;
        let (has_manifest, missing) = futures::try_join!(
            self.repository.has_manifest(&self.snapshot, &manifest.name, manifest.bytes),
            self.repository.missing_pack(&packs)
        )?;
        let name = match missing {
            _ if !has_manifest => manifest.name.clone(),
            Some(id) => self.repository.layout().pack(&id),
            None => return Ok(()),
        };
        Err(Error::unavailable(format!("'{name}' was stored and is gone from the repository; it is sent again")))
    }

    async fn manifest(&self, written: &WrittenPart, spool: &Path) -> Result<()> {
        let put = || async {
            let file = tokio::fs::File::open(spool).await.context(|| format!("open {}", spool.display()))?;
            let name = spool.display().to_string();
            let body = ReaderStream::with_capacity(file, coffer_repo::body::CHUNK_BYTES)
                .map(move |chunk| chunk.context(|| format!("read {name}")));
            self.repository.put_manifest(&self.snapshot, &written.name, body.boxed(), written.bytes).await
        };
        Policy::STORE.run(put).await
    }
}

fn batch_length(snapshots: &[TabletSnapshot], bases: Option<&Bases>) -> usize {
    let mut files = 0;
    let full = snapshots.iter().position(|snapshot| {
        files += snapshot.size().files + bases.map_or(0, |bases| bases.files(snapshot.tablet()));
        files >= FILES_PER_BATCH as u64
    });
    full.map_or(snapshots.len(), |last| last + 1)
}

/// Progress of one attempt to upload a pack. The body's read-ahead thread may run briefly after a failure; those reads
/// are not counted. The last [`IN_FLIGHT_BYTES`] read may still be buffered, so they count only once the pack is
/// stored; otherwise slow storage would look fast.
#[derive(Clone)]
struct Attempt {
    progress: ProgressSink,
    /// Bytes read so far; `None` once the attempt has ended.
    read: Arc<Mutex<Option<u64>>>,
}

impl Attempt {
    fn new(progress: &ProgressSink) -> Attempt {
        Attempt { progress: progress.clone(), read: Arc::new(Mutex::new(Some(0))) }
    }

    fn add(&self, bytes: u64) {
        if let Some(read) = sync::lock(&self.read).as_mut() {
            let before = counted(*read);
            *read += bytes;
            self.progress.add(counted(*read) - before, 0);
        }
    }

    /// The pack is stored: count its remaining bytes.
    fn done(&self) {
        if let Some(read) = sync::lock(&self.read).take() {
            self.progress.add(read - counted(read), 0);
        }
    }

    fn take_back(&self) {
        if let Some(read) = sync::lock(&self.read).take() {
            self.progress.take_back(counted(read));
        }
    }
}

/// How many of `read` bytes have certainly left the local buffers.
fn counted(read: u64) -> u64 {
    read.saturating_sub(IN_FLIGHT_BYTES)
}

/// The local files of one upload task.
struct LocalPart {
    /// BLAKE3 of the task's request; a saved result is valid only for the same request.
    request: Checksum,
    path: PathBuf,
    /// The checkpoint file of stored packs.
    checkpoint: PathBuf,
    /// The temporary file that holds the manifest part until it is uploaded; the part's name is known only at the end.
    spool: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedResult {
    request: Checksum,
    manifest: String,
    manifest_bytes: u64,
    tablets: u64,
    blobs: u64,
    bytes: u64,
    packs: u64,
    rows: u64,
    #[serde(default)]
    reused_bytes: u64,
}

impl SavedResult {
    fn into_message(self) -> v1::Uploaded {
        let SavedResult { request: _, manifest, manifest_bytes, tablets, blobs, bytes, packs, rows, reused_bytes } =
            self;
        v1::Uploaded { manifest, manifest_bytes, tablets, blobs, bytes, packs, rows, reused_bytes }
    }
}

impl LocalPart {
    fn new(ctx: &TaskContext, work: &v1::UploadSnapshot) -> Result<LocalPart> {
        let path = notes::result_path(&ctx.store, work.job_id, work.part)?;
        let v1::UploadSnapshot { repository, label, timestamp, part, pack_prefix, .. } = work;
        let mut hasher = blake3::Hasher::new();
        hasher.update(format!("{repository}\n{label}\n{timestamp}\n{part}\n{pack_prefix}\n").as_bytes());
        for tablet in &work.tablet_ids {
            hasher.update(&tablet.to_le_bytes());
        }
        let (spool, checkpoint) = (RunId::new().tmp(&path), path.with_extension(notes::PACKS));
        Ok(LocalPart { request: Checksum::finish(&hasher), path, checkpoint, spool })
    }

    /// The result of an earlier run of the same task, if its manifest part is still in the repository.
    async fn done(&self, repository: &Repository, snapshot: &SnapshotId) -> Result<Option<v1::Uploaded>> {
        let path = self.path.clone();
        let read = blocking("upload result", move || {
            let folder = path.parent().map_or(Ok(()), fsx::create_dir);
            folder.map(|()| std::fs::read(&path).ok())
        });
        let Some(bytes) = read.await? else { return Ok(None) };
        // An unreadable result was truncated by a crash, so upload again.
        let Ok(done) = serde_json::from_slice::<SavedResult>(&bytes) else { return Ok(None) };
        let valid = done.request == self.request
            && repository.has_manifest(snapshot, &done.manifest, done.manifest_bytes).await?;
        Ok(valid.then(|| done.into_message()))
    }

    async fn finish(&self, done: &SavedResult) -> Result<()> {
        let bytes = serde_json::to_vec(done).map_err(|error| Error::bug(format!("write JSON: {error}")))?;
        let (path, spool) = (self.path.clone(), self.spool.clone());
        blocking("upload result", move || {
            fsx::write_durably(&path, &bytes)?;
            fsx::remove(&spool)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pack_progress_is_incremental_and_counted_once_across_retries() {
        let progress = ProgressSink::default();
        let done = || progress.get().bytes_done;
        for _ in 0..2 {
            let attempt = Attempt::new(&progress);
            attempt.add(IN_FLIGHT_BYTES);
            assert_eq!(done(), 0, "may all be in memory");
            attempt.add(7);
            attempt.clone().add(3);
            assert_eq!(done(), 10);
            attempt.take_back();
            attempt.add(5);
            assert_eq!(done(), 0);
        }
        let attempt = Attempt::new(&progress);
        attempt.add(IN_FLIGHT_BYTES + 10);
        attempt.done();
        attempt.take_back();
        assert_eq!(done(), IN_FLIGHT_BYTES + 10);
    }
}

//! Serves the tablets of a running restore to the backends that restore other replicas of them.
//!
//! A message is read from disk only when the connection has room for it, so a slow receiver holds no thread.

use crate::snapshot::find_in;
use crate::tablet::layout::meta_file;
use crate::tablet::{TabletMeta, TabletStore};
use crate::task::blocking;
use coffer_proto::channel::MESSAGE_BYTES;
use coffer_proto::v1;
use coffer_stdx::error::Context;
use coffer_stdx::per_process::PerProcess;
use coffer_stdx::{Error, Result};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io::{Read, Take};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of tablets or files in one request.
const MAX_REQUEST_ITEMS: usize = 4_096;
/// Limits concurrent disk reads across all streams.
static READS: PerProcess<Semaphore> = PerProcess::new(|| Semaphore::new(8));

async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    // The semaphore is never closed.
    let _place = READS.acquire().await.map_err(|error| Error::bug(error.to_string()))?;
    blocking(work).await
}

fn check_count(items: usize) -> Result<()> {
    if items <= MAX_REQUEST_ITEMS {
        return Ok(());
    }
    Err(Error::limit(format!(
        "a request names {items} tablets or files; ask for at most {MAX_REQUEST_ITEMS} at a time"
    )))
}

/// The directory and metadata of a tablet that restore `job` has downloaded here, activated or not. Blocking.
fn find(store: &TabletStore, job: u64, tablet: u64) -> Result<Option<(PathBuf, TabletMeta)>> {
    match find_in(store, |layout| layout.restore_tablet(job, tablet))? {
        Some((_, dir)) => Ok(Some((dir.clone(), TabletMeta::load(&meta_file(&dir))?))),
        None => Ok(store.tablet(tablet).map(|active| (active.dir(), (*active.meta()).clone()))),
    }
}

/// Streams the metadata of those requested tablets that are fully restored on this backend.
pub(super) fn describe(
    store: Arc<TabletStore>,
    request: v1::DescribeRestoredTablets,
) -> Result<impl Stream<Item = Result<v1::TabletDescription>>> {
    check_count(request.tablet_ids.len())?;
    let job = request.job_id;
    let metas = stream::iter(request.tablet_ids).then(move |tablet| {
        let store = Arc::clone(&store);
        on_disk(move || find(&store, job, tablet)?.map(|(_, meta)| meta.encode()).transpose())
    });
    Ok(metas.try_filter_map(|meta| async { Ok(meta.map(|meta| v1::TabletDescription { meta: meta.into() })) }))
}

/// Streams the contents of the requested files, concatenated in request order.
pub(super) async fn read(
    store: Arc<TabletStore>,
    request: v1::ReadRestoredFiles,
) -> Result<impl Stream<Item = Result<v1::FileBytes>>> {
    check_count(request.files.len())?;
    let files = on_disk(move || Files::resolve(&store, &request)).await?;
    Ok(stream::try_unfold(files, |mut files| {
        on_disk(move || {
            let data = files.next_message()?;
            Ok((!data.is_empty()).then(|| (v1::FileBytes { data: data.into() }, files)))
        })
    }))
}

/// A sequence of files read as one byte stream.
struct Files {
    /// Paths and lengths of the files not opened yet.
    waiting: VecDeque<(PathBuf, u64)>,
    open: Option<(PathBuf, Take<File>)>,
}

impl Files {
    /// Resolves the requested files to paths. Fails on a name that its tablet's metadata does not list.
    fn resolve(store: &TabletStore, request: &v1::ReadRestoredFiles) -> Result<Files> {
        let mut waiting = VecDeque::new();
        for of_tablet in request.files.chunk_by(|one, next| one.tablet_id == next.tablet_id) {
            let (job, tablet) = (request.job_id, of_tablet[0].tablet_id);
            let missing = |what: &str| Error::not_found(format!("restore job {job} has no {what} {tablet} here"));
            let (dir, meta) = find(store, job, tablet)?.ok_or_else(|| missing("tablet"))?;
            let lengths: HashMap<&str, u64> = meta.files().map(|file| (file.name.as_str(), file.bytes)).collect();
            for v1::ReadTabletFile { name, .. } in of_tablet {
                let length = lengths.get(name.as_str()).ok_or_else(|| missing("such file of tablet"))?;
                waiting.push_back((dir.join(name), *length));
            }
        }
        Ok(Files { waiting, open: None })
    }

    /// Read the next message; it is empty after the last file.
    fn next_message(&mut self) -> Result<Vec<u8>> {
        let mut data = Vec::with_capacity(MESSAGE_BYTES);
        while data.len() < MESSAGE_BYTES {
            let Some((path, file)) = self.open.as_mut().filter(|(_, file)| file.limit() > 0) else {
                let Some((path, length)) = self.waiting.pop_front() else { break };
                let file = File::open(&path).context(|| format!("open {}", path.display()))?;
                self.open = Some((path, file.take(length)));
                continue;
            };
            let read = file.take((MESSAGE_BYTES - data.len()) as u64).read_to_end(&mut data);
            if read.context(|| format!("read {}", path.display()))? == 0 {
                return Err(Error::corrupt(format!("file {} is shorter than it was written", path.display())));
            }
        }
        Ok(data)
    }
}

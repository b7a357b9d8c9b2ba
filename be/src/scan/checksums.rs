//! The `Checksums` service: reads the final rows of tablets, and returns only their number and checksums.

use crate::metrics::Metrics;
use crate::scan::read::Scan;
use crate::tablet::TabletStore;
use crate::tablet::layout::meta_file;
use crate::tablet::meta::FIRST_VERSION;
use crate::tablet::rowset::from_arrow;
use crate::task::blocking;
use coffer_proto::scan::CHECKSUM_TABLETS;
use coffer_proto::status::{to_status, to_wire};
use coffer_proto::v1;
use coffer_stdx::simulation::is_planted;
use coffer_stdx::{Error, Result, background};
use coffer_table::checksum::Sums;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// The most tablets that are read at once. A host with fewer cores reads one per core.
const MAX_READERS: usize = 16;
/// Maximum results that wait for the caller, and that one reply has.
const REPLY_TABLETS: usize = 256;

type Replies = mpsc::Sender<v1::TabletChecksums>;

#[derive(Debug, Clone)]
pub(crate) struct ChecksumService {
    store: Arc<TabletStore>,
    metrics: Arc<Metrics>,
    readers: usize,
    /// One for each of the `readers`, shared by all calls.
    permits: Arc<Semaphore>,
}

/// A tablet that waits for its turn.
struct Wanted {
    position: u32,
    scan: Arc<v1::ChecksumScan>,
    tablet: v1::TabletVersion,
}

impl Wanted {
    /// Whether only the rows after some version are read.
    fn is_incremental(&self) -> bool {
        self.scan.ticket.as_ref().is_some_and(|ticket| ticket.after_version > 0)
    }

    fn open(&self, store: &Arc<TabletStore>) -> Result<Scan> {
        Scan::open(
            store,
            &v1::ScanTicket { tablets: vec![self.tablet], ..self.scan.ticket.clone().unwrap_or_default() },
        )
    }

    /// Keeps the version's files until the result is dropped. An open scan would also hold a copy of the tablet's meta.
    fn pin(&self, store: &Arc<TabletStore>) -> Result<impl Send + use<>> {
        if self.is_incremental() {
            // A caller that has to fall back to all versions learns so before anything is read.
            self.open(store)?;
        }
        let pin = || Ok(store.find(self.tablet.tablet_id)?.pinned(self.tablet.version, |_| true)?.1);
        (self.tablet.version > FIRST_VERSION).then(pin).transpose()
    }

    fn reply(&self, sums: Result<Sums>) -> v1::TabletChecksums {
        let mut reply = v1::TabletChecksums::default();
        reply.position = self.position;
        match sums {
            Ok(sums) => (reply.rows, reply.of_rows, reply.columns) = (sums.rows, sums.of_rows, sums.columns),
            Err(error) => reply.error = Some(to_wire(&error)),
        }
        reply
    }
}

impl ChecksumService {
    pub(crate) fn new(store: Arc<TabletStore>, metrics: Arc<Metrics>) -> ChecksumService {
        let readers = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_READERS);
        ChecksumService { store, metrics, readers, permits: Arc::new(Semaphore::new(readers)) }
    }

    /// Replies for the tablets that cannot be pinned, and then reads the others.
    async fn answer(self, wanted: Vec<Wanted>, replies: Replies) -> Result<()> {
        let store = Arc::clone(&self.store);
        let mut pinned =
            blocking(move || Ok(Vec::from_iter(wanted.into_iter().map(|one| (one.pin(&store), one))))).await?;
        pinned.sort_by_key(|(pin, _)| pin.is_ok());
        let read = |(pin, wanted): (Result<_>, Wanted)| {
            let (service, replies) = (self.clone(), replies.clone());
            async move {
                let pin = match pin {
                    Ok(pin) => pin,
                    Err(error) => return Ok(wanted.reply(Err(error))),
                };
                let permit = Arc::clone(&service.permits).acquire_owned().await;
                blocking(move || {
                    let _held = (pin, permit);
                    Ok(wanted.reply(service.read(&wanted, &replies)))
                })
                .await
            }
        };
        let mut results = stream::iter(pinned).map(read).buffer_unordered(self.readers).boxed();
        while let Some(reply) = results.next().await {
            if replies.send(reply?).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// The caller relies on an earlier reading of the older rows. So a file is verified again if it is missing, has another
    /// size, or was written after the tablet's meta. Damage that leaves no such trace is for the scrub to find. Blocking.
    fn check_unread_files(&self, wanted: v1::TabletVersion) -> Result<()> {
        let tablet = self.store.find(wanted.tablet_id)?;
        let ((meta, _pin), dir) = (tablet.pinned(wanted.version, |_| true)?, tablet.dir());
        let written = std::fs::metadata(meta_file(&dir)).and_then(|stat| stat.modified()).ok();
        for file in meta.files() {
            let stat = std::fs::metadata(dir.join(&file.name)).ok().filter(|stat| stat.len() == file.bytes);
            if stat
                .and_then(|stat| stat.modified().ok())
                .zip(written)
                .is_none_or(|(modified, written)| modified > written)
            {
                self.store.check_file(&tablet, file)?;
            }
        }
        Ok(())
    }

    /// Blocking.
    fn read(&self, wanted: &Wanted, replies: &Replies) -> Result<Sums> {
        let columns = wanted.scan.ticket.as_ref().map_or(0, |ticket| ticket.columns.len());
        if wanted.is_incremental() {
            self.check_unread_files(wanted.tablet)?;
        }
        let (mut scan, mut sums) = (wanted.open(&self.store)?, Sums::new(columns));
        while let Some(batch) = scan.next_batch()? {
            if replies.is_closed() {
                return Err(Error::cancelled("the caller has gone"));
            }
            self.metrics.scan_rows.inc_by(batch.num_rows() as u64);
            sums.add(&Sums::of(&batch, wanted.scan.row_columns as usize).map_err(from_arrow)?);
        }
        Ok(sums)
    }
}

#[tonic::async_trait]
impl v1::checksums_server::Checksums for ChecksumService {
    type ComputeStream = BoxStream<'static, Result<v1::ChecksumsComputed, Status>>;

    async fn compute(&self, request: Request<v1::ComputeChecksums>) -> Result<Response<Self::ComputeStream>, Status> {
        if is_planted("no-checksum-service") {
            return Err(Status::unimplemented(""));
        }
        let mut wanted = Vec::new();
        for mut scan in request.into_inner().scans {
            let tablets = std::mem::take(&mut scan.ticket.get_or_insert_default().tablets);
            if wanted.len() + tablets.len() > CHECKSUM_TABLETS {
                let limit =
                    format!("Cannot compute checksums: a request may name {CHECKSUM_TABLETS} tablets; send several");
                return Err(to_status(&Error::invalid(limit)));
            }
            let (scan, positions) = (Arc::new(scan), wanted.len() as u32..);
            wanted.extend(positions.zip(tablets).map(|(position, tablet)| Wanted {
                position,
                scan: Arc::clone(&scan),
                tablet,
            }));
        }
        let (replies, receiver) = mpsc::channel(REPLY_TABLETS);
        // The stream owns the work, which therefore stops when the caller has gone.
        let work = background::run(self.clone().answer(wanted, replies)).map_err(|error| to_status(&error));
        let failure = stream::once(work).filter_map(|ended| std::future::ready(ended.err().map(Err)));
        let messages = ReceiverStream::new(receiver).ready_chunks(REPLY_TABLETS).map(|tablets| {
            let mut message = v1::ChecksumsComputed::default();
            message.tablets = tablets;
            Ok(message)
        });
        Ok(Response::new(stream::select(messages, failure).boxed()))
    }
}

//! Implements broker.proto on top of the stores. Stateless: every request names its storage.
//!
//! Each request is counted, timed and logged once, here, with its job and location but never its properties. A stream
//! reserves memory before it touches the storage, and always releases it when it ends.
//!
//! The small requests of SQL statements carry a timeout (`patience_ms`), and fail with the storage's last error once
//! it has not answered for that long.
//! They never queue behind jobs for rate limits or memory, so a slow backup cannot block a statement that
//! updates its repository's credentials.
//!
//! Unary calls are handled here, and byte streams in `objects`.

mod objects;

use crate::admission::{Admission, Loans};
use crate::callers::Callers;
use crate::fence::Fences;
use crate::limits::SMALLEST_WRITE_BYTES;
use crate::metrics::{InFlight, Metrics};
use crate::rate_limits::BrokerLimits;
use crate::receive;
use crate::stores::Stores;
use coffer_proto::status::{busy, to_status};
use coffer_proto::v1;
use coffer_proto::v1::batches_server::Batches;
use coffer_proto::v1::broker_server::Broker;
use coffer_proto::v1::uploads_server::Uploads;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result, retry};
use coffer_store::{Budget, Child, Limited, ObjectInfo, PutOptions, Store, from_bytes};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt, stream};
pub use objects::Objects;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::{Instrument, Span};

type Answer<T> = Result<Response<T>, Status>;

/// The broker's gRPC service. Clones share all state.
#[derive(Debug, Clone)]
pub struct Service {
    stores: Arc<Stores>,
    metrics: Metrics,
    rate_limits: Arc<BrokerLimits>,
    reads: Admission,
    writes: Admission,
    parts: Budget,
    loans: Option<Loans>,
    fences: Fences,
    callers: Callers,
    started_ms: u64,
}

#[derive(Debug, Clone)]
pub struct Memory {
    pub reads: Admission,
    pub writes: Admission,
    /// The budget from which stores reserve upload parts.
    pub parts: Budget,
}

impl Service {
    pub fn new(stores: Arc<Stores>, metrics: Metrics, pace: Arc<BrokerLimits>, memory: Memory) -> Service {
        let Memory { reads, writes, parts } = memory;
        let (fences, callers) = (Fences::default(), Callers::default());
        let loans = Loans::of(&parts);
        Service {
            stores,
            metrics,
            rate_limits: pace,
            reads,
            writes,
            parts,
            loans,
            fences,
            callers,
            started_ms: now_ms(),
        }
    }

    async fn store(&self, spec: Option<v1::StorageSpec>) -> Result<Arc<dyn Store>> {
        self.fences.admit(spec.as_ref())?;
        let limits = self.rate_limits.of(spec.as_ref().and_then(|spec| spec.limit.as_ref()));
        let is_awaited = client_timeout(&spec).is_some();
        let store = self.stores.get(spec, Instant::now().into_std()).await?;
        Ok(if is_awaited { store } else { Arc::new(Limited::new(store, limits)) })
    }

    fn begin(&self, operation: &'static str, storage: &Option<v1::StorageSpec>, path: &str) -> ActiveRequest {
        ActiveRequest {
            operation,
            location: storage.as_ref().map(|spec| spec.location.clone()).unwrap_or_default(),
            path: path.to_owned(),
            span: self.callers.span(storage.as_ref()),
            timeout: client_timeout(storage),
            started: Instant::now(),
            metrics: self.metrics.clone(),
            _in_flight: self.metrics.begin(operation),
            ended: false,
        }
    }

    async fn put_whole(&self, put: v1::PutObject) -> Result<ObjectInfo> {
        let store = self.store(put.storage).await?;
        let body = receive::whole(put.data, put.crc32c)?;
        let bytes = body.len() as u64;
        self.metrics.received.inc_by(bytes);
        let options = PutOptions { create_new: false, length_hint: Some(bytes) };
        store.put(&put.path, from_bytes(body), options).await
    }
}

/// The client's timeout for a request, if it set one.
fn client_timeout(storage: &Option<v1::StorageSpec>) -> Option<Duration> {
    let ms = storage.as_ref().map_or(0, |storage| storage.patience_ms);
    (ms > 0).then(|| Duration::from_millis(u64::from(ms)))
}

async fn with_timeout<T>(timeout: Option<Duration>, work: impl Future<Output = Result<T>>) -> Result<T> {
    let Some(limit) = timeout else { return work.await };
    let late = || {
        Error::timeout(format!(
            "the storage did not answer within {} s; check its address, and that a firewall lets this broker reach it",
            limit.as_secs_f32()
        ))
    };
    retry::unless_stalled(limit, late, work).await
}

/// A request in progress. Logs and counts its outcome exactly once.
#[derive(Debug)]
struct ActiveRequest {
    operation: &'static str,
    location: String,
    path: String,
    /// The span that adds the job and task to each log line.
    span: Span,
    timeout: Option<Duration>,
    started: Instant,
    metrics: Metrics,
    _in_flight: InFlight,
    ended: bool,
}

impl ActiveRequest {
    fn end(&mut self, error: Option<&Error>) {
        if std::mem::replace(&mut self.ended, true) {
            return;
        }
        self.metrics.end(self.operation, error.map_or("ok", |error| error.kind().name()));
        let (operation, location, path) = (self.operation, &self.location, &self.path);
        let ms = self.started.elapsed().as_millis() as u64;
        let _for_whom = self.span.enter();
        match error {
            None => tracing::debug!(operation, location, path, ms, "served"),
            // `NotFound` is a normal result of an existence check, so do not warn.
            Some(error) if error.kind() == ErrorKind::NotFound => {
                tracing::debug!(operation, location, path, ms, %error, "not found");
            }
            Some(error) => tracing::warn!(operation, location, path, ms, %error, "request failed"),
        }
    }

    /// Runs `work` in this request's span, with the client's timeout.
    fn run<T, W: Future<Output = Result<T>>>(&self, work: W) -> impl Future<Output = Result<T>> + use<T, W> {
        with_timeout(self.timeout, work).instrument(self.span.clone())
    }

    /// Ends the request with a busy status, because no memory is available.
    fn refuse(mut self, why: &str) -> Status {
        self.end(Some(&Error::limit(why)));
        busy(why)
    }

    fn fail(mut self, error: &Error) -> Status {
        self.end(Some(error));
        to_status(error)
    }

    fn answer<T>(mut self, outcome: Result<T>) -> Answer<T> {
        self.end(outcome.as_ref().err());
        outcome.map(Response::new).map_err(|error| to_status(&error))
    }

    /// Responds with a listing. Stores list lazily, so the client's timeout covers fetching the first entry.
    async fn listing<T: Send + 'static>(
        self,
        entries: impl Future<Output = Result<BoxStream<'static, Result<T>>>>,
    ) -> Answer<BoxStream<'static, Result<T, Status>>> {
        let started = async {
            let mut entries = entries.await?;
            let first = entries.try_next().await?;
            Ok(stream::iter(first.map(Ok)).chain(entries))
        };
        match self.run(started).await {
            Ok(entries) => Ok(Response::new(self.into_responses(entries))),
            Err(error) => Err(self.fail(&error)),
        }
    }

    /// Converts a stream into responses, and ends the request when the stream ends.
    fn into_responses<T: Send + 'static>(
        mut self,
        items: impl Stream<Item = Result<T>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, Status>> {
        let mut items = items.boxed();
        let span = self.span.clone();
        stream::poll_fn(move |context| {
            let item = futures::ready!(span.in_scope(|| items.poll_next_unpin(context)));
            match &item {
                Some(Ok(_)) => {}
                Some(Err(error)) => self.end(Some(error)),
                None => self.end(None),
            }
            std::task::Poll::Ready(item.map(|item| item.map_err(|error| to_status(&error))))
        })
        .boxed()
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        // A request that is dropped before it ends was cancelled by the client.
        self.end(Some(&Error::cancelled("the peer gave up")));
    }
}

fn info(info: ObjectInfo) -> v1::ObjectInfo {
    v1::ObjectInfo { path: info.path, bytes: info.bytes, modified_ms: info.modified_ms, folder: false }
}

fn child(child: Child) -> v1::ObjectInfo {
    match child {
        Child::Object(object) => info(object),
        Child::Folder(path) => v1::ObjectInfo { path, folder: true, ..v1::ObjectInfo::default() },
    }
}

#[tonic::async_trait]
impl Broker for Service {
    type ListStream = BoxStream<'static, Result<v1::ObjectInfo, Status>>;
    type ListEntriesStream = BoxStream<'static, Result<v1::FolderEntry, Status>>;

    async fn ping(&self, request: Request<v1::PingRequest>) -> Answer<v1::PingReply> {
        let ping = request.get_ref();
        if ping.term > 0 {
            let mark = v1::LeaderMark { cluster_id: ping.cluster_id.clone(), term: ping.term };
            self.fences.check(&mark).map_err(|error| to_status(&error))?;
        }
        self.rate_limits.apply_ping(ping);
        let budgets = [self.reads.budget(), self.writes.budget(), &self.parts];
        Ok(Response::new(v1::PingReply {
            start_time_ms: self.started_ms,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            memory_used: budgets.iter().map(|budget| budget.used()).sum(),
            memory_total: budgets.iter().map(|budget| budget.total()).sum(),
            running: self.metrics.running(),
            waiting: self.reads.waiting() + self.writes.waiting(),
            now_ms: now_ms(),
            in_use: self.rate_limits.in_use(),
        }))
    }

    async fn stat(&self, request: Request<v1::PathRequest>) -> Answer<v1::ObjectInfo> {
        let request = request.into_inner();
        let running = self.begin("stat", &request.storage, &request.path);
        let outcome = running.run(async { self.store(request.storage).await?.stat(&request.path).await }).await;
        running.answer(outcome.map(info))
    }

    async fn list(&self, request: Request<v1::PathRequest>) -> Answer<Self::ListStream> {
        let request = request.into_inner();
        let running = self.begin("list", &request.storage, &request.path);
        let entries = async {
            let store = self.store(request.storage).await?;
            Ok(match request.one_level {
                true => store.children(&request.path).await?.map_ok(child).boxed(),
                false => store.list(&request.path).await?.map_ok(info).boxed(),
            })
        };
        running.listing(entries).await
    }

    async fn list_entries(&self, request: Request<v1::PathRequest>) -> Answer<Self::ListEntriesStream> {
        let request = request.into_inner();
        let running = self.begin("list", &request.storage, &request.path);
        let entries = async {
            let store = self.store(request.storage).await?;
            Ok(store.entries(&request.path, !request.one_level).await?.map_ok(Into::into).boxed())
        };
        running.listing(entries).await
    }

    async fn put(&self, request: Request<v1::PutObject>) -> Answer<v1::ObjectInfo> {
        let request = request.into_inner();
        let running = self.begin("write", &request.storage, &request.path);
        let permit = match self.writes.enter(SMALLEST_WRITE_BYTES, request.wait_ms, running.timeout.is_some()).await {
            Ok(permit) => permit,
            Err(why) => return Err(running.refuse(&why)),
        };
        let stored = running.run(self.put_whole(request)).await;
        drop(permit);
        running.answer(stored.map(info))
    }

    async fn rename(&self, request: Request<v1::RenameRequest>) -> Answer<v1::RenameReply> {
        let request = request.into_inner();
        let running = self.begin("rename", &request.storage, &request.from);
        let rename = async { self.store(request.storage).await?.rename(&request.from, &request.to).await };
        let done = running.run(rename).await.map(|()| v1::RenameReply {});
        running.answer(done)
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Answer<v1::DeleteReply> {
        let request = request.into_inner();
        let running = self.begin("delete", &request.storage, &request.path);
        let delete = async { self.store(request.storage).await?.delete(&request.path, request.recursive).await };
        let done = running.run(delete).await.map(|()| v1::DeleteReply {});
        running.answer(done)
    }

    async fn get_locks(&self, request: Request<v1::PathRequest>) -> Answer<v1::ObjectLocks> {
        let request = request.into_inner();
        let running = self.begin("get_locks", &request.storage, &request.path);
        let read = async { self.store(request.storage).await?.lock_state(&request.path).await };
        let state = running.run(read).await.map(Into::into);
        running.answer(state)
    }

    async fn get_lock_support(&self, request: Request<v1::PathRequest>) -> Answer<v1::LockSupport> {
        let request = request.into_inner();
        let running = self.begin("get_locks", &request.storage, &request.path);
        let read = async { self.store(request.storage).await?.lock_support(&request.path).await };
        let support = running.run(read).await.map(Into::into);
        running.answer(support)
    }

    async fn lock(&self, request: Request<v1::LockRequest>) -> Answer<v1::LockReply> {
        let request = request.into_inner();
        let running = self.begin("lock", &request.storage, &request.path);
        let lock = async {
            let retention = request.retention.ok_or_else(|| Error::invalid("the request names no retention"))?;
            self.store(request.storage).await?.lock(&request.path, retention.into()).await
        };
        let done = running.run(lock).await.map(|()| v1::LockReply {});
        running.answer(done)
    }

    async fn purge(&self, request: Request<v1::DeleteRequest>) -> Answer<v1::PurgeReply> {
        let request = request.into_inner();
        let running = self.begin("purge", &request.storage, &request.path);
        let purge = async { self.store(request.storage).await?.purge(&request.path, request.recursive).await };
        let done = running.run(purge).await.map(|locked| v1::PurgeReply { locked });
        running.answer(done)
    }
}

#[tonic::async_trait]
impl Uploads for Service {
    async fn get_required_digests(&self, request: Request<v1::StorageSpec>) -> Answer<v1::RequiredDigests> {
        let kinds = async { self.store(Some(request.into_inner())).await?.required_digests().await };
        Ok(Response::new(v1::RequiredDigests { kinds: kinds.await.map_err(|error| to_status(&error))? }))
    }
}

#[tonic::async_trait]
impl Batches for Service {
    type ScanStream = BoxStream<'static, Result<v1::FolderEntry, Status>>;

    async fn scan(&self, request: Request<v1::ManyPaths>) -> Answer<Self::ScanStream> {
        let request = request.into_inner();
        let running = self.begin("list", &request.storage, request.paths.first().map_or("", String::as_str));
        let entries = async {
            let store = self.store(request.storage).await?;
            // HDFS has only the default scan, which would leave the client without an answer until its end.
            let entries = match store.has_folders() && !store.may_be_mount_point() {
                true => coffer_store::scan_lazily(store, &request.paths).await?,
                false => store.scan(&request.paths).await?,
            };
            Ok(entries.map_ok(Into::into).boxed())
        };
        running.listing(entries).await
    }

    async fn delete_many(&self, request: Request<v1::ManyPaths>) -> Answer<v1::DeleteReply> {
        let request = request.into_inner();
        let running = self.begin("delete", &request.storage, request.paths.first().map_or("", String::as_str));
        let delete = async { self.store(request.storage).await?.delete_many(&request.paths).await };
        let done = running.run(delete).await.map(|()| v1::DeleteReply {});
        running.answer(done)
    }
}

//! The `Objects` service of broker.proto: zero-copy streams of object bytes.

use super::{ActiveRequest, Service, info};
use crate::limits::{
    READ_MESSAGE_BYTES, READ_STREAM_BYTES, SMALLEST_WRITE_BYTES, WRITE_STREAM_BYTES, WRITE_WINDOW_BYTES,
};
use crate::receive;
use coffer_proto::bulk::{self, Messages};
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::write_answer::Kind;
use coffer_stdx::retry::with_fallback;
use coffer_stdx::{Error, Result};
use coffer_store::budget::Permit;
use coffer_store::{ByteStream, ObjectInfo, PutOptions, azure, rechunk, s3};
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use std::task::{Context, Poll};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

#[derive(Debug, Clone)]
pub struct Objects(pub Service);

impl NamedService for Objects {
    const NAME: &'static str = "coffer.v1.Objects";
}

impl tonic::codegen::Service<Request<Body>> for Objects {
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (service, has_fallback) = (self.0.clone(), bulk::has_fallback(&request));
        async move {
            Ok(match request.uri().path() {
                bulk::READ => bulk::answer(service.read(has_fallback, bulk::requests(request)).await),
                bulk::WRITE => {
                    bulk::answer(service.write(has_fallback, bulk::digests(&request), bulk::requests(request)).await)
                }
                other => Status::unimplemented(format!("{other} is not a method of this broker")).into_http(),
            })
        }
        .boxed()
    }
}

impl Service {
    async fn read(
        &self,
        has_fallback: bool,
        mut requests: Messages<v1::ReadRequest>,
    ) -> Result<Messages<v1::ReadChunk>, Status> {
        let Some(request) = requests.try_next().await? else {
            return Err(to_status(&Error::invalid("a read must say what it reads")));
        };
        let running = self.begin("read", &request.storage, &request.path);
        let cost = if request.length == 0 { READ_STREAM_BYTES } else { request.length.min(READ_STREAM_BYTES) };
        let permit = match self.admit_read(&running, cost, request.wait_ms).await {
            Ok(permit) => permit,
            Err(why) => return Err(running.refuse(&why)),
        };
        let mut offset = request.offset;
        let body = match with_fallback(has_fallback, running.run(self.read_body(request))).await {
            Ok(body) => body,
            Err(error) => return Err(running.fail(&error)),
        };
        let sent = self.metrics.sent.clone();
        let chunks = body.map_ok(move |data| {
            let _held = &permit;
            let chunk = v1::ReadChunk { offset, crc32c: crc_fast::crc32_iscsi(&data), data };
            offset += chunk.data.len() as u64;
            sent.inc_by(chunk.data.len() as u64);
            chunk
        });
        Ok(running.into_responses(chunks))
    }

    /// Reserves memory for a read. S3 limits the rate of each connection, so its reads also use idle upload memory.
    async fn admit_read(&self, request: &ActiveRequest, bytes: u64, wait_ms: u32) -> Result<Permit, String> {
        let is_s3 = request.location.split_once("://").is_some_and(|(scheme, _)| s3::SCHEMES.contains(&scheme));
        if is_s3 && let Some(permit) = self.reads.try_enter_or_borrow(bytes, &self.parts) {
            return Ok(permit);
        }
        self.reads.enter(bytes, wait_ms, request.timeout.is_some()).await
    }

    /// Reserves memory for a write. HDFS and directories have no upload parts, so their writes also use that memory.
    async fn admit_write(&self, request: &ActiveRequest, bytes: u64, wait_ms: u32) -> Result<Vec<Permit>, String> {
        let scheme = request.location.split_once("://").map(|(scheme, _)| scheme);
        let has_parts = scheme.is_some_and(|scheme| s3::SCHEMES.contains(&scheme) || azure::SCHEMES.contains(&scheme));
        match self.loans.as_ref().filter(|_| !has_parts) {
            Some(loans) => self.writes.enter_or_borrow(bytes, wait_ms, request.timeout.is_some(), loans).await,
            None => Ok(vec![self.writes.enter(bytes, wait_ms, request.timeout.is_some()).await?]),
        }
    }

    async fn write(
        &self,
        has_fallback: bool,
        digests: Option<v1::BodyDigests>,
        mut messages: Messages<v1::WriteObject>,
    ) -> Result<Messages<v1::WriteAnswer>, Status> {
        let open = receive::opening(&mut messages).await.map_err(|error| to_status(&error))?;
        let running = self.begin("write", &open.storage, &open.path);
        let cost = match open.length_hint {
            _ if digests.is_some() => WRITE_WINDOW_BYTES.into(),
            0 => WRITE_STREAM_BYTES,
            hint => hint.clamp(SMALLEST_WRITE_BYTES, WRITE_STREAM_BYTES),
        };
        let permits = match self.admit_write(&running, cost, open.wait_ms).await {
            Ok(permits) => permits,
            Err(why) => return Err(running.refuse(&why)),
        };
        let (ready, asked) = oneshot::channel();
        let put = running.run(self.clone().write_body(Incoming { open, digests, messages, ready, permits }));
        Ok(running.into_responses(put_responses(with_fallback(has_fallback, put).boxed(), asked)))
    }

    async fn read_body(&self, request: v1::ReadRequest) -> Result<ByteStream> {
        let end = match request.length {
            0 => u64::MAX,
            length => request.offset.saturating_add(length),
        };
        let store = self.store(request.storage).await?;
        let mut body = rechunk(store.get(&request.path, Some(request.offset..end)).await?, READ_MESSAGE_BYTES);
        // Fetch the first chunk before responding, so that a small object fits in one packet and an early storage
        // failure is reported within the client's timeout.
        let first = body.try_next().await?;
        Ok(stream::iter(first.map(Ok)).chain(body).boxed())
    }

    async fn write_body(self, put: Incoming) -> Result<ObjectInfo> {
        let Incoming { open, digests, messages, ready, permits: _permits } = put;
        let store = self.store(open.storage.clone()).await?;
        let received = self.metrics.received.clone();
        let body = receive::body(messages, ready, move |bytes| received.inc_by(bytes));
        let body = self.fences.guarded(body, open.storage.as_ref());
        let length_hint = (open.length_hint > 0).then_some(open.length_hint);
        let options = PutOptions { create_new: open.create_new, length_hint };
        match digests {
            Some(digests) => store.put_unbuffered(&open.path, body, digests, options).await,
            None => store.put(&open.path, body, options).await,
        }
    }
}

/// An admitted put whose chunks have not been read yet.
struct Incoming {
    open: v1::OpenWrite,
    digests: Option<v1::BodyDigests>,
    messages: Messages<v1::WriteObject>,
    ready: oneshot::Sender<()>,
    permits: Vec<Permit>,
}

/// The response stream of a put: `Ready`, then `Done`. Polling the stream drives the put, so the put is cancelled when
/// the client disconnects.
fn put_responses(
    put: BoxFuture<'static, Result<ObjectInfo>>,
    asked: oneshot::Receiver<()>,
) -> impl Stream<Item = Result<v1::WriteAnswer>> + Send {
    let start = Some((put, Some(asked)));
    stream::try_unfold(start, |step| async move {
        let Some((mut put, asked)) = step else { return Ok(None) };
        if let Some(asked) = asked {
            tokio::select! {
                outcome = &mut put => return outcome.map(|stored| Some((done(stored), None))),
                Ok(()) = asked => {
                    let ready = v1::WriteAnswer { kind: Some(Kind::Ready(v1::WriteReady {})) };
                    return Ok(Some((ready, Some((put, None)))));
                }
            }
        }
        put.await.map(|stored| Some((done(stored), None)))
    })
}

fn done(stored: ObjectInfo) -> v1::WriteAnswer {
    v1::WriteAnswer { kind: Some(Kind::Done(info(stored))) }
}

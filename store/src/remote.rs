//! A store accessed through brokers: the client side of broker.proto.
//!
//! Every request carries the location and properties, so any listed broker can serve it; [`brokers`] picks one. Each
//! chunk and the whole object carry a CRC32C, so bytes corrupted by the network or a broker never become an object.
//! Such corruption is a transient error that names both ends of the connection.
//!
//! A small object that may overwrite another is sent as one idempotent message, which can be retried on any broker. All
//! other objects are announced first and streamed to a single broker.
//!
//! If this process crashes, the stream ends without its finish message and the broker discards the bytes.

mod brokers;
mod recent_failures;
mod upload;

use crate::body::Buffered;
use crate::digest::{BodyDigests, DigestKinds};
use crate::lock::{LockState, LockSupport, Retention};
use crate::{ByteStream, Child, ChildStream, EntryStream, ObjectInfo, ObjectStream, PutOptions, Store, body, path, s3};
use crate::{azure, batch};
use async_trait::async_trait;
use brokers::{Brokers, Client};
use bytes::Bytes;
use coffer_proto::bulk::{self, Messages};
use coffer_proto::channel::SMALL_OBJECT_BYTES;
use coffer_proto::v1;
use coffer_proto::v1::batches_client::BatchesClient;
use coffer_proto::v1::uploads_client::UploadsClient;
use coffer_proto::v1::write_answer::Kind;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream};
use std::fmt;
use std::ops::Range;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};
use upload::Upload;

/// Timeout for a unary response or a stream's first message. Longer than the broker's own retries.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a broker to admit a put, which may wait for memory.
const READY_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for deleting a folder, which takes many storage requests.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(600);

/// A location reached through brokers.
pub struct RemoteStore {
    storage: v1::StorageSpec,
    brokers: Brokers,
}

impl fmt::Debug for RemoteStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Leave out the properties, because they hold credentials.
        f.debug_struct("RemoteStore")
            .field("location", &self.storage.location)
            .field("brokers", &self.brokers.names())
            .finish()
    }
}

impl RemoteStore {
    /// Opens the location of `spec` through its brokers, connecting lazily. Must be called within a tokio runtime.
    pub fn open(spec: &v1::StorageSpec) -> Result<RemoteStore> {
        let brokers = Brokers::open(&spec.location, &spec.brokers)?;
        if brokers.is_empty() {
            return Err(Error::invalid(format!("no broker is given for location '{}'", spec.location)));
        }
        let storage = v1::StorageSpec { brokers: Vec::new(), ..spec.clone() };
        Ok(RemoteStore { storage, brokers })
    }

    fn scheme(&self) -> Option<&str> {
        self.storage.location.split_once("://").map(|(scheme, _)| scheme)
    }

    fn is_s3(&self) -> bool {
        self.scheme().is_some_and(|scheme| s3::SCHEMES.contains(&scheme))
    }

    fn path_request(&self, path: &str) -> v1::PathRequest {
        v1::PathRequest { storage: Some(self.storage.clone()), path: path.to_owned(), one_level: false }
    }

    fn many_paths(&self, paths: &[String]) -> Result<v1::ManyPaths> {
        batch::check_count(paths)?;
        let mut message = v1::ManyPaths::default();
        (message.storage, message.paths) = (Some(self.storage.clone()), paths.to_vec());
        Ok(message)
    }

    /// Sends a unary request, trying the brokers in turn.
    async fn call<M: Clone, T, F>(
        &self,
        message: M,
        timeout: Duration,
        send: impl Fn(Client, Request<M>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let attempt = |client, _| {
            let mut request = Request::new(message.clone());
            request.set_timeout(timeout);
            send(client, request)
        };
        Ok(self.brokers.call(|| 0, attempt).await?.0.into_inner())
    }

    async fn put_to(
        &self,
        storage: &v1::StorageSpec,
        path: &str,
        body: ByteStream,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        path::check(path)?;
        let is_small = options.length_hint.is_some_and(|bytes| bytes <= SMALL_OBJECT_BYTES as u64);
        if !is_small || options.create_new {
            return self.put_streamed(storage, path, body, None, options).await;
        }
        match body::buffer_up_to(body, SMALL_OBJECT_BYTES).await? {
            Buffered::All(data) => self.put_unary(storage, path, data).await,
            // The body is longer than its length hint.
            Buffered::More(body) => {
                self.put_streamed(storage, path, body, None, PutOptions { length_hint: None, ..options }).await
            }
        }
    }

    /// Puts a small object in a single message.
    async fn put_unary(&self, storage: &v1::StorageSpec, path: &str, data: Bytes) -> Result<ObjectInfo> {
        let message = v1::PutObject {
            storage: Some(storage.clone()),
            path: path.to_owned(),
            crc32c: crc32c::crc32c(&data),
            data,
            wait_ms: 0,
        };
        let asked = self.brokers.call(
            || 0,
            |mut client, wait_ms| {
                let request = Request::new(v1::PutObject { wait_ms, ..message.clone() });
                async move { await_response(READY_TIMEOUT, client.calls.put(request)).await }
            },
        );
        let (answer, _) = asked.await.context(|| format!("put '{path}'"))?;
        Ok(info(answer.into_inner()))
    }

    /// Puts an object as a stream. Used for large objects and for `create_new`.
    async fn put_streamed(
        &self,
        storage: &v1::StorageSpec,
        path: &str,
        body: ByteStream,
        digests: Option<&BodyDigests>,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        let upload = Upload::new(body);
        let open = v1::OpenWrite {
            storage: Some(storage.clone()),
            path: path.to_owned(),
            create_new: options.create_new,
            length_hint: options.length_hint.unwrap_or(0),
            wait_ms: 0,
        };
        let asked = self.brokers.call(
            || upload.sent(),
            |client, wait_ms| {
                let (go, ready) = oneshot::channel();
                let messages = upload.messages(v1::OpenWrite { wait_ms, ..open.clone() }, ready);
                async move {
                    await_stored(bulk::write_object(client.channel, digests, client.has_fallback, messages), go).await
                }
            },
        );
        let answer = asked.await;
        // Prefer the body's own error; the broker only saw the stream end early.
        if let Some(fault) = upload.fault() {
            return Err(fault);
        }
        let (answer, _) = answer.context(|| format!("put '{path}'"))?;
        Ok(info(answer))
    }

    async fn listing(
        &self,
        prefix: &str,
        one_level: bool,
    ) -> Result<stream::BoxStream<'static, Result<v1::ObjectInfo>>> {
        path::check_prefix(prefix)?;
        let request = v1::PathRequest { one_level, ..self.path_request(prefix) };
        let asked = self.brokers.call(
            || 0,
            |mut client, _| {
                let request = Request::new(request.clone());
                async move { await_response(RESPONSE_TIMEOUT, client.calls.list(request)).await }
            },
        );
        let (answer, broker) = asked.await.context(|| format!("list '{prefix}'"))?;
        Ok(self.brokers.messages(broker, answer.into_inner()))
    }
}

fn info(info: v1::ObjectInfo) -> ObjectInfo {
    ObjectInfo { path: info.path, bytes: info.bytes, modified_ms: info.modified_ms }
}

/// Verifies a chunk's offset and CRC32C, and advances `next`. After an error, a retry resumes at `next`.
fn verify_chunk(chunk: v1::ReadChunk, next: &mut u64, broker: &str) -> Result<Bytes> {
    let garbled = |what: String| {
        Error::unavailable(format!(
            "{what}: bytes were changed on the way from {broker} to this host; if this recurs, check the memory and \
             network of both hosts"
        ))
    };
    if chunk.offset != *next {
        return Err(garbled(format!("a chunk at offset {} arrived, but offset {next} was expected", chunk.offset)));
    }
    if crc_fast::crc32_iscsi(&chunk.data) != chunk.crc32c {
        return Err(garbled(format!("the chunk at offset {} does not match its CRC32C", chunk.offset)));
    }
    *next += chunk.data.len() as u64;
    Ok(chunk.data)
}

#[async_trait]
impl Store for RemoteStore {
    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.put_to(&self.storage, path, body, options).await
    }

    async fn put_metadata(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        let mut storage = self.storage.clone();
        storage.properties.retain(|name, _| !s3::same_property(name, "s3.storage_class"));
        self.put_to(&storage, path, body, options).await
    }

    async fn required_digests(&self) -> Result<Option<DigestKinds>> {
        let asked = self.call(self.storage.clone(), RESPONSE_TIMEOUT, |client, request| async move {
            UploadsClient::new(client.channel).get_required_digests(request).await
        });
        match asked.await {
            // An older broker lacks the service.
            Err(error) if error.kind() == ErrorKind::NotSupported => Ok(None),
            other => other.map(|required| required.kinds),
        }
    }

    async fn put_unbuffered(
        &self,
        path: &str,
        body: ByteStream,
        digests: BodyDigests,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        path::check(path)?;
        self.put_streamed(&self.storage, path, body, Some(&digests), options).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        path::check(path)?;
        let range = range.unwrap_or(0..u64::MAX);
        let length = range.end.saturating_sub(range.start);
        if length == 0 {
            // Only check that the object exists: in a `ReadRequest`, a length of 0 would mean "to the end".
            self.stat(path).await?;
            return Ok(stream::empty().boxed());
        }
        let length = if range.end == u64::MAX { 0 } else { length };
        let request = v1::ReadRequest {
            storage: Some(self.storage.clone()),
            path: path.to_owned(),
            offset: range.start,
            length,
            wait_ms: 0,
        };
        let asked = self.brokers.call(
            || 0,
            |client, wait_ms| {
                let request = v1::ReadRequest { wait_ms, ..request.clone() };
                await_response(READY_TIMEOUT, bulk::read_object(client.channel, client.has_fallback, request))
            },
        );
        let (answer, broker) = asked.await.context(|| format!("get '{path}'"))?;
        let (path, name) = (path.to_owned(), broker.name.clone());
        let mut next = range.start;
        let chunks = self.brokers.messages(broker, answer).map(move |chunk: Result<v1::ReadChunk>| {
            let data = chunk.and_then(|chunk| verify_chunk(chunk, &mut next, &name));
            data.context(|| format!("get '{path}'"))
        });
        Ok(chunks.boxed())
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        path::check(path)?;
        let asked = self.call(self.path_request(path), RESPONSE_TIMEOUT, |mut client, request| async move {
            client.calls.stat(request).await
        });
        asked.await.map(info).context(|| format!("stat '{path}'"))
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        Ok(self.listing(prefix, false).await?.map(|item| item.map(info)).boxed())
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        let child = |entry: v1::ObjectInfo| match entry.folder {
            true => Child::Folder(entry.path),
            false => Child::Object(info(entry)),
        };
        Ok(self.listing(prefix, true).await?.map(move |item| item.map(child)).boxed())
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        path::check_prefix(prefix)?;
        let request = v1::PathRequest { one_level: !recursive, ..self.path_request(prefix) };
        let asked = self.brokers.call(
            || 0,
            |mut client, _| {
                let request = Request::new(request.clone());
                async move { await_response(RESPONSE_TIMEOUT, client.calls.list_entries(request)).await }
            },
        );
        match asked.await.context(|| format!("list '{prefix}'")) {
            Ok((answer, broker)) => Ok(self.brokers.messages(broker, answer.into_inner()).map_ok(Into::into).boxed()),
            // Fall back to a plain listing for an older broker that lacks ListEntries.
            Err(error) if error.kind() == ErrorKind::NotSupported => {
                crate::plain_entries(self, prefix, recursive).await
            }
            Err(error) => Err(error),
        }
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        let (message, Some(first)) = (self.many_paths(starts)?, starts.first()) else {
            return Ok(stream::empty().boxed());
        };
        let asked = self.brokers.call(
            || 0,
            |client, _| {
                let request = Request::new(message.clone());
                async move { await_response(RESPONSE_TIMEOUT, BatchesClient::new(client.channel).scan(request)).await }
            },
        );
        match asked.await.context(|| format!("list '{first}'")) {
            Ok((answer, broker)) => Ok(self.brokers.messages(broker, answer.into_inner()).map_ok(Into::into).boxed()),
            // An older broker lacks the service. Whole folders can be listed singly, but a start may match thousands.
            Err(error)
                if error.kind() == ErrorKind::NotSupported && starts.iter().all(|start| start.ends_with('/')) =>
            {
                batch::scan(self, starts).await
            }
            Err(error) => Err(error),
        }
    }

    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        // Only S3 deletes many objects as fast as one, and so within the timeout of a statement's request.
        if paths.len() > 1 && self.is_s3() {
            let asked = self.call(self.many_paths(paths)?, REMOVE_TIMEOUT, |client, request| async move {
                BatchesClient::new(client.channel).delete_many(request).await
            });
            match asked.await {
                // The broker is older, or its service deletes one by one.
                Err(error) if matches!(error.kind(), ErrorKind::NotSupported | ErrorKind::Timeout) => {}
                deleted => return deleted.map(drop).context(|| format!("delete '{}' and others", paths[0])),
            }
        }
        batch::delete_many(self, paths).await
    }

    fn has_folders(&self) -> bool {
        !self.is_s3() && !self.scheme().is_some_and(|scheme| azure::SCHEMES.contains(&scheme))
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        path::check(path)?;
        let message = v1::DeleteRequest { storage: Some(self.storage.clone()), path: path.to_owned(), recursive };
        let limit = if recursive { REMOVE_TIMEOUT } else { RESPONSE_TIMEOUT };
        let asked = self.call(message, limit, |mut client, request| async move { client.calls.delete(request).await });
        asked.await.map(drop).context(|| format!("delete '{path}'"))
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        path::check(from)?;
        path::check(to)?;
        let message =
            v1::RenameRequest { storage: Some(self.storage.clone()), from: from.to_owned(), to: to.to_owned() };
        let asked =
            self.call(message, REMOVE_TIMEOUT, |mut client, request| async move { client.calls.rename(request).await });
        asked.await.map(drop).context(|| format!("rename '{from}' to '{to}'"))
    }

    fn may_be_mount_point(&self) -> bool {
        self.scheme().is_none_or(|scheme| scheme == "file")
    }

    fn take_other_way(&self, tried: usize) -> bool {
        self.brokers.demote_first(tried)
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        path::check(path)?;
        let message = self.path_request(path);
        let asked =
            self.call(
                message,
                RESPONSE_TIMEOUT,
                |mut client, request| async move { client.calls.get_locks(request).await },
            );
        asked.await.map(Into::into)
    }

    async fn lock_support(&self, path: &str) -> Result<LockSupport> {
        path::check(path)?;
        let message = self.path_request(path);
        let asked = self.call(message, RESPONSE_TIMEOUT, |mut client, request| async move {
            client.calls.get_lock_support(request).await
        });
        asked.await.map(Into::into)
    }

    async fn lock(&self, path: &str, retention: Retention) -> Result<()> {
        path::check(path)?;
        let message = v1::LockRequest {
            storage: Some(self.storage.clone()),
            path: path.to_owned(),
            retention: Some(retention.into()),
        };
        let asked =
            self.call(message, RESPONSE_TIMEOUT, |mut client, request| async move { client.calls.lock(request).await });
        asked.await.map(drop)
    }

    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        path::check(path)?;
        let message = v1::DeleteRequest { storage: Some(self.storage.clone()), path: path.to_owned(), recursive };
        let asked =
            self.call(message, REMOVE_TIMEOUT, |mut client, request| async move { client.calls.purge(request).await });
        asked.await.map(|answer| answer.locked)
    }
}

/// Drives a put's responses: signals `go` when the broker is ready, then waits until the object is stored.
async fn await_stored(
    answers: impl Future<Output = Result<Messages<v1::WriteAnswer>, Status>>,
    go: oneshot::Sender<()>,
) -> Result<v1::ObjectInfo, Status> {
    let first = async {
        let mut answers = answers.await?;
        let first = answers.try_next().await?;
        Ok((first, answers))
    };
    let (mut answer, mut answers) = await_response(READY_TIMEOUT, first).await?;
    if let Some(v1::WriteAnswer { kind: Some(Kind::Ready(_)) }) = answer {
        // If the receiver is gone, the next response reports the failure.
        let _ = go.send(());
        answer = answers.try_next().await?;
    }
    match answer {
        Some(v1::WriteAnswer { kind: Some(Kind::Done(stored)) }) => {
            // Read to the end of the stream, which follows immediately. Dropping it early counts as a reset, and the
            // transport closes a connection after about 1000 resets. The object is stored regardless of this result.
            let _ = answers.try_next().await;
            Ok(stored)
        }
        _ => Err(Status::unknown("the answer to a put ended before the object was stored")),
    }
}

fn timeout_status(limit: Duration) -> Status {
    let message = format!("no answer within {} s", limit.as_secs());
    coffer_proto::status::to_status(&Error::timeout(message))
}

/// Waits up to `limit` for a response, or the start of a response stream. The rest of a stream has no deadline: it may
/// be long, and probes detect dead peers.
async fn await_response<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    tokio::time::timeout(limit, call).await.unwrap_or_else(|_| Err(timeout_status(limit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(offset: u64, data: &'static str) -> v1::ReadChunk {
        v1::ReadChunk { offset, data: Bytes::from(data), crc32c: crc32c::crc32c(data.as_bytes()) }
    }

    #[test]
    fn chunks_out_of_order_or_garbled_are_refused() {
        let mut next = 5;
        assert_eq!(verify_chunk(chunk(5, "abc"), &mut next, "broker h:1").unwrap(), "abc");
        let garbled = v1::ReadChunk { data: Bytes::from("abd"), ..chunk(8, "abc") };
        for chunk in [chunk(5, "abc"), garbled] {
            let error = verify_chunk(chunk, &mut next, "broker h:1").unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable);
            assert!(error.message().contains("on the way from broker h:1"), "{error}");
        }
    }

    #[tokio::test]
    async fn debug_shows_no_properties() {
        let spec = v1::StorageSpec {
            location: "s3://b/p".into(),
            properties: [("s3.secret_key".to_owned(), "hunter2".to_owned())].into(),
            brokers: vec!["h:1".into()],
            ..v1::StorageSpec::default()
        };
        let shown = format!("{:?}", RemoteStore::open(&spec).unwrap());
        assert!(shown.contains("h:1") && !shown.contains("hunter2"), "{shown}");
    }

    #[tokio::test]
    async fn all_brokers_that_cannot_be_reached_are_named() {
        let spec =
            v1::StorageSpec { brokers: vec!["127.0.0.1:1".into(), "127.0.0.1:2".into()], ..v1::StorageSpec::default() };
        let error = RemoteStore::open(&spec).unwrap().stat("a").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(error.message().contains("127.0.0.1:1") && error.message().contains("127.0.0.1:2"), "{error}");
    }
}

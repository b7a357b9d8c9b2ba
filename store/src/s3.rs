//! A store backed by an S3-compatible bucket, or a prefix of one.
//!
//! An object is visible and durable once its single request or multipart completion succeeds. A failed or cancelled put
//! aborts its upload. Only a crash leaves parts behind, which listings do not show and `sweep` removes a week later.
//!
//! `create_new` sends a HEAD and then a put with `If-None-Match: *`. On a service that ignores or rejects the condition
//! (`dialect`), two simultaneous puts may both succeed.
//!
//! The SDK's retries are disabled. Single requests are retried here and in the wrapper that `open` adds, and parts in
//! `upload`. An unresponsive service fails a call in under 20 s; a slow transfer continues as long as it makes progress
//! (`progress`).
//!
//! Modules, bottom to top: `names`, `schemes`, `pools` | `transport` | `settings`, `failure`, `parts` | `splitter`,
//! `client`, `dialect`, `progress`, `renewal` | `copy`, `listing`, `locks`, `read`, `sweep`, `unbuffered`, `upload`
//! with `draining`.

mod client;
mod copy;
mod dialect;
mod draining;
mod failure;
mod listing;
mod locks;
mod names;
mod pages;
pub(crate) mod parts;
mod pools;
pub(crate) mod progress;
mod read;
mod renewal;
mod schemes;
mod settings;
pub(crate) mod splitter;
mod sweep;
pub(crate) mod transport;
mod unbuffered;
pub(crate) mod upload;

use crate::batch::{self, MAX_BATCH_PATHS};
use crate::digest::{BodyDigests, DigestKinds};
use crate::lock::{LockState, LockSupport, Retention};
use crate::{Budget, ByteStream, ChildStream, EntryStream, ObjectInfo, ObjectStream, PutOptions, Store, entry, path};
use async_trait::async_trait;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::operation::put_object::builders::PutObjectFluentBuilder;
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{Delete, ObjectIdentifier, StorageClass};
use coffer_proto::v1::StorageSpec;
use coffer_stdx::retry::Policy;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use dialect::Dialect;
use failure::{Failure, Request};
use futures::{StreamExt, TryStreamExt, stream};
use listing::Depth;
pub use names::{is_ignored, same_property};
use renewal::RenewableClient;
pub use schemes::SCHEMES;
use settings::Settings;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
pub use unbuffered::MAX_SINGLE_REQUEST_BYTES;
use upload::Upload;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a request without a body, up to the response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// Time limit for retrying a small request. A retry that could not finish within it is not started.
pub(crate) const RETRY_DEADLINE: Duration = Duration::from_secs(18);
/// Timeout for requests in which the service copies an object or assembles parts.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Default for [`Scale::stall`].
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Concurrent single deletes, for services without batch delete.
pub(crate) const MAX_CONCURRENT_DELETES: usize = 16;
/// The largest object S3 copies by one request.
const LARGEST_COPY: u64 = 5 << 30;

/// Size thresholds and the stall timeout. Adjustable for services whose limits differ from AWS, and for tests that
/// exercise large-object code with small objects.
#[derive(Debug, Clone, Copy)]
pub struct Scale {
    /// The initial part size in bytes. Smaller objects are sent in a single request.
    pub smallest_part: usize,
    /// The largest object that a rename copies server-side. Larger ones are downloaded and uploaded again.
    pub largest_copy: u64,
    /// How long a request or response body may go without progress.
    pub stall: Duration,
}

impl Default for Scale {
    fn default() -> Scale {
        Scale { smallest_part: parts::MIN_PART_BYTES, largest_copy: LARGEST_COPY, stall: STALL_TIMEOUT }
    }
}

/// A store backed by an S3 bucket, or a prefix of one.
#[derive(Debug, Clone)]
pub struct S3Store {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    client: RenewableClient,
    settings: Settings,
    dialect: Dialect,
    parts: Budget,
    scale: Scale,
    swept: AtomicBool,
}

impl S3Store {
    /// Retry policy for small requests. Fails in under 20 s against an unresponsive host.
    pub const RETRY: Policy = Policy { attempts: 4, first_ms: 200, max_ms: 2_000 };
    /// Retry policy for uploads and completions, long enough to outlast throttling.
    pub(crate) const UPLOAD_RETRY: Policy = Policy { attempts: 7, first_ms: 200, max_ms: 5_000 };

    /// Opens the location of `spec`. Upload parts reserve their memory from `parts`.
    pub fn open(spec: &StorageSpec, parts: &Budget) -> Result<S3Store> {
        S3Store::open_with(spec, parts, Scale::default())
    }

    /// Like [`S3Store::open`], with a custom [`Scale`] instead of the AWS defaults.
    pub fn open_with(spec: &StorageSpec, parts: &Budget, scale: Scale) -> Result<S3Store> {
        let settings = Settings::parse(spec)?;
        let swept = AtomicBool::new(false);
        let dialect = Dialect::new(&settings);
        let client = RenewableClient::new(settings.login.is_none() || settings.role.is_some());
        let inner = Inner { client, settings, dialect, parts: parts.clone(), scale, swept };
        Ok(S3Store { inner: Arc::new(inner) })
    }

    /// Aborts unfinished multipart uploads below the location that started more than `older` ago, and returns their
    /// number. A location without a prefix sweeps the whole bucket.
    pub async fn sweep(&self, older: Duration) -> Result<u64> {
        self.inner.sweep(&self.inner.folder("")?, older).await
    }

    async fn put_in_class(
        &self,
        path: &str,
        body: ByteStream,
        options: PutOptions,
        class: Option<StorageClass>,
    ) -> Result<ObjectInfo> {
        let key = self.inner.key(path)?;
        self.inner.check_may_write(path, options).await?;
        Upload::new(Arc::clone(&self.inner), path, key, options, class).run(body).await
    }
}

impl Inner {
    async fn client(&self) -> Client {
        self.client.slot().get_or_init(|| client::client(&self.settings, self.scale.stall)).await.clone()
    }

    fn key(&self, path: &str) -> Result<String> {
        path::check(path)?;
        Ok(path::join(&self.settings.prefix, path))
    }

    /// The key prefix of a folder, with a trailing slash. Empty for the whole bucket.
    fn folder(&self, prefix: &str) -> Result<String> {
        path::check_prefix(prefix)?;
        let folder = if prefix.is_empty() { self.settings.prefix.clone() } else { self.key(prefix)? };
        Ok(if folder.is_empty() { folder } else { format!("{folder}/") })
    }

    fn request(&self, operation: &str, key: &str) -> Request {
        let bucket = self.settings.bucket.clone();
        let doing = format!("{operation} s3://{bucket}/{key}");
        let (has_keys, has_role) = (self.settings.login.is_some(), self.settings.role.is_some());
        let bucket_in_host = self.settings.endpoint.is_some() && !self.settings.path_style;
        Request { doing, endpoint: self.settings.endpoint_name(), bucket, has_keys, has_role, bucket_in_host }
    }

    /// A PutObject request with the location's encryption settings.
    async fn put_request(&self, key: &str, class: Option<StorageClass>) -> PutObjectFluentBuilder {
        let put = self.client().await.put_object().bucket(&self.settings.bucket).key(key);
        let put = put.set_server_side_encryption(self.settings.encryption.clone());
        put.set_ssekms_key_id(self.settings.kms_key.clone()).set_storage_class(class)
    }

    async fn check_may_write(&self, path: &str, options: PutOptions) -> Result<()> {
        if !options.create_new {
            return Ok(());
        }
        // The put's condition covers a wrong 404.
        let key = self.key(path)?;
        match S3Store::RETRY.run_within(RETRY_DEADLINE, || self.head_if_seen(&key)).await? {
            Some(_) => Err(Error::already_exists(format!("object '{path}' exists already"))),
            None => Ok(()),
        }
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        let head = self.head(&self.key(path)?).await?;
        let bytes = head.content_length().and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0);
        Ok(ObjectInfo { path: path.to_owned(), bytes, modified_ms: milliseconds(head.last_modified()) })
    }

    /// `stat` with retries, for use inside calls that are not retried as a whole.
    async fn stat_with_retries(&self, path: &str) -> Result<ObjectInfo> {
        S3Store::RETRY.run_within(RETRY_DEADLINE, || self.stat(path)).await
    }

    /// The caller has checked `path`, which may be that of a folder's marker.
    async fn delete_one(&self, path: &str) -> Result<()> {
        let key = path::join(&self.settings.prefix, path);
        let send = || async {
            let sent = self.client().await.delete_object().bucket(&self.settings.bucket).key(&key).send();
            await_response(&self.request("delete", &key), RESPONSE_TIMEOUT, sent).await
        };
        let Err(failure) = self.client.send(send).await else { return Ok(()) };
        match self.confirmed(&key, failure).await {
            failure if failure.error.kind() == ErrorKind::NotFound => Ok(()),
            failure => Err(failure.into()),
        }
    }

    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        if paths.len() > 1 {
            match self.delete_batch(paths).await {
                // Some services and proxies refuse batch delete with any status, or the digest that the SDK sends with it.
                Err(error) if error.kind() != ErrorKind::Timeout => {
                    tracing::debug!(%error, "objects are removed one by one")
                }
                other => return other,
            }
        }
        let delete = |path| S3Store::RETRY.run_within(RETRY_DEADLINE, move || self.delete_one(path));
        let deletes: Vec<_> = paths.iter().map(String::as_str).map(delete).collect();
        stream::iter(deletes).buffer_unordered(MAX_CONCURRENT_DELETES).try_collect().await
    }

    async fn delete_batch(&self, paths: &[String]) -> Result<()> {
        let keys = paths.iter().map(|path| {
            let id = ObjectIdentifier::builder().key(path::join(&self.settings.prefix, path)).build();
            id.map_err(|error| Error::bug(format!("delete '{path}': {error}")))
        });
        let delete = Delete::builder().quiet(true).set_objects(Some(keys.collect::<Result<_>>()?)).build();
        let delete = delete.map_err(|error| Error::bug(format!("delete of many objects: {error}")))?;
        let request = self.request("delete objects below", &self.settings.prefix);
        let send = || async {
            let sent = self.client().await.delete_objects().bucket(&self.settings.bucket).delete(delete.clone());
            await_response(&request, SLOW_REQUEST_TIMEOUT, sent.customize().mutate_request(dialect::add_md5).send())
                .await
        };
        let attempt = || async {
            self.client.send(&send).await.map_err(|failure| match failure.is_bare_404() {
                true => Error::not_supported(failure.error.message()),
                false => failure.error,
            })
        };
        let answer = S3Store::UPLOAD_RETRY.run_within(SLOW_REQUEST_TIMEOUT, attempt).await?;
        match answer.errors().iter().find(|error| error.code() != Some("NoSuchKey")) {
            None => Ok(()),
            Some(error) => Err(request.refused(error.key(), error.code(), error.message()).into()),
        }
    }
}

async fn await_response<T, E>(
    request: &Request,
    limit: Duration,
    sent: impl Future<Output = Result<T, SdkError<E, HttpResponse>>>,
) -> Result<T, Failure>
where
    E: ProvideErrorMetadata + std::error::Error + Send + Sync + 'static,
{
    match tokio::time::timeout(limit, sent).await {
        Ok(answer) => answer.map_err(|error| request.failed(error)),
        Err(_) => Err(request.timed_out(limit)),
    }
}

fn milliseconds(at: Option<&DateTime>) -> u64 {
    at.and_then(|at| at.to_millis().ok()).and_then(|ms| u64::try_from(ms).ok()).unwrap_or(0)
}

#[async_trait]
impl Store for S3Store {
    fn may_be_mount_point(&self) -> bool {
        false
    }

    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.put_in_class(path, body, options, self.inner.settings.storage_class.clone()).await
    }

    async fn put_metadata(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        self.put_in_class(path, body, options, None).await
    }

    async fn required_digests(&self) -> Result<Option<DigestKinds>> {
        // This store computes its digests while the body passes.
        Ok(Some(DigestKinds::default()))
    }

    async fn put_unbuffered(
        &self,
        path: &str,
        body: ByteStream,
        digests: BodyDigests,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        let (inner, length) = (&self.inner, digests.length);
        let options = PutOptions { length_hint: Some(length), ..options };
        match inner.dialect.chunked().filter(|_| (1..=MAX_SINGLE_REQUEST_BYTES).contains(&length)) {
            Some(headers) => inner.put_chunked(path, body, length, headers, options).await?,
            None if length <= inner.scale.smallest_part as u64 => return self.put(path, body, options).await,
            None => {
                let (key, class) = (inner.key(path)?, inner.settings.storage_class.clone());
                inner.check_may_write(path, options).await?;
                Upload::new(Arc::clone(inner), path, key, options, class).run_draining(body, length).await?;
            }
        }
        Ok(ObjectInfo { path: path.to_owned(), bytes: length, modified_ms: now_ms() })
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let key = self.inner.key(path)?;
        match range.unwrap_or(0..u64::MAX) {
            range if range.is_empty() => self.stat(path).await.map(|_| stream::empty().boxed()),
            range => self.inner.get(&key, range).await,
        }
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.inner.stat(path).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        let folder = self.inner.folder(prefix)?;
        Ok(entry::objects(Arc::clone(&self.inner).entries(folder, Depth::All)))
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.entries(prefix, false).await.map(entry::children)
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        let depth = if recursive { Depth::All } else { Depth::One };
        Ok(Arc::clone(&self.inner).entries(self.inner.folder(prefix)?, depth))
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        path::check(path)?;
        self.inner.delete_one(path).await?;
        if !recursive {
            return Ok(());
        }
        let mut chunks =
            Arc::clone(&self.inner).paths_with_markers(self.inner.folder(path)?).try_chunks(MAX_BATCH_PATHS);
        while let Some(paths) = chunks.next().await {
            self.inner.delete_many(&paths.map_err(|error| error.1)?).await?;
        }
        Ok(())
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        batch::check_count(starts)?;
        let list = |start: &String| {
            batch::split(start)?;
            Ok(Arc::clone(&self.inner).entries(path::join(&self.inner.settings.prefix, start), Depth::All))
        };
        starts.iter().map(list).collect::<Result<_>>().map(batch::merged)
    }

    async fn delete_many(&self, paths: &[String]) -> Result<()> {
        batch::check_count(paths)?;
        paths.iter().try_for_each(|path| path::check(path))?;
        self.inner.delete_many(paths).await
    }

    fn has_folders(&self) -> bool {
        false
    }

    /// Copies, then deletes. A crash in between leaves both objects.
    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let (inner, source, target) = (&self.inner, self.inner.key(from)?, self.inner.key(to)?);
        let bytes = inner.stat_with_retries(from).await?.bytes;
        if source == target {
            return Ok(());
        }
        if bytes <= inner.scale.largest_copy {
            inner.copy(&source, &target).await?;
        } else {
            // Stream the data instead of using multipart copy, a rarely used API on which one known server aborts.
            let options = PutOptions { length_hint: Some(bytes), ..PutOptions::default() };
            self.put(to, self.get(from, None).await?, options).await?;
        }
        S3Store::RETRY.run_within(RETRY_DEADLINE, || inner.delete_one(from)).await
    }

    async fn lock_state(&self, path: &str) -> Result<LockState> {
        self.inner.lock_state(path).await
    }

    async fn lock_support(&self, path: &str) -> Result<LockSupport> {
        self.inner.lock_support(path).await
    }

    async fn lock(&self, path: &str, retention: Retention) -> Result<()> {
        self.inner.lock(path, retention).await
    }

    async fn purge(&self, path: &str, recursive: bool) -> Result<u64> {
        self.inner.purge(path, recursive).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unreachable_endpoint_is_named_with_the_cause() {
        let properties = [("s3.endpoint", "http://127.0.0.1:1"), ("s3.access_key", "a"), ("s3.secret_key", "hunter2")];
        let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let spec = StorageSpec { location: "s3://bucket/p".to_owned(), properties, ..StorageSpec::default() };
        let store = S3Store::open(&spec, &Budget::new(1 << 20)).unwrap();
        let error = store.stat("a").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        for part in ["s3://bucket/p/a", "http://127.0.0.1:1", "refused"] {
            assert!(error.message().contains(part), "{error}");
        }
        assert!(!format!("{error} {store:?}").contains("hunter2"));
    }
}

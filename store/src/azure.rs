//! A store backed by an Azure Blob Storage container, or a prefix of one. Open it with [`crate::open()`].
//!
//! `object_store` builds requests and parses responses, with its retries disabled. `service` signs and sends them, with
//! the HTTP client and timeouts of the S3 store.
//!
//! Modules, bottom to top: `names`, `escape`, `failure` | `settings` | `service` | `upload`.

mod escape;
mod failure;
mod names;
mod service;
mod settings;
#[cfg(test)]
mod tests;
mod upload;

use crate::lock::Retention;
use crate::s3::{MAX_CONCURRENT_DELETES, RETRY_DEADLINE, S3Store, Scale};
use crate::{
    Budget, ByteStream, Child, ChildStream, Entry, EntryStream, ObjectInfo, ObjectStream, PutOptions, Store, batch,
    body, entry, gateway, path,
};
use async_trait::async_trait;
use coffer_proto::v1::StorageSpec;
use coffer_stdx::{Error, Result};
use failure::Failure;
use futures::{StreamExt, TryStreamExt, stream};
pub use names::{SCHEMES, same_property, serves};
use object_store::azure::MicrosoftAzure;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{Attribute, GetOptions, GetResult, HeaderMap, ObjectMeta, ObjectStore};
use service::Service;
use settings::Settings;
use std::fmt;
use std::future::ready;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// Entries per page of a listing.
const PAGE_ENTRIES: usize = 1_000;
/// An offset past the end of any blob. Azure cannot parse offsets as large as `u64::MAX`.
const MAX_OFFSET: u64 = 1 << 50;

#[derive(Clone)]
pub(crate) struct AzureStore {
    settings: Arc<Settings>,
    service: Service,
    client: MicrosoftAzure,
    parts: Budget,
    scale: Scale,
    /// Whether the account has a hierarchical namespace, once a delete has shown it.
    has_directories: Arc<OnceLock<bool>>,
}

impl fmt::Debug for AzureStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AzureStore").field(&self.settings).finish()
    }
}

impl AzureStore {
    /// Opens the location of `spec` without connecting. Upload blocks reserve their memory from `parts`.
    pub(crate) fn open(spec: &StorageSpec, parts: &Budget, scale: Scale) -> Result<AzureStore> {
        let settings = Arc::new(Settings::parse(spec)?);
        let service = Service::new(Arc::clone(&settings), scale.stall);
        let client = service.client(HeaderMap::new())?;
        Ok(AzureStore { client, settings, service, parts: parts.clone(), scale, has_directories: Arc::default() })
    }

    fn blob(&self, path: &str) -> Result<Path> {
        path::check(path)?;
        // `Path::from` would store some characters percent-encoded.
        Path::parse(format!("{}{}", self.settings.prefix, escape::escape(path)))
            .map_err(|error| Error::invalid(format!("object path '{path}' is not a valid blob name: {error}")))
    }

    fn error(&self, operation: &str, blob: impl fmt::Display, failure: impl Into<Failure>) -> Error {
        let Settings { endpoint, container, .. } = &*self.settings;
        failure.into().explain(&format!("{operation} {endpoint}/{container}/{blob}"))
    }

    async fn head(&self, blob: &Path) -> Result<GetResult> {
        let options = GetOptions { head: true, ..GetOptions::default() };
        match self.client.get_opts(blob, options).await {
            Ok(found) => Ok(found),
            Err(error) => Err(self.error("look at", blob, self.confirmed(blob, error.into()).await)),
        }
    }

    /// Makes a 404 without an error code `BlobNotFound` if a listing does not show the blob either.
    async fn confirmed(&self, blob: &Path, failure: Failure) -> Failure {
        let name = blob.as_ref();
        let path = name.strip_prefix(&self.settings.prefix).and_then(escape::unescape);
        let Some(path) =
            path.filter(|_| matches!(&failure, Failure::Rejected { status: 404, code } if code.is_empty()))
        else {
            return failure;
        };
        let listing = self.listing(without_last_character(name).to_owned(), true);
        match listing.try_any(|entry| ready(entry.path() == path)).await {
            Ok(false) => Failure::Rejected { status: 404, code: "BlobNotFound".to_owned() },
            Ok(true) | Err(_) => failure,
        }
    }

    /// Deletes one blob. `object_store` deletes only in batches, and reports a missing container as a missing blob.
    async fn delete_one(&self, path: &str) -> Result<()> {
        let blob = self.blob(path)?;
        let mut parents = Vec::new();
        for (end, _) in path.rmatch_indices('/').filter(|_| self.has_directories.get() != Some(&false)) {
            parents.push(self.blob(&path[..end])?);
        }
        // Ask before the delete, while the blob keeps its directory from being removed.
        let in_directory = match (self.has_directories.get(), parents.first()) {
            (None, Some(parent)) => self.service.is_directory(parent).await.ok(),
            (known, _) => known.copied(),
        };
        if let Err(failure) = self.service.delete(&blob).await {
            return match self.confirmed(&blob, failure).await {
                // With a hierarchical namespace, `path` may name a folder, which is not an object.
                failure if matches!(failure.code(), "BlobNotFound" | "DirectoryIsNotEmpty") => Ok(()),
                failure => Err(self.error("delete", &blob, failure)),
            };
        }
        if in_directory.is_some_and(|found| *self.has_directories.get_or_init(|| found)) {
            self.remove_while_empty(&parents).await;
        }
        Ok(())
    }

    /// Removes emptied directories, innermost first, each of which would cost later listings a request.
    async fn remove_while_empty(&self, directories: &[Path]) {
        for directory in directories {
            // Check each: tools put markers with these headers into flat accounts too, where a blob may have a folder's name.
            if !self.service.is_directory(directory).await.unwrap_or(false)
                || self.service.delete(directory).await.is_err()
            {
                return;
            }
        }
    }

    async fn delete_with_retries(&self, path: String) -> Result<()> {
        S3Store::RETRY.run_within(RETRY_DEADLINE, || self.delete_one(&path)).await
    }

    /// The entries in `folder`, which is a blob name prefix.
    fn listing(&self, folder: String, recursive: bool) -> EntryStream {
        // Only a page without a marker ends the listing. Azure may send empty pages before it.
        let pages = stream::try_unfold(Some((self.clone(), folder, None::<String>)), move |next| async move {
            let Some((store, folder, marker)) = next else { return Ok(None) };
            let page = || store.page(&folder, recursive, marker.as_deref());
            let (entries, marker) = S3Store::RETRY.run_within(RETRY_DEADLINE, page).await?;
            Ok::<_, Error>(Some((stream::iter(entries).map(Ok), marker.is_some().then_some((store, folder, marker)))))
        });
        pages.try_flatten().boxed()
    }

    /// One page of the entries in `folder`, which is a blob name prefix, and the marker of the next page.
    async fn page(&self, folder: &str, recursive: bool, marker: Option<&str>) -> Result<(Vec<Entry>, Option<String>)> {
        let options = PaginatedListOptions {
            delimiter: (!recursive).then_some("/".into()),
            max_keys: Some(PAGE_ENTRIES),
            page_token: marker.map(str::to_owned),
            ..PaginatedListOptions::default()
        };
        let page = self.client.list_paginated(Some(folder).filter(|folder| !folder.is_empty()), options).await;
        let page = page.map_err(|error| self.error("list", folder, error))?;
        if marker.is_some() && page.page_token.as_deref() == marker {
            return Err(self.error("list", folder, Failure::Malformed("the listing does not advance".to_owned())));
        }
        let folders = page.result.common_prefixes.iter().filter_map(|name| self.entry(name, None));
        let objects = page.result.objects.iter().filter_map(|meta| self.entry(&meta.location, Some(meta)));
        Ok((folders.chain(objects).collect(), page.page_token))
    }

    /// The entry for a listed blob or, without `meta`, folder.
    fn entry(&self, name: &Path, meta: Option<&ObjectMeta>) -> Option<Entry> {
        let name = name.as_ref().strip_prefix(&self.settings.prefix)?;
        match (escape::unescape(name), meta) {
            (Some(path), Some(meta)) => Entry::checked(Child::Object(info(path, meta))),
            (Some(path), None) => Entry::checked(Child::Folder(path)),
            (None, _) => Some(Entry::Unreadable {
                path: name.to_owned(),
                is_leaf: meta.is_some(),
                reason: "its name has a backslash, a trailing dot or a malformed escape".to_owned(),
            }),
        }
    }
}

fn is_compressed(found: &GetResult) -> bool {
    found.attributes.get(&Attribute::ContentEncoding).is_some_and(|encoding| gateway::is_compression(encoding))
}

/// The listings that a scan needs, each with the starts that it serves. No two overlap: `run1` and `run23` share that of `run`.
fn by_blob_prefix(starts: &[String]) -> Result<Vec<(String, Vec<String>)>> {
    let (mut wanted, mut listings) = (Vec::new(), Vec::<(String, Vec<String>)>::new());
    for start in starts {
        let (folder, name) = batch::split(start)?;
        wanted.extend(escape::prefixes(folder, without_last_character(name)).into_iter().map(|blobs| (blobs, start)));
    }
    wanted.sort();
    for (blobs, start) in wanted {
        match listings.last_mut().filter(|(shorter, _)| blobs.starts_with(shorter)) {
            Some((_, served)) => served.push(start.clone()),
            None => listings.push((blobs, vec![start.clone()])),
        }
    }
    Ok(listings)
}

/// The prefix that lists a blob of this name. `object_store` leaves out a blob whose name is the whole prefix.
fn without_last_character(name: &str) -> &str {
    name.char_indices().next_back().map_or(name, |(last, _)| &name[..last])
}

fn info(path: String, meta: &ObjectMeta) -> ObjectInfo {
    ObjectInfo { path, bytes: meta.size, modified_ms: meta.last_modified.timestamp_millis().try_into().unwrap_or(0) }
}

#[async_trait]
impl Store for AzureStore {
    fn may_be_mount_point(&self) -> bool {
        false
    }

    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        upload::Upload::new(self, path, options)?.run(body).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        let blob = self.blob(path)?;
        let range = range.map(|range| range.start..range.end.min(MAX_OFFSET)).filter(|range| *range != (0..MAX_OFFSET));
        if range.as_ref().is_some_and(Range::is_empty) {
            return self.head(&blob).await.map(|_| stream::empty().boxed());
        }
        let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        let failure = match self.client.get_opts(&blob, options).await {
            Ok(found) => {
                // Unless the blob is stored that way, a proxy has compressed it. Only the length of the whole blob tells.
                let (is_encoded, bytes) = (is_compressed(&found), found.meta.size);
                if !is_encoded || range.is_none() && bytes == self.head(&blob).await?.meta.size {
                    let store = self.clone();
                    return Ok(found.into_stream().map_err(move |error| store.error("get", &blob, error)).boxed());
                }
                Failure::malformed("a proxy has compressed the blob")
            }
            Err(error) => Failure::from(error),
        };
        let Some(range) = range.filter(|_| failure.may_concern_range()) else {
            return Err(self.error("get", &blob, self.confirmed(&blob, failure).await));
        };
        // For a range that starts at the end, Azure answers 416 and Azurite sends an invalid Content-Range.
        match body::clamp(Some(range), self.head(&blob).await?.meta.size) {
            wanted if wanted.is_empty() => Ok(stream::empty().boxed()),
            // A gateway has ignored, changed or refused the range.
            wanted => {
                let short = self.error("get", &blob, Failure::malformed("the body is shorter than the blob"));
                Ok(gateway::slice(self.get(path, None).await?, 0, wanted, short))
            }
        }
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        Ok(info(path.to_owned(), &self.head(&self.blob(path)?).await?.meta))
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.entries(prefix, true).await.map(entry::objects)
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.entries(prefix, false).await.map(entry::children)
    }

    async fn entries(&self, prefix: &str, recursive: bool) -> Result<EntryStream> {
        let folder = if prefix.is_empty() { self.settings.prefix.clone() } else { format!("{}/", self.blob(prefix)?) };
        Ok(self.listing(folder, recursive))
    }

    async fn scan(&self, starts: &[String]) -> Result<EntryStream> {
        batch::check_count(starts)?;
        let list = |(blobs, starts): (String, Vec<String>)| {
            let listing = self.listing(format!("{}{blobs}", self.settings.prefix), true);
            listing.try_filter(move |entry| ready(starts.iter().any(|start| entry.path().starts_with(start)))).boxed()
        };
        Ok(batch::merged(by_blob_prefix(starts)?.into_iter().map(list).collect()))
    }

    fn has_folders(&self) -> bool {
        false
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        self.delete_one(path).await?;
        if !recursive {
            return Ok(());
        }
        let objects = self.list(path).await?;
        objects.try_for_each_concurrent(MAX_CONCURRENT_DELETES, |object| self.delete_with_retries(object.path)).await
    }

    /// Downloads, uploads, then deletes. Azure's Copy Blob is not atomic, and may still fail after it has answered.
    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let bytes = S3Store::RETRY.run_within(RETRY_DEADLINE, || self.stat(from)).await?.bytes;
        if from == to {
            return Ok(());
        }
        self.put(to, self.get(from, None).await?, PutOptions { create_new: false, length_hint: Some(bytes) }).await?;
        self.delete_with_retries(from.to_owned()).await
    }

    async fn lock(&self, path: &str, _retention: Retention) -> Result<()> {
        Err(Error::not_supported(format!("cannot lock '{path}'"))
            .with_lead("Object Lock is not supported on Azure Blob Storage; omit its properties, or use an S3 bucket"))
    }
}

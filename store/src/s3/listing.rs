//! Paged listings. A listing either is complete or fails, because garbage collection must not miss an object.
//!
//! A service that supports only ListObjects V1 answers a V2 request without a continuation token. The listing then
//! continues with V1 markers.

use super::{Inner, RESPONSE_TIMEOUT, RETRY_DEADLINE, S3Store, await_response, milliseconds};
use crate::{Child, Entry, EntryStream, ObjectInfo};
use aws_sdk_s3::types::{CommonPrefix, Object};
use coffer_stdx::ErrorKind;
use coffer_stdx::{Error, Result};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    All,
    One,
}

/// Where a page begins.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Cursor {
    /// ListObjectsV2; `None` for the first page.
    Token(Option<String>),
    /// ListObjects, after this key.
    Marker(String),
}

struct Page {
    objects: Vec<Object>,
    folders: Vec<CommonPrefix>,
    is_truncated: bool,
    next: Option<Cursor>,
}

impl Page {
    /// The cursor after this page, which started at `at`. `None` if it is unknown or has not advanced.
    fn continuation(&self, at: &Cursor) -> Option<Cursor> {
        let keys =
            self.objects.iter().filter_map(Object::key).chain(self.folders.iter().filter_map(CommonPrefix::prefix));
        let next = self.next.clone().or_else(|| Some(Cursor::Marker(keys.max()?.to_owned())))?;
        (next != *at).then_some(next)
    }
}

impl Inner {
    /// The entries below `folder`, which is a key prefix.
    pub(super) fn entries(self: Arc<Self>, folder: String, depth: Depth) -> EntryStream {
        self.paged(folder, depth, Inner::entries_of)
    }

    /// The paths of the objects below `folder`, and of the empty objects that mark folders, which end in a slash.
    pub(super) fn paths_with_markers(self: Arc<Self>, folder: String) -> BoxStream<'static, Result<String>> {
        self.paged(folder, Depth::All, |inner, page| {
            let paths = page.objects.iter().filter_map(|object| {
                let path = inner.path_of(object.key()?)?;
                let name = path.strip_suffix('/').filter(|_| object.size() == Some(0)).unwrap_or(&path);
                crate::path::check(name).is_ok().then_some(path)
            });
            paths.collect()
        })
    }

    fn paged<T: Send + 'static>(
        self: Arc<Self>,
        folder: String,
        depth: Depth,
        items: fn(&Inner, &Page) -> Vec<T>,
    ) -> BoxStream<'static, Result<T>> {
        let pages =
            stream::try_unfold((self, folder, Some(Cursor::Token(None))), move |(inner, folder, at)| async move {
                let Some(at) = at else { return Ok(None) };
                // A folder without objects has an empty listing, so a 404 here is not the storage's answer.
                let outage = |error: Error| {
                    if error.kind() == ErrorKind::NotFound { Error::unavailable(error.message()) } else { error }
                };
                let page = S3Store::RETRY
                    .run_within(RETRY_DEADLINE, || inner.page(&folder, depth, &at))
                    .await
                    .map_err(outage)?;
                let next =
                    page.is_truncated.then(|| page.continuation(&at).ok_or_else(|| inner.incomplete("list", &folder)));
                let (next, entries) = (next.transpose()?, items(&inner, &page));
                Ok::<_, Error>(Some((stream::iter(entries.into_iter().map(Ok)), (inner, folder, next))))
            });
        pages.try_flatten().boxed()
    }

    /// The error for a truncated listing that cannot be continued.
    pub(super) fn incomplete(&self, operation: &str, key: &str) -> Error {
        let request = self.request(operation, key);
        Error::invalid(format!(
            "{}: endpoint {} truncated the listing without saying where it continues. Use an endpoint that supports paging, \
             and check any proxy in front of it",
            request.doing, request.endpoint
        ))
    }

    async fn page(&self, folder: &str, depth: Depth, at: &Cursor) -> Result<Page> {
        let request = self.request("list", folder);
        let delimiter = (depth == Depth::One).then(|| "/".to_owned());
        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        let (objects, folders, is_truncated, next) = match at {
            Cursor::Token(token) => {
                let send = || async {
                    let list = self.client().await.list_objects_v2().bucket(&self.settings.bucket).prefix(folder);
                    let list = list.set_delimiter(delimiter.clone()).set_continuation_token(token.clone());
                    await_response(&request, RESPONSE_TIMEOUT, list.send()).await
                };
                let page = self.client.send(send).await?;
                let next = given(page.next_continuation_token).map(|token| Cursor::Token(Some(token)));
                (page.contents, page.common_prefixes, page.is_truncated, next)
            }
            Cursor::Marker(marker) => {
                let send = || async {
                    let list = self.client().await.list_objects().bucket(&self.settings.bucket).prefix(folder);
                    let list = list.set_delimiter(delimiter.clone()).marker(marker);
                    await_response(&request, RESPONSE_TIMEOUT, list.send()).await
                };
                let page = self.client.send(send).await?;
                (page.contents, page.common_prefixes, page.is_truncated, given(page.next_marker).map(Cursor::Marker))
            }
        };
        let is_truncated = is_truncated.unwrap_or(next.is_some());
        Ok(Page { objects: objects.unwrap_or_default(), folders: folders.unwrap_or_default(), is_truncated, next })
    }

    fn entries_of(&self, page: &Page) -> Vec<Entry> {
        let folders = page
            .folders
            .iter()
            .filter_map(|folder| Some(Child::Folder(self.path_of(folder.prefix()?.strip_suffix('/')?)?)));
        let objects = page.objects.iter().filter_map(|object| {
            // Skip keys that end in a slash, which some tools store to mark a folder.
            let path = self.path_of(object.key().filter(|key| !key.ends_with('/'))?)?;
            let bytes = object.size().and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0);
            Some(Child::Object(ObjectInfo { path, bytes, modified_ms: milliseconds(object.last_modified()) }))
        });
        folders.chain(objects).filter_map(Entry::checked).collect()
    }

    fn path_of(&self, key: &str) -> Option<String> {
        match self.settings.prefix.as_str() {
            "" => Some(key.to_owned()),
            prefix => key.strip_prefix(prefix)?.strip_prefix('/').map(str::to_owned),
        }
    }
}

//! The default implementations of [`Store::scan`] and [`Store::delete_many`], in terms of single requests.

use crate::{Entry, EntryStream, Store, path};
use coffer_stdx::{Error, Result, progress};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// Maximum paths in one call of [`Store::scan`] or [`Store::delete_many`], which is also S3's limit for a bulk delete.
pub const MAX_BATCH_PATHS: usize = 1_000;
/// Maximum entries that a scan of single listings holds in memory.
const MAX_SCANNED_ENTRIES: usize = 2_000_000;
/// Requests in flight per call.
pub(crate) const PARALLEL: usize = 16;

/// Splits the start of a path into its folder and the start of a name, which is empty for `folder/`.
pub(crate) fn split(start: &str) -> Result<(&str, &str)> {
    path::check(start.strip_suffix('/').unwrap_or(start))?;
    Ok(start.rsplit_once('/').unwrap_or(("", start)))
}

pub(crate) fn check_count(paths: &[String]) -> Result<()> {
    if paths.len() <= MAX_BATCH_PATHS {
        return Ok(());
    }
    Err(Error::invalid(format!("{} paths are too many for one request; send at most {MAX_BATCH_PATHS}", paths.len())))
}

/// Lists each folder whose path has one of the `starts`. The streams borrow the store, so they are read before returning.
pub(crate) async fn scan<S: Store + ?Sized>(store: &S, starts: &[String]) -> Result<EntryStream> {
    check_count(starts)?;
    let (mut found, mut folders) = (Vec::new(), Vec::new());
    for start in starts {
        let (folder, name) = split(start)?;
        if name.is_empty() {
            folders.push(folder.to_owned());
            continue;
        }
        let mut children = store.entries(folder, false).await?;
        while let Some(entry) = children.try_next().await? {
            progress::report();
            match entry {
                _ if !entry.path().starts_with(start.as_str()) => {}
                Entry::Folder(path) => folders.push(path),
                other => found.push(other),
            }
        }
    }
    let list = |folder: String| {
        async move {
            let entries = store.entries(&folder, true).await?.inspect_ok(|_| progress::report());
            entries.take(MAX_SCANNED_ENTRIES + 1).try_collect().await
        }
        .boxed()
    };
    let mut listings = stream::iter(folders).map(list).buffered(PARALLEL).boxed();
    while let Some(entries) = listings.try_next().await? {
        let entries: Vec<Entry> = entries;
        progress::report();
        found.extend(entries);
        if found.len() > MAX_SCANNED_ENTRIES {
            let first = &starts[0];
            return Err(Error::invalid(format!(
                "'{first}' has over {MAX_SCANNED_ENTRIES} entries; list fewer folders"
            )));
        }
    }
    Ok(stream::iter(found).map(Ok).boxed())
}

/// [`Store::scan`] folder by folder. Unlike the default, it yields its first entries without waiting for the last.
pub async fn scan_lazily(store: Arc<dyn Store>, starts: &[String]) -> Result<EntryStream> {
    check_count(starts)?;
    let matches = starts.iter().map(|start| matching(&store, start.clone())).collect::<Result<Vec<_>>>()?;
    let expand = move |entry| match entry {
        Ok(Entry::Folder(path)) => lazy_entries(Arc::clone(&store), path, true),
        other => stream::iter([other]).boxed(),
    };
    Ok(stream::iter(matches).flatten().map(expand).flatten_unordered(PARALLEL).boxed())
}

/// The objects and folders that `start` selects, without the contents of those folders.
fn matching(store: &Arc<dyn Store>, start: String) -> Result<EntryStream> {
    let (folder, name) = split(&start)?;
    if name.is_empty() {
        return Ok(stream::iter([Ok(Entry::Folder(folder.to_owned()))]).boxed());
    }
    let children = lazy_entries(Arc::clone(store), folder.to_owned(), false);
    Ok(children.try_filter(move |entry| std::future::ready(entry.path().starts_with(&start))).boxed())
}

fn lazy_entries(store: Arc<dyn Store>, folder: String, recursive: bool) -> EntryStream {
    let entries = stream::once(async move { store.entries(&folder, recursive).await });
    entries.try_flatten().inspect_ok(|_| progress::report()).boxed()
}

pub(crate) async fn delete_many<S: Store + ?Sized>(store: &S, paths: &[String]) -> Result<()> {
    check_count(paths)?;
    let deletes: Vec<_> = paths.iter().map(|path| store.delete(path, false)).collect();
    stream::iter(deletes).buffer_unordered(PARALLEL).map_ok(|()| progress::report()).try_collect().await
}

/// Merges lazy listings, of which [`PARALLEL`] run at a time.
pub(crate) fn merged(listings: Vec<EntryStream>) -> EntryStream {
    stream::iter(listings).flatten_unordered(PARALLEL).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;
    use crate::{PutOptions, from_bytes};

    #[tokio::test]
    async fn a_lazy_scan_selects_folders_and_starts_of_names() {
        let store = Arc::new(MemoryStore::new());
        for path in ["a/b", "a/b1/x/y", "a/c/x", "d/x", "d1/x"] {
            store.put(path, from_bytes("x"), PutOptions::default()).await.unwrap();
        }
        let entries = scan_lazily(store, &["a/b", "d/", "none/"].map(String::from)).await.unwrap();
        let mut paths: Vec<_> = entries.map_ok(|entry| entry.path().to_owned()).try_collect().await.unwrap();
        paths.sort();
        assert_eq!(paths, ["a/b", "a/b1/x/y", "d/x"]);
    }
}

//! Finds the repositories at a storage location.

use crate::format::layout::{Layout, REPO_INFO, check_name, repository_of};
use crate::repository::objects::unless_transient;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{Entry, PutOptions, Store, from_bytes};
use futures::TryStreamExt;
use std::time::Duration;

/// Maximum entries of a location to scan. A location with more needs an explicit repository name.
const MAX_ENTRIES: usize = 100_000;

/// The sorted names of all repositories directly at the location of `store`. Costs one non-recursive listing.
pub async fn repositories_at(store: &dyn Store) -> Result<Vec<String>> {
    let mut entries = store.entries("", false).await.context(|| "list the location")?;
    let (mut names, mut seen) = (Vec::new(), 0);
    while let Some(entry) = entries.try_next().await.context(|| "list the location")? {
        seen += 1;
        if seen > MAX_ENTRIES {
            return Err(Error::limit(format!(
                "the location has more than {MAX_ENTRIES} entries; choose a folder below it"
            )));
        }
        if let Entry::Folder(path) = entry
            && let Some(name) = repository_of(&path)
            && check_name(name).is_ok()
        {
            names.push(name.to_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// If `location` is a repository's own folder or inside one, returns a message that says so and what to use instead.
pub async fn misplaced(store: &dyn Store, location: &str) -> Result<Option<String>> {
    let names_repository = |segment: &str| repository_of(segment).is_some_and(|name| check_name(name).is_ok());
    let segments: Vec<&str> = location.split('/').collect();
    if let Some(at) = segments.iter().position(|segment| names_repository(segment)) {
        return Ok(Some(format!(
            "the location is in the repository folder {}; give the folder that contains it, '{}/'",
            segments[at],
            segments[..at].join("/")
        )));
    }
    // Also look for `__repo_info`, because a link or mount point may have any name. Permanent errors are ignored here;
    // they surface when the location is used.
    Ok(unless_transient(store.stat(REPO_INFO).await).context(|| "look at the location")?.ok().map(|_| {
        format!(
            "the location is a repository's own folder, because it holds {REPO_INFO}; give the folder that contains \
             __coffer_repository_<name>"
        )
    }))
}

/// Whether two stores reach the same folder of the repository `name`, however their locations are spelled. Writes a probe
/// object through `writer` and looks for it through `reader`, so a copy of the repository counts as a different folder.
pub async fn is_same_folder(writer: &dyn Store, reader: &dyn Store, name: &str, timeout: Duration) -> Result<bool> {
    let path = Layout::new(name)?.probe(&uuid::Uuid::new_v4().simple().to_string());
    writer.put(&path, from_bytes("probe"), PutOptions::default()).await.context(|| format!("write '{path}'"))?;
    let seen = tokio::time::timeout(timeout, reader.stat(&path)).await;
    writer.delete(&path, false).await.context(|| format!("delete '{path}'"))?;
    match seen.map_err(|_| Error::timeout(format!("look for '{path}': no answer within {timeout:?}")))? {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        seen => seen.map(|_| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_store::memory::MemoryStore;

    #[tokio::test]
    async fn a_location_inside_a_repository_is_recognized() {
        let store = MemoryStore::new();
        assert_eq!(misplaced(&store, "s3://b/p").await.unwrap(), None);
        for location in ["s3://b/p/__coffer_repository_r", "s3://b/p/__coffer_repository_r/packs/"] {
            assert!(misplaced(&store, location).await.unwrap().unwrap().ends_with("'s3://b/p/'"), "{location}");
        }
        store.put(REPO_INFO, from_bytes("x"), PutOptions::default()).await.unwrap();
        assert!(misplaced(&store, "/mnt/backup").await.unwrap().unwrap().contains("own folder"));
    }

    #[tokio::test]
    async fn repository_folders_are_distinguished_from_others() {
        let store = MemoryStore::new();
        assert!(repositories_at(&store).await.unwrap().is_empty());
        let objects = ["__coffer_repository_b/x", "__coffer_repository_a/y/z", "else/x", "__coffer_repository_c"];
        for path in objects.into_iter().chain(["__coffer_repository_/x", "__coffer_repository_a b/x"]) {
            store.put(path, from_bytes("x"), PutOptions::default()).await.unwrap();
        }
        assert_eq!(repositories_at(&store).await.unwrap(), ["a", "b"]);
    }
}

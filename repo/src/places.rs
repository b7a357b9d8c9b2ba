//! Which repositories lie at a location.

use crate::layout::{Layout, check_name, repository_of};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::{Child, PutOptions, Store, from_bytes};
use futures::TryStreamExt;
use std::time::Duration;

/// Entries of a location that are looked at: a location may hold much else, and then a name must be given.
const MAX_ENTRIES: usize = 100_000;

/// The names of all repositories directly at the location of `store`, in order. One listing of one level.
pub async fn repositories_at(store: &dyn Store) -> Result<Vec<String>> {
    let mut entries = store.children("").await.context(|| "list the location")?;
    let (mut names, mut seen) = (Vec::new(), 0);
    while let Some(entry) = entries.try_next().await.context(|| "list the location")? {
        seen += 1;
        if seen > MAX_ENTRIES {
            return Err(Error::limit(format!(
                "the location has more than {MAX_ENTRIES} entries; choose a folder below it"
            )));
        }
        if let Child::Folder(path) = entry
            && let Some(name) = repository_of(&path)
            && check_name(name).is_ok()
        {
            names.push(name.to_owned());
        }
    }
    names.sort();
    Ok(names)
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
    async fn folders_of_repositories_are_told_from_others() {
        let store = MemoryStore::new();
        assert!(repositories_at(&store).await.unwrap().is_empty());
        let objects = ["__coffer_repository_b/x", "__coffer_repository_a/y/z", "else/x", "__coffer_repository_c"];
        for path in objects.into_iter().chain(["__coffer_repository_/x", "__coffer_repository_a b/x"]) {
            store.put(path, from_bytes("x"), PutOptions::default()).await.unwrap();
        }
        assert_eq!(repositories_at(&store).await.unwrap(), ["a", "b"]);
    }
}

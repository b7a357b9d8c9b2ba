//! Chooses the folder for a CREATE REPOSITORY that gives no `remote_name`.
//!
//! A new name attaches to the only repository at the location, which is how a cluster reads another cluster's backups.
//! It never attaches for writing to a folder that this cluster already uses under another name, because DROP SNAPSHOT
//! on one name would delete the other's snapshots.

use super::properties::REMOTE_NAME;
use super::{PROBE_TIMEOUT, overlap, store};
use crate::context::Context;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::error::{Error, Result};
use coffer_stdx::per_process::PerProcess;
use coffer_store::Store;
use futures::future::join_all;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use tokio::sync::{Mutex, MutexGuard};

/// Serializes CREATE REPOSITORY per location, so that a concurrent statement does not mistake a folder that is not yet
/// in the catalog for another cluster's. The locks are striped so that an unreachable store rarely delays other
/// locations.
pub(super) async fn lock(location: &str) -> MutexGuard<'static, ()> {
    static LOCKS: PerProcess<[Mutex<()>; 256]> = PerProcess::new(|| std::array::from_fn(|_| Mutex::new(())));
    let last_segment = location.trim_end_matches('/').rsplit('/').next();
    LOCKS[BuildHasherDefault::<DefaultHasher>::new().hash_one(last_segment) as usize % LOCKS.len()].lock().await
}

/// Refuses to create a repository inside another repository's folder. If the inner repository already exists, returns a
/// warning instead. `name` is the `remote_name`, if one was given.
pub(super) async fn check_outside(location: &str, store: &dyn Store, name: Option<&str>) -> Result<Option<String>> {
    let Some(problem) = coffer_repo::places::misplaced(store, location).await? else { return Ok(None) };
    match coffer_repo::repositories_at(store).await?.iter().any(|found| name.is_none_or(|name| name == found)) {
        true => Ok(Some(format!("This repository lies inside another. For the outer one, note that {problem}"))),
        false => Err(Error::invalid(problem)),
    }
}

/// Chooses the remote name for `wanted`. `location` is the store at its location.
pub(super) async fn resolve(context: &Context, wanted: &Repository, location: &dyn Store) -> Result<String> {
    let found = coffer_repo::repositories_at(location).await?;
    // A read-only repository cannot damage a folder, so it may attach to one that this cluster already uses.
    if wanted.read_only {
        return choose(&wanted.name, &found, &[]);
    }
    let candidates: Vec<Repository> = context.meta.view(|state| {
        state.repositories.values().filter(|known| found.contains(&known.remote_name)).cloned().collect()
    });
    let checks = join_all(candidates.iter().map(|known| is_at(context, known, wanted, location))).await;
    let mapped: Vec<Repository> =
        candidates.into_iter().zip(checks).filter_map(|(known, is)| is.then_some(known)).collect();
    choose(&wanted.name, &found, &mapped)
}

/// Whether the folder of `known` is at the location of `wanted`.
async fn is_at(context: &Context, known: &Repository, wanted: &Repository, location: &dyn Store) -> bool {
    let probe = async {
        let reader = store(context, known).await?;
        coffer_repo::places::is_same_folder(location, &*reader, &known.remote_name, PROBE_TIMEOUT).await
    };
    probe.await.unwrap_or_else(|error| {
        tracing::info!(repository = %known.name, %error, "probe failed; comparing repository locations as text");
        overlap::is_same(known, &Repository { remote_name: known.remote_name.clone(), ..wanted.clone() })
    })
}

/// Picks the remote name. `found` lists the folders at the location; `mapped`, this cluster's repositories in them.
fn choose(name: &str, found: &[String], mapped: &[Repository]) -> Result<String> {
    if let Some(other) = mapped.iter().find(|other| other.remote_name == name && !other.read_only) {
        return Err(Error::conflict(format!(
            "repository {} of this cluster already keeps its backups in the folder named {name}. Set {REMOTE_NAME} to an unused \
             name for a separate folder, or to \"{name}\" to share it, in which case DROP SNAPSHOT on either deletes from both",
            other.name
        )));
    }
    let is_mapped = |folder: &String| mapped.iter().any(|known| known.remote_name == *folder);
    match found {
        _ if found.iter().any(|folder| folder == name) || found.iter().all(is_mapped) => Ok(name.to_owned()),
        [only] => Ok(only.clone()),
        many => Err(Error::invalid(format!(
            "the location holds repositories {} and none named {name}. Set {REMOTE_NAME} to one of them to attach to it, or to \
             \"{name}\" to create a new one",
            many.join(", ")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use coffer_fe_meta::catalog::cluster::Access;
    use coffer_fe_meta::fixtures::repository;

    fn chosen(found: &[&str], mapped: &[&str]) -> Result<String> {
        let known = |folder: &&str| Repository {
            remote_name: (*folder).to_owned(),
            read_only: false,
            ..repository(Access::Local, "/r", &[])
        };
        let found: Vec<String> = found.iter().map(|folder| (*folder).to_owned()).collect();
        choose("new", &found, &mapped.iter().map(known).collect::<Vec<_>>())
    }

    #[test]
    fn only_an_unmapped_folder_is_attached() {
        assert_eq!(chosen(&[], &[]).unwrap(), "new");
        assert_eq!(chosen(&["a", "new"], &[]).unwrap(), "new");
        assert_eq!(chosen(&["a"], &[]).unwrap(), "a");
        assert_eq!(chosen(&["a"], &["a"]).unwrap(), "new");
        assert_eq!(chosen(&["a", "b"], &["a", "b"]).unwrap(), "new");
        for ambiguous in [chosen(&["a", "b"], &[]), chosen(&["a", "b"], &["a"]), chosen(&["new"], &["new"])] {
            assert!(ambiguous.unwrap_err().message().contains(REMOTE_NAME));
        }
    }
}

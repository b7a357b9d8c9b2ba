//! Unmounts and remounts the file system between any two calls, and checks that no operation falsely reports success.

use crate::sample;
use coffer_repo::{Repository, SnapshotInfo};
use coffer_stdx::{Error, ErrorKind};
use coffer_store::faulty::Faulty;
use coffer_store::local::LocalStore;
use coffer_store::{LocalAccess, Store};
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// An upper bound on the store calls that a commit or a drop of the sample makes.
const CALLS: u64 = 16;

/// Creates a repository at the mount point `dir/at`, with all objects of the sample except `__info_`.
async fn prepared(dir: &Path) -> (Arc<dyn Store>, Repository, SnapshotInfo) {
    let access = LocalAccess { roots: vec![dir.to_owned()], ..LocalAccess::default() };
    let store: Arc<dyn Store> = Arc::new(LocalStore::open(&dir.join("at"), &access).unwrap());
    let (repository, _) = Repository::create(Arc::clone(&store), "r", 1).await.unwrap();
    let info = sample::write_all_but_info(&repository, dir, sample::pack_id()).await;
    (store, repository, info)
}

/// Simulates a mount or unmount. Mounting discards anything written to the bare mount point.
fn set_mounted(dir: &Path, mounted: bool) {
    let (at, away) = (dir.join("at"), dir.join("away"));
    if mounted && away.exists() {
        fs::remove_dir_all(&at).unwrap();
        fs::rename(away, at).unwrap();
    } else if !mounted && !away.exists() {
        fs::rename(&at, away).unwrap();
        fs::create_dir(at).unwrap();
    }
}

/// Opens the repository with its file system unmounted during the calls in `away`. Opening is call 1.
async fn open_with_unmount(dir: &Path, store: Arc<dyn Store>, away: Range<u64>, writable: bool) -> Repository {
    let dir = dir.to_owned();
    let faulty = Faulty::new(store, move |call| {
        let is_away = away.contains(&call.number);
        set_mounted(&dir, !is_away);
        (is_away && !writable && call.operation == "put").then(|| Error::denied("the mount point is root's"))
    });
    Repository::open(Arc::new(faulty), "r").await.unwrap()
}

#[tokio::test]
async fn a_commit_is_durable_or_succeeds_on_retry() {
    for from in 2..CALLS / 2 {
        for (length, writable) in [(1, true), (2, true), (3, true), (CALLS, true), (CALLS, false)] {
            let dir = tempfile::tempdir().unwrap();
            let (store, repository, info) = prepared(dir.path()).await;
            let outcome =
                open_with_unmount(dir.path(), store, from..from + length, writable).await.write_info(&info).await;
            set_mounted(dir.path(), true);
            if let Err(error) = outcome {
                assert!(matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Corrupt), "{from}: {error}");
                repository.write_info(&info).await.unwrap();
            }
            sample::check(&repository).await.unwrap();
        }
    }
}

#[tokio::test]
async fn nothing_is_written_to_the_bare_mount_point() {
    let dir = tempfile::tempdir().unwrap();
    let (_, repository, _) = prepared(dir.path()).await;
    set_mounted(dir.path(), false);
    let error = repository.write_meta(&sample::id(), &sample::meta()).await.unwrap_err();
    assert!(error.kind().is_transient() && error.message().contains("is it mounted"), "{error}");
    assert_eq!(fs::read_dir(dir.path().join("at")).unwrap().count(), 0);
}

#[tokio::test]
async fn an_incomplete_removal_returns_an_error() {
    for from in 2..=CALLS {
        let dir = tempfile::tempdir().unwrap();
        let (store, repository, info) = prepared(dir.path()).await;
        repository.write_info(&info).await.unwrap();
        let flickering = open_with_unmount(dir.path(), store, from..u64::MAX, true).await;
        let outcome = flickering.remove_snapshot(&sample::id(), 0, &|| Ok(())).await;
        set_mounted(dir.path(), true);
        assert!(outcome.is_err() || repository.snapshots().await.unwrap().is_empty(), "{from}");
    }
}

#[tokio::test]
async fn no_write_or_release_under_the_mount_point_counts_as_done() {
    for (from, length) in (2..8).flat_map(|from| [(from, 1), (from, CALLS)]) {
        let dir = tempfile::tempdir().unwrap();
        let (store, repository, _) = prepared(dir.path()).await;
        let flickering = open_with_unmount(dir.path(), Arc::clone(&store), from..from + length, true).await;
        let outcome = flickering.append_log("c", vec![5], |at_ms| *at_ms).await;
        set_mounted(dir.path(), true);
        assert!(outcome.is_err() || repository.log_days().await.unwrap().len() == 1, "{from}, {length}");
        open_with_unmount(dir.path(), store, 2..u64::MAX, true).await.release_lease("backup-1").await.unwrap_err();
    }
}

//! The log of a repository: its golden batch, its bound, and damage.

use crate::archive::store;
use crate::verify::copies::copy;
use coffer_repo::{Remover, Repository};
use coffer_stdx::ErrorKind;
use coffer_store::memory::MemoryStore;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;

const DAY_MS: u64 = 86_400_000;

fn golden() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data/log")
}

fn entry(at_ms: u64) -> Value {
    json!({"id": 1, "at_ms": at_ms, "kind": "DROP", "outcome": "OK", "job": null, "repository": "golden", "database": "shop",
           "label": "sunday", "schedule": "", "user": "'root'@'%'", "detail": "", "weakens": true})
}

async fn append(repository: &Repository, at_ms: u64) {
    repository.append_log("9a1f", vec![entry(at_ms)], |entry| entry["at_ms"].as_u64().unwrap()).await.unwrap();
}

#[tokio::test]
async fn the_golden_log_is_still_read() {
    let repository = Repository::open(store(&golden()), "golden").await.unwrap();
    assert_eq!(repository.log_days().await.unwrap(), ["1970-01-03"]);
    let names = repository.log_batches("1970-01-03").await.unwrap();
    let batch = repository.read_log::<Value>(&names[0]).await.unwrap().unwrap();
    assert_eq!((batch.cluster_id.as_str(), batch.entries), ("9a1f", vec![entry(2 * DAY_MS)]));
}

#[tokio::test]
async fn a_repeated_batch_is_stored_once_survives_a_prune_and_shows_any_change() {
    let dir = tempfile::tempdir().unwrap();
    let repository = Repository::create(store(dir.path()), "r", 1).await.unwrap().0;
    for _ in 0..2 {
        append(&repository, 5).await;
    }
    assert!(repository.prune(&Remover::default(), false).await.unwrap().items.is_empty());
    let names = repository.log_batches("1970-01-01").await.unwrap();
    assert_eq!(names.len(), 1);
    let path = dir.path().join(&names[0].path);
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("root", "anna")).unwrap();
    assert_eq!(repository.read_log::<Value>(&names[0]).await.unwrap_err().kind(), ErrorKind::Corrupt);
}

#[tokio::test]
async fn the_log_keeps_400_days_with_entries_however_far_apart() {
    let repository = Repository::create(Arc::new(MemoryStore::new()), "r", 1).await.unwrap().0;
    for day in 0..401 {
        append(&repository, day * 30 * DAY_MS).await;
    }
    let days = repository.log_days().await.unwrap();
    assert_eq!((days.len(), days[0].as_str()), (400, "1970-01-31"));
}

#[tokio::test]
#[ignore = "writes the golden files"]
async fn write_golden_log() {
    std::fs::create_dir(golden()).unwrap();
    append(&Repository::create(store(&golden()), "golden", 1).await.unwrap().0, 2 * DAY_MS).await;
}

#[tokio::test]
async fn a_copy_brings_each_batch_once_and_hides_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let source = Repository::create(store(dir.path()), "r", 1).await.unwrap().0;
    let target = Repository::create(Arc::new(MemoryStore::new()), "far", 1).await.unwrap().0;
    append(&source, 5).await;
    append(&source, DAY_MS).await;
    let path = dir.path().join(&source.log_batches("1970-01-01").await.unwrap()[0].path);
    let intact = std::fs::read(&path).unwrap();
    for (bytes, is_intact) in [(b"damage".to_vec(), false), (intact, true)] {
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(copy(&source, &target, None).await.unwrap().warnings.is_empty(), is_intact);
        for (day, is_readable) in [("1970-01-01", is_intact), ("1970-01-02", true)] {
            let names = target.log_batches(day).await.unwrap();
            assert_eq!((names.len(), target.read_log::<Value>(&names[0]).await.is_ok()), (1, is_readable));
        }
    }
}

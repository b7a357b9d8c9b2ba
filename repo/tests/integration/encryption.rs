//! Encrypted repositories: what the storage sees, credentials, passphrase changes, and the golden fixture.
//!
//! `cargo test -p coffer-repo --test integration encryption:: -- --ignored` writes the fixture if it is missing.

use crate::sample;
use coffer_repo::{Checksum, Credential, KeyObject, Lease, Opened, Origin, Remover, Repository};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::faulty::Faulty;
use coffer_store::local::LocalStore;
use coffer_store::memory::MemoryStore;
use coffer_store::{LocalAccess, PutOptions, Store, from_bytes, read_all};
use futures::TryStreamExt;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

const NAME: &str = "golden";
const ROOT: &str = "__coffer_repository_golden";
const INFO: &str = "__coffer_repository_golden/__repo_info";
const KEYS: &str = "__coffer_repository_golden/keys";
const PASSPHRASE: &str = "correct horse battery staple";

fn passphrase() -> Credential {
    Credential::passphrase(PASSPHRASE)
}

fn master(repository: &Repository) -> Credential {
    Credential::master_key(repository.master_key().unwrap().reveal()).unwrap()
}

async fn fill(store: Arc<dyn Store>, credential: &Credential) -> Repository {
    let dir = tempfile::tempdir().unwrap();
    let (repository, opened) = Repository::create_with(store, NAME, 1_649_433_000_000, credential).await.unwrap();
    assert_eq!(opened, Opened::Created);
    let info = sample::write_all_but_info(&repository, dir.path(), sample::pack_id()).await;
    repository.commit(info, Origin::default(), &[]).await.unwrap();
    repository
}

async fn filled(credential: &Credential) -> (Arc<dyn Store>, Repository) {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    (store.clone(), fill(store, credential).await)
}

async fn objects(store: &dyn Store, folder: &str) -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    for object in store.list(folder).await.unwrap().try_collect::<Vec<_>>().await.unwrap() {
        all.insert(object.path.clone(), read_all(store, &object.path, 1 << 20).await.unwrap().to_vec());
    }
    all
}

async fn put(store: &dyn Store, path: &str, bytes: impl Into<Vec<u8>>) {
    store.put(path, from_bytes(bytes.into()), PutOptions::default()).await.unwrap();
}

async fn copy_of(store: &dyn Store) -> Arc<dyn Store> {
    let copy = MemoryStore::new();
    for (path, bytes) in objects(store, "").await {
        put(&copy, &path, bytes).await;
    }
    Arc::new(copy)
}

async fn open(store: &Arc<dyn Store>, credential: &Credential) -> Result<Repository> {
    Repository::open_with(store.clone(), NAME, credential).await
}

/// Asserts that both opening and creating fail with the text `says`, and change nothing.
async fn refused(store: &Arc<dyn Store>, credential: &Credential, says: &str) {
    let before = objects(&**store, "").await;
    let created = Repository::create_with(store.clone(), NAME, 1, credential).await.unwrap_err();
    for error in [open(store, credential).await.unwrap_err(), created] {
        assert!(error.message().contains(says) && !error.message().contains(PASSPHRASE), "{error}");
    }
    assert_eq!(objects(&**store, "").await, before);
}

#[tokio::test]
async fn the_storage_sees_only_ciphertext() {
    let (store, repository) = filled(&passphrase()).await;
    repository.put_lease("restore-1", &Lease { holder: "shop".to_owned(), ..Lease::default() }).await.unwrap();
    repository.set_hold(&sample::id(), true).await.unwrap();
    sample::check(&open(&store, &master(&repository)).await.unwrap()).await.unwrap();
    let key = repository.master_key().unwrap().reveal_hex();
    for (path, bytes) in objects(&*store, "").await {
        assert_eq!(bytes.starts_with(b"CFRE"), path != INFO && !path.starts_with(KEYS), "{path}");
        let text = String::from_utf8_lossy(&bytes);
        for secret in ["orders", "shop", "tablet 10", "parquet", PASSPHRASE, &key] {
            assert!(!text.contains(secret), "{secret} in {path}");
        }
    }
    let shown = format!("{:?} {:?}", passphrase(), master(&repository));
    assert_eq!((shown.as_str(), repository.info().format), ("Passphrase(*XXX) MasterKey(*XXX)", 2));
}

#[tokio::test]
async fn a_missing_and_a_wrong_key_have_their_own_errors_with_or_without_repo_info() {
    let (store, repository) = filled(&passphrase()).await;
    for _ in 0..2 {
        refused(&store, &Credential::None, "missing encryption key").await;
        refused(&store, &Credential::passphrase("other"), "wrong encryption key").await;
        refused(&store, &Credential::master_key(&[7; 32]).unwrap(), "wrong encryption key").await;
        store.delete(INFO, false).await.unwrap();
    }
    let (again, opened) = Repository::create_with(store.clone(), NAME, 1, &passphrase()).await.unwrap();
    assert_eq!((opened, &again.info().encryption), (Opened::Attached, &repository.info().encryption));
    store.stat(INFO).await.unwrap();

    store.delete(INFO, false).await.unwrap();
    store.delete(KEYS, true).await.unwrap();
    refused(&store, &Credential::None, "missing encryption key").await;
    refused(&store, &passphrase(), "key object is missing").await;
    sample::check(&open(&store, &master(&repository)).await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn plain_and_encrypted_never_turn_into_each_other() {
    let ((store, repository), (plain, _)) = (filled(&passphrase()).await, filled(&Credential::None).await);
    put(&*store, INFO, read_all(&*plain, INFO, 1_000).await.unwrap()).await;
    for _ in 0..2 {
        refused(&store, &passphrase(), "never falls back to plaintext").await;
        refused(&store, &master(&repository), "never falls back to plaintext").await;
        let error = Repository::create(store.clone(), NAME, 1).await.unwrap_err();
        assert!(error.message().contains("never falls back to plaintext"), "{error}");
        store.delete(KEYS, true).await.unwrap();

        refused(&plain, &passphrase(), "cannot be added later").await;
        plain.delete(INFO, false).await.unwrap();
    }
}

#[tokio::test]
async fn a_crash_at_any_step_of_a_passphrase_change_leaves_one_that_works() {
    let (original, repository) = filled(&passphrase()).await;
    let (new, mut outcomes) = (Credential::passphrase("new"), Vec::new());
    // Start at call 2, because call 1 opens the repository.
    for crash in 2.. {
        let store = copy_of(&*original).await;
        let faulty: Arc<dyn Store> = Arc::new(Faulty::new(store.clone(), move |call| {
            (call.number >= crash).then(|| Error::unavailable("crash"))
        }));
        let changed = open(&faulty, &master(&repository)).await.unwrap().change_passphrase(&new).await;
        let works = (open(&store, &passphrase()).await.is_ok(), open(&store, &new).await.is_ok());
        assert!(open(&store, &master(&repository)).await.unwrap().check_keys().await.unwrap().is_empty());
        outcomes.push(works);
        if changed.is_ok() {
            let (mut before, mut after) = (objects(&*original, "").await, objects(&*store, "").await);
            before.retain(|path, _| !path.starts_with(KEYS));
            after.retain(|path, _| !path.starts_with(KEYS));
            assert_eq!(before, after);
            sample::check(&open(&store, &new).await.unwrap()).await.unwrap();
            break;
        }
    }
    outcomes.dedup();
    assert_eq!(outcomes, [(true, false), (true, true), (false, true)]);
}

#[tokio::test]
async fn a_crash_at_any_step_of_creating_is_finished_by_the_same_call() {
    for crash in 1.. {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        let faulty =
            Faulty::new(store.clone(), move |call| (call.number >= crash).then(|| Error::unavailable("crash")));
        let first = Repository::create_with(Arc::new(faulty), NAME, 1, &passphrase()).await;
        let (second, _) = Repository::create_with(store.clone(), NAME, 1, &passphrase()).await.unwrap();
        assert!(second.is_encrypted() && second.check_keys().await.unwrap().is_empty());
        if first.is_ok() {
            break;
        }
    }
}

#[tokio::test]
async fn concurrent_creators_agree_on_one_master_key() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let create = || async { Repository::create_with(store.clone(), NAME, 1, &passphrase()).await.unwrap().0 };
    let (one, two) = tokio::join!(create(), create());
    assert_eq!(one.master_key().unwrap().reveal(), two.master_key().unwrap().reveal());
    assert_eq!(objects(&*store, KEYS).await.len(), 1);
}

#[tokio::test]
async fn damaged_forged_and_missing_key_objects_are_named_and_replaced() {
    let (store, repository) = filled(&passphrase()).await;
    let (path, bytes) = objects(&*store, KEYS).await.pop_first().unwrap();
    let named =
        || async { repository.check_keys().await.unwrap().into_iter().map(|(path, _)| path).collect::<Vec<_>>() };
    put(&*store, &path, &bytes[1..]).await;
    assert_eq!(named().await, [path.as_str()]);
    assert_eq!(open(&store, &passphrase()).await.unwrap_err().kind(), ErrorKind::Corrupt);
    store.delete(&path, false).await.unwrap();
    assert_eq!(named().await, [KEYS]);

    let text = String::from_utf8(bytes).unwrap();
    let forged = text.replace("\"passes\":3", "\"passes\":1");
    let forged_path = format!("{KEYS}/{}", Checksum::of(forged.as_bytes()));
    put(&*store, &forged_path, forged).await;
    assert_eq!(named().await, [forged_path]);
    repository.change_passphrase(&passphrase()).await.unwrap();
    assert!(named().await.is_empty());

    for (from, to) in
        [("\"passes\":3", "\"passes\":17"), (":65536", ":262145"), ("\"lanes\":4", "\"lanes\":4294967295")]
    {
        let error = KeyObject::parse(text.replace(from, to).as_bytes(), "k").unwrap_err();
        assert!(error.message().contains("the limits are"), "{error}");
    }
}

#[tokio::test]
async fn a_damaged_lease_or_intent_does_not_stop_a_prune_and_a_drop_frees_everything() {
    let (store, repository) = filled(&passphrase()).await;
    let lease = format!("{ROOT}/leases/restore-1");
    put(&*store, &lease, "junk").await;
    put(&*store, &format!("{ROOT}/deleting/{}", Checksum::of(b"junk")), "junk").await;
    assert_eq!(repository.prune(&Remover::default(), false).await.unwrap().problems.len(), 1);
    sample::check(&repository).await.unwrap();
    store.delete(&lease, false).await.unwrap();
    repository.remove_snapshot(&sample::id(), 0, &|| Ok(())).await.unwrap();
    assert!(objects(&*store, "").await.keys().all(|path| path == INFO || path.starts_with(KEYS)));
}

#[tokio::test]
async fn wiping_needs_the_key() {
    let (store, _) = filled(&passphrase()).await;
    for wrong in [Credential::None, Credential::passphrase("other")] {
        assert_eq!(
            Repository::wipe_with(store.clone(), NAME, NAME, &wrong).await.unwrap_err().kind(),
            ErrorKind::Denied
        );
    }
    Repository::wipe_with(store.clone(), NAME, NAME, &passphrase()).await.unwrap();
    assert!(objects(&*store, "").await.is_empty());
}

#[tokio::test]
async fn a_key_file_is_a_passphrase() {
    let (dir, (store, _)) = (tempfile::tempdir().unwrap(), filled(&passphrase()).await);
    let file = dir.path().join("key");
    std::fs::write(&file, format!("{PASSPHRASE}\n")).unwrap();
    assert!(open(&store, &Credential::key_file(&file).unwrap()).await.unwrap().is_encrypted());
    for content in ["\n".to_owned(), "x".repeat(4_097)] {
        std::fs::write(&file, content).unwrap();
        assert!(Credential::key_file(&file).unwrap_err().message().contains("1 to 4096 bytes"));
    }
    assert!(Credential::key_file(dir.path()).unwrap_err().message().contains("regular file"));
}

fn golden() -> (PathBuf, Arc<dyn Store>) {
    let dir = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("tests/data/encrypted");
    std::fs::create_dir_all(&dir).unwrap();
    let store = LocalStore::open(&dir, &LocalAccess { roots: vec![dir.clone()], ..LocalAccess::default() }).unwrap();
    (dir, Arc::new(store))
}

#[tokio::test]
async fn the_golden_repository_is_still_read() {
    let repository = open(&golden().1, &passphrase()).await.unwrap();
    sample::check(&repository).await.unwrap();
    assert!(repository.check_keys().await.unwrap().is_empty());
}

#[tokio::test]
#[ignore = "writes the fixture, once"]
async fn write_the_golden_repository() {
    let (dir, store) = golden();
    if !dir.join(ROOT).exists() {
        fill(store, &passphrase()).await;
    }
}

//! Fuzzes the parsers, and stops the commands at each of their requests. The repositories come from
//! `tests/native/generate.py`, which shares no code with the product; the tests beside it run the program itself.

use super::format::info::{self, Product};
use super::format::{layout, tablet};
use super::meter::Meter;
use super::retention::Policy;
use super::run::Options;
use super::source::Source;
use super::vault::Catalog;
use super::{inspect, run, write_back};
use crate::cli::VerifyMode;
use crate::repository::backups::Choice;
use crate::repository::{Outcome, Verdict};
use bytes::Bytes;
use coffer_repo::period::Period;
use coffer_repo::{Remover, Repository};
use coffer_stdx::{Error, Result};
use coffer_store::faulty::{Call, Faulty};
use coffer_store::local::LocalStore;
use coffer_store::memory::MemoryStore;
use coffer_store::{LocalAccess, PutOptions, Store, from_bytes, read_all};
use futures::TryStreamExt;
use md5::Digest;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

type Files = BTreeMap<String, Bytes>;

fn in_workspace(path: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).with_file_name(path)
}

fn local(dir: &Path) -> Arc<dyn Store> {
    Arc::new(LocalStore::open(dir, &LocalAccess { roots: vec![PathBuf::from("/")], conf_dir: None }).unwrap())
}

async fn files(store: &dyn Store) -> Files {
    let (mut listing, mut all) = (store.list("").await.unwrap(), Files::new());
    while let Some(object) = listing.try_next().await.unwrap() {
        all.insert(object.path.clone(), read_all(store, &object.path, u64::MAX).await.unwrap());
    }
    all
}

async fn in_memory(files: &Files) -> Arc<dyn Store> {
    let store = MemoryStore::new();
    for (path, content) in files {
        store.put(path, from_bytes(content.clone()), PutOptions::default()).await.unwrap();
    }
    Arc::new(store)
}

/// The snapshots `snap_1` and `snap_2` of this layout, with the generator's further `options`.
async fn generate(layout: &str, options: &str) -> Files {
    let dir = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new("python3");
    command.arg(in_workspace("tests/native/generate.py")).arg(dir.path()).args([
        "--layout",
        layout,
        "--snapshots",
        "2",
    ]);
    assert!(command.args(options.split_whitespace()).output().unwrap().status.success());
    files(&*local(dir.path())).await
}

fn of_label(files: &Files, label: &str) -> Files {
    let is_its = |path: &str| path.contains(&format!("/__ss_{label}/"));
    files.iter().filter(|(path, _)| is_its(path)).map(|(path, content)| (path.clone(), content.clone())).collect()
}

fn has_info(files: &Files) -> bool {
    files.keys().any(|path| path.contains("/__info_"))
}

fn options(keep_last: Option<u32>, delete_source: bool) -> Options {
    let rules = Vec::from_iter(keep_last.map(|count| (Period::Snapshot, count)));
    let policy = Policy { rules, release_after_ms: None, zone: jiff::tz::TimeZone::UTC, now_ms: u64::MAX };
    Options {
        labels: Vec::new(),
        policy,
        delete_after_ms: delete_source.then_some(0),
        dry_run: false,
        declared: Default::default(),
        read_back_ms: None,
        max_age_ms: None,
        ignored: Vec::new(),
        taken: Vec::new(),
        verifies_taken: false,
    }
}

async fn vault(source: &Arc<dyn Store>, vault: &Repository, options: &Options) -> Result<Outcome> {
    let source = Source::open(Arc::clone(source), None, Meter::new()).await?;
    Ok(Box::pin(run::run(&source, vault, options)).await?.into_outcome(false))
}

async fn restore(vault: &Repository, label: &str, store: &Arc<dyn Store>) -> Result<Outcome> {
    let (store, location) = (Arc::clone(store), "file:///".to_owned());
    let target = write_back::Target {
        store,
        location,
        properties: BTreeMap::new(),
        repository: None,
        only_needed: false,
        dry_run: false,
    };
    let choice = Choice { label, timestamp: None, source: None };
    let stored = write_back::choose(vault, &Catalog::read(vault).await?, choice).await?;
    Box::pin(write_back::run(vault, &write_back::Plan::of_snapshot(stored, &[])?, &target, &Meter::new())).await
}

async fn restored(vault: &Repository, label: &str) -> Files {
    let store = in_memory(&Files::new()).await;
    restore(vault, label, &store).await.unwrap();
    of_label(&files(&*store).await, label)
}

async fn new_vault(store: &Arc<dyn Store>) -> Repository {
    Repository::create(Arc::clone(store), "vault", 0).await.unwrap().0
}

/// Like kill -9: once `writes_left` is used up, no further request reaches the store.
fn dying(store: &Arc<dyn Store>, writes_left: &Arc<AtomicI64>) -> Arc<dyn Store> {
    let left = Arc::clone(writes_left);
    Arc::new(Faulty::new(Arc::clone(store), move |call: &Call<'_>| {
        let cost = i64::from(["put", "delete", "rename"].contains(&call.operation));
        (left.fetch_sub(cost, Ordering::SeqCst) < cost).then(|| Error::cancelled("killed"))
    }))
}

const TINY: &str = "--bulk 1 2 1 --file-bytes 64";

#[tokio::test]
async fn a_run_killed_at_any_write_loses_nothing_and_the_next_one_finishes() {
    let original = generate("starrocks-manifest", TINY).await;
    let (first, second) = (of_label(&original, "snap_1"), of_label(&original, "snap_2"));
    for writes in 0.. {
        let (source, storage) = (in_memory(&original).await, in_memory(&Files::new()).await);
        let (safe, left) = (new_vault(&storage).await, Arc::new(AtomicI64::new(writes)));
        let doomed = safe.through(dying(&storage, &left)).unwrap();
        let killed = vault(&dying(&source, &left), &doomed, &options(Some(2), true)).await;
        let now = files(&*source).await;
        assert_eq!(of_label(&now, "snap_2"), second, "{writes}");
        if has_info(&of_label(&now, "snap_1")) {
            assert!(first.iter().all(|(path, content)| now.get(path) == Some(content)), "{writes}");
        } else {
            assert_eq!(restored(&safe, "snap_1").await, first, "{writes}");
        }
        if left.load(Ordering::SeqCst) >= 0 {
            assert!(writes > 20 && killed.unwrap().verdict == Verdict::Done);
            return;
        }
        let again = vault(&source, &safe, &options(Some(2), true)).await.unwrap();
        assert_eq!(again.verdict, Verdict::Done, "{writes}: {}", again.text);
        assert_eq!(of_label(&files(&*source).await, "snap_1"), Files::new(), "{writes}");
        assert_eq!((restored(&safe, "snap_1").await, restored(&safe, "snap_2").await), (first.clone(), second.clone()));
        // Once the killed run's leases have ended, nothing of it stays.
        let leases = files(&*storage).await.into_keys().filter(|path| path.contains("/leases/"));
        let ended_leases = leases.map(|path| layout::split_folder(&path).1.to_owned()).collect();
        safe.prune(&Remover { now_ms: 0, ended_leases }, false).await.unwrap();
        assert_eq!(files(&*storage).await.keys().filter(|path| path.contains("/packs/")).count(), 2, "{writes}");
    }
}

#[tokio::test]
async fn an_expiry_killed_at_any_write_is_finished_and_a_wanted_snapshot_is_stored_again() {
    let (original, storage) = (generate("doris-3", TINY).await, in_memory(&Files::new()).await);
    let safe = new_vault(&storage).await;
    vault(&in_memory(&original).await, &safe, &options(None, false)).await.unwrap();
    let (both, mut half_dropped) = (files(&*storage).await, 0);
    for writes in 0.. {
        let (source, storage) = (in_memory(&original).await, in_memory(&both).await);
        let left = Arc::new(AtomicI64::new(writes));
        let doomed = safe.through(dying(&storage, &left)).unwrap();
        vault(&source, &doomed, &options(Some(1), false)).await.ok();
        if left.load(Ordering::SeqCst) >= 0 {
            break;
        }
        let (safe, remains) =
            (safe.through(Arc::clone(&storage)).unwrap(), of_label(&files(&*storage).await, "snap_1"));
        if has_info(&remains) && remains.keys().any(|path| path.contains("/__drop_")) {
            half_dropped += 1;
            let refusal = restore(&safe, "snap_1", &in_memory(&Files::new()).await).await.err().unwrap();
            assert!(refusal.message().contains("finishes the drop"), "{refusal}");
            let dry = vault(&source, &safe, &Options { dry_run: true, ..options(None, true) }).await.unwrap();
            assert_eq!(dry.json["snapshots"][0]["action"], "stored", "{}", dry.text);
            assert_eq!(of_label(&files(&*storage).await, "snap_1"), remains);
        }
        let again = vault(&source, &safe, &options(None, true)).await.unwrap();
        assert_eq!(again.verdict, Verdict::Done, "{writes}: {}", again.text);
        assert_eq!(of_label(&files(&*source).await, "snap_1"), Files::new(), "{writes}: {}", again.text);
        assert_eq!(restored(&safe, "snap_1").await, of_label(&original, "snap_1"), "{writes}");
        assert!(!files(&*storage).await.keys().any(|path| path.contains("/__drop_")), "{writes}");
    }
    assert!(half_dropped > 0);
}

#[tokio::test]
async fn a_half_dropped_snapshot_replaces_no_older_one_even_while_its_drop_cannot_be_finished() {
    let (original, storage) = (generate("doris-3", TINY).await, in_memory(&Files::new()).await);
    let safe = new_vault(&storage).await;
    vault(&in_memory(&original).await, &safe, &options(None, false)).await.unwrap();
    let is_newer_info = |call: &Call<'_>| call.operation == "delete" && call.path.contains("/__ss_snap_2/__info_");
    let refusing =
        Faulty::new(Arc::clone(&storage), move |call: &Call<'_>| is_newer_info(call).then(|| Error::denied("no")));
    let refusing = safe.through(Arc::new(refusing)).unwrap();
    let newer = Catalog::read(&safe).await.unwrap().stored.pop().unwrap().id;
    refusing.expire_snapshot(&newer, &Remover::default(), &|| Ok(())).await.unwrap_err();

    let source =
        in_memory(&original.clone().into_iter().filter(|(path, _)| !path.contains("/__ss_snap_2/")).collect()).await;
    let stuck = vault(&source, &refusing, &options(Some(1), false)).await.unwrap();
    assert!(stuck.verdict != Verdict::Done && stuck.text.contains("cannot be finished"), "{}", stuck.text);
    assert_eq!(vault(&source, &safe, &options(Some(1), false)).await.unwrap().verdict, Verdict::Done);
    assert_eq!(safe.labels().await.unwrap(), ["snap_1"]);
    assert_eq!(restored(&safe, "snap_1").await, of_label(&original, "snap_1"));
}

#[tokio::test]
async fn nothing_is_deleted_while_the_verification_results_are_unreadable() {
    use coffer_repo::verify::{Depth, Request, Scope, Selection};
    let (original, storage) = (generate("doris-3", TINY).await, in_memory(&Files::new()).await);
    let (source, safe) = (in_memory(&original).await, new_vault(&storage).await);
    vault(&source, &safe, &options(None, false)).await.unwrap();
    let everything = Request { scope: Scope::Repository, depth: Depth::Full, selection: Selection::All };
    safe.verify_and_record(&everything, &()).await.unwrap();
    let record = files(&*storage).await.into_keys().find(|path| path.contains("/verification/")).unwrap();
    storage.put(&record, from_bytes(Bytes::from_static(b"rot")), PutOptions::default()).await.unwrap();

    let refused = vault(&source, &safe, &options(Some(1), true)).await.unwrap();
    assert!(refused.verdict != Verdict::Done && refused.text.contains("verify --record"), "{}", refused.text);
    assert_eq!((files(&*source).await, safe.labels().await.unwrap().len()), (original, 2));
    safe.verify_and_record(&everything, &()).await.unwrap();
    assert_eq!(vault(&source, &safe, &options(Some(1), true)).await.unwrap().verdict, Verdict::Done);
    assert_eq!(safe.labels().await.unwrap(), ["snap_2"]);
}

#[tokio::test]
async fn a_deletion_that_the_storage_refuses_halfway_is_reported() {
    let (source, safe) =
        (in_memory(&generate("doris-3", TINY).await).await, new_vault(&in_memory(&Files::new()).await).await);
    let refuse = |call: &Call<'_>| {
        (call.operation == "delete" && call.path.contains(".dat.")).then(|| Error::denied("not yours"))
    };
    let guarded: Arc<dyn Store> = Arc::new(Faulty::new(source, refuse));
    let outcome = vault(&guarded, &safe, &options(Some(1), true)).await.unwrap();
    assert_eq!((outcome.verdict, &outcome.json["source"][0]["action"]), (Verdict::Failed, &"kept".into()));
    assert_eq!(safe.labels().await.unwrap(), ["snap_1", "snap_2"]);
}

#[tokio::test]
async fn a_copy_of_a_label_under_another_name_replaces_nothing() {
    let mut original = generate("doris-3", TINY).await;
    let second = of_label(&original, "snap_2");
    original.extend(second.iter().map(|(path, content)| (path.replace("snap_2", "snap_2_bak"), content.clone())));
    let (source, safe) = (in_memory(&original).await, new_vault(&in_memory(&Files::new()).await).await);
    let outcome = vault(&source, &safe, &options(Some(1), true)).await.unwrap();
    assert!(
        outcome.verdict == Verdict::Failed && outcome.text.contains("rename the folder to __ss_snap_2"),
        "{}",
        outcome.text
    );
    assert_eq!((of_label(&files(&*source).await, "snap_2"), restored(&safe, "snap_2").await), (second.clone(), second));
}

#[tokio::test]
async fn a_damaged_snapshot_stays_refused_after_a_later_one_with_the_same_file_is_stored() {
    let mut original = generate("doris-3", TINY).await;
    let (_, segment) =
        original.iter_mut().find(|(path, _)| path.contains("/__ss_snap_1/") && path.contains(".dat.")).unwrap();
    *segment = vec![0; segment.len()].into();
    let (source, safe) = (in_memory(&original).await, new_vault(&in_memory(&Files::new()).await).await);
    for _ in 0..2 {
        assert_eq!(vault(&source, &safe, &options(None, true)).await.unwrap().verdict, Verdict::Damaged);
        assert_eq!(
            (safe.labels().await.unwrap(), files(&*source).await),
            (vec!["snap_2".to_owned()], original.clone())
        );
    }
}

#[tokio::test]
async fn a_snapshot_that_gains_a_file_is_stored_again_and_replaces_its_copy() {
    let source = in_memory(&generate("starrocks-3.3", TINY).await).await;
    let safe = new_vault(&in_memory(&Files::new()).await).await;
    vault(&source, &safe, &options(Some(1), false)).await.unwrap();
    let segment = of_label(&files(&*source).await, "snap_2").into_keys().find(|path| path.contains(".dat.")).unwrap();
    let index = format!("{}_5.vi.{:032x}", segment.split(".dat.").next().unwrap(), layout::EMPTY_MD5);
    source.put(&index, from_bytes(""), PutOptions::default()).await.unwrap();
    for _ in 0..2 {
        assert_eq!(vault(&source, &safe, &options(Some(1), false)).await.unwrap().verdict, Verdict::Done);
        assert_eq!(restored(&safe, "snap_2").await, of_label(&files(&*source).await, "snap_2"));
        assert_eq!(safe.labels().await.unwrap().len(), 1);
    }
}

/// Changes the first byte of the stored copy of a segment that only `snap_2` has.
async fn rot_newest_segment(storage: &dyn Store, original: &Files) {
    let first = of_label(original, "snap_1");
    let is_new =
        |(path, content): &(&String, &Bytes)| path.contains(".dat.") && !first.values().any(|old| old == *content);
    let segment = original.iter().find(is_new).unwrap().1;
    for (path, pack) in files(storage).await.into_iter().filter(|(path, _)| path.contains("/packs/")) {
        if let Some(at) = pack.windows(segment.len()).position(|window| window == segment) {
            let rotten = [&pack[..at], &[!pack[at]], &pack[at + 1..]].concat();
            storage.put(&path, from_bytes(rotten), PutOptions::default()).await.unwrap();
        }
    }
}

#[tokio::test]
async fn rot_in_the_newest_copy_keeps_an_older_snapshot_that_shares_its_pack() {
    let original = generate("doris-3", TINY).await;
    let (source, storage) = (in_memory(&original).await, in_memory(&Files::new()).await);
    let safe = new_vault(&storage).await;
    for label in ["snap_2", "snap_1"] {
        vault(&source, &safe, &Options { labels: vec![label.to_owned()], ..options(None, false) }).await.unwrap();
    }
    rot_newest_segment(&*storage, &original).await;
    let healing = vault(&source, &safe, &options(Some(1), false)).await.unwrap();
    assert!(healing.text.contains("warning: repaired"), "{}", healing.text);
    assert_eq!(restored(&safe, "snap_1").await, of_label(&original, "snap_1"));
    assert_eq!(vault(&source, &safe, &options(Some(1), false)).await.unwrap().verdict, Verdict::Done);
    assert_eq!(restored(&safe, "snap_2").await, of_label(&original, "snap_2"));
    assert_eq!(safe.labels().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_missing_pack_is_reported_although_the_vault_is_too_full_to_record_it() {
    let (source, storage) = (in_memory(&generate("doris-3", TINY).await).await, in_memory(&Files::new()).await);
    let safe = new_vault(&storage).await;
    vault(&source, &safe, &options(None, false)).await.unwrap();
    storage.delete("__coffer_repository_vault/packs", true).await.unwrap();
    let full = Faulty::new(storage, |call: &Call<'_>| (call.operation == "put").then(|| Error::no_space("full")));
    let outcome = vault(&source, &safe.through(Arc::new(full)).unwrap(), &options(None, false)).await.unwrap();
    assert_eq!(outcome.verdict, Verdict::Damaged, "{}", outcome.text);
}

#[tokio::test]
async fn a_write_back_killed_at_any_write_has_no_info_until_it_is_whole() {
    let original = generate("doris-3", TINY).await;
    let (safe, wanted) = (new_vault(&in_memory(&Files::new()).await).await, of_label(&original, "snap_2"));
    vault(&in_memory(&original).await, &safe, &options(None, false)).await.unwrap();
    for writes in 0.. {
        let (target, left) = (in_memory(&Files::new()).await, Arc::new(AtomicI64::new(writes)));
        let killed = restore(&safe, "snap_2", &dying(&target, &left)).await;
        let now = files(&*target).await;
        assert!(!has_info(&now) || wanted.iter().all(|(path, content)| now.get(path) == Some(content)), "{writes}");
        assert_eq!(restore(&safe, "snap_2", &target).await.is_ok(), killed.is_err(), "{writes}");
        assert_eq!(of_label(&files(&*target).await, "snap_2"), wanted, "{writes}");
        if killed.is_ok() {
            assert!(writes > 10);
            return;
        }
    }
}

#[tokio::test]
async fn no_single_lost_or_changed_file_passes_a_full_check() {
    for layout in ["doris-2.1", "starrocks-2.5", "starrocks-manifest"] {
        let mut original = generate(layout, "--file-bytes 64").await;
        original.retain(|path, _| !path.contains("/__ss_snap_1/"));
        // A lost info looks like a running backup, and a manifest is optional and has no MD5.
        let is_checked = |path: &&String| !path.contains("/__info_") && !path.ends_with(layout::TABLET_MANIFEST);
        let store = in_memory(&original).await;
        let verdict = async || {
            let source = Source::open(Arc::clone(&store), None, Meter::new()).await.unwrap();
            inspect::run(&source, &[], Some(VerifyMode::Full)).await.unwrap().verdict
        };
        for path in original.keys().filter(is_checked) {
            store.delete(path, false).await.unwrap();
            assert_eq!(verdict().await, Verdict::Damaged, "{layout}: without {path}");
            let changed = [b"x", &original[path][1..]].concat();
            store.put(path, from_bytes(changed), PutOptions::default()).await.unwrap();
            assert_eq!(verdict().await, Verdict::Damaged, "{layout}: changed {path}");
            store.put(path, from_bytes(original[path].clone()), PutOptions::default()).await.unwrap();
        }
        assert_eq!(verdict().await, Verdict::Done);
    }
}

/// Changes, inserts, removes or repeats some bytes.
fn mutate(random: &mut StdRng, bytes: &mut Vec<u8>) {
    for _ in 0..random.random_range(1..4) {
        let start = random.random_range(0..=bytes.len());
        let end = bytes.len().min(start + random.random_range(0..12));
        let new = match random.random_range(0..5) {
            0 => Vec::new(),
            1 => vec![0xff; end - start],
            2 => bytes[start..end].repeat(3),
            3 => b"\"/../9999999999999999999\\u001b{[".iter().copied().filter(|_| random.random_bool(0.3)).collect(),
            _ => (start..end).map(|_| random.random()).collect(),
        };
        bytes.splice(start..end, new);
    }
}

/// Corrects the sizes and the checksum, so that a mutation reaches the message.
fn seal(bytes: &mut [u8], name: &str) {
    let size = bytes.len();
    if name.contains(".hdr.") && size >= 40 {
        let adler = adler2::adler32_slice(&bytes[40..]);
        bytes[12..20].copy_from_slice(&(size as u64).to_le_bytes());
        bytes[24..32].copy_from_slice(&(size as u64 - 40).to_le_bytes());
        bytes[32..36].copy_from_slice(&adler.to_le_bytes());
    } else if name.starts_with("meta.") && size >= 8 {
        bytes[size - 8..].copy_from_slice(&(size as u64).to_be_bytes());
    }
}

#[tokio::test]
async fn parsers_survive_mutated_input_and_yield_only_safe_names() {
    let mut samples = generate("doris-3", "--file-bytes 64").await;
    samples.extend(generate("starrocks-manifest", "--file-bytes 64").await);
    let samples: Vec<_> =
        samples.iter().filter(|(path, _)| !path.contains(".dat.") && !path.contains(".idx.")).collect();
    let (infos, mut parsed) = (Vec::from_iter(samples.iter().filter(|(path, _)| path.contains("/__info_"))), [0; 3]);
    for seed in coffer_stdx::testing::seeds(4_000) {
        let random = &mut StdRng::seed_from_u64(seed);
        let (path, content) = match seed % 4 {
            0 => *infos[random.random_range(0..infos.len())],
            _ => samples[random.random_range(0..samples.len())],
        };
        let ((folder, name), mut bytes, mut odd_name) =
            (layout::split_folder(path), content.to_vec(), path.clone().into_bytes());
        mutate(random, &mut bytes);
        seal(&mut bytes, name);
        let id = folder.rsplit('_').next().and_then(|id| id.parse().ok()).unwrap_or(0);
        let headers = [tablet::parse_header(&bytes, id, Product::StarRocks), tablet::parse_primary_key_header(&bytes)];
        let mut files = tablet::column_files(&bytes);
        files.extend(tablet::parse_manifest(&bytes).unwrap_or_default().into_iter().map(str::to_owned));
        for (kind, header) in headers.into_iter().enumerate() {
            parsed[kind] += u32::from(header.is_ok());
            files.extend(header.unwrap_or_default().files);
        }
        assert!(files.iter().all(|file| !file.contains('/') && file != ".."), "seed {seed}");
        if let Ok(found) = info::parse(bytes.clone(), "") {
            parsed[2] += 1;
            assert!(found.backup.tables.iter().all(|table| !table.name.contains(char::is_control)), "seed {seed}");
        }
        info::name_in_repo_info(&bytes);
        mutate(random, &mut odd_name);
        let odd_name = String::from_utf8_lossy(&odd_name);
        let (folder, name) = layout::split_folder(&odd_name);
        layout::TabletPath::parse(&folder[folder.find(layout::CONTENT).unwrap_or(0)..]);
        assert!(
            layout::info_timestamp(name)
                .is_none_or(|time| time.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit()))
        );
    }
    assert!(parsed.iter().all(|count| *count > 0), "{parsed:?}");
}

#[test]
fn column_files_are_found_in_any_message() {
    let name = format!("{}_0_5_0.cols", "0a".repeat(24));
    for before in [&b"\x12\x3b"[..], b"\x12\x39", b"", b"_"] {
        let message = [before, name.as_bytes(), b"\x18\x01 short_0.cols"].concat();
        assert_eq!(Vec::from_iter(tablet::column_files(&message)), [name.as_str()]);
    }
}

#[tokio::test]
async fn empty_files_and_files_beyond_the_size_of_a_request_or_a_pack_come_back() {
    let mut original = generate("doris-3", TINY).await;
    let folder = original
        .keys()
        .find(|path| path.contains("/__ss_snap_2/__meta"))
        .map(|path| layout::split_folder(path).0.to_owned());
    for (name, bytes) in [("empty", 0), ("void", 0), ("large", 5 << 20), ("huge", 65 << 20)] {
        original.insert(format!("{}/{name}", folder.as_ref().unwrap()), vec![name.as_bytes()[0]; bytes].into());
    }
    let (source, safe) = (in_memory(&original).await, new_vault(&in_memory(&Files::new()).await).await);
    assert_eq!(vault(&source, &safe, &options(None, false)).await.unwrap().verdict, Verdict::Done);
    assert!(restored(&safe, "snap_2").await == of_label(&original, "snap_2"));
    let request = coffer_repo::verify::Request {
        scope: coffer_repo::verify::Scope::Repository,
        depth: coffer_repo::verify::Depth::Full,
        selection: coffer_repo::verify::Selection::All,
    };
    assert_eq!(safe.verify(&request, &()).await.unwrap().findings, []);
}

#[tokio::test]
async fn the_golden_vault_is_written_back_whole() {
    let golden = in_memory(&files(&*local(&in_workspace("repo/tests/data/v7"))).await).await;
    let safe = Repository::open(golden, "vault").await.unwrap();
    for label in ["snap_1", "snap_2"] {
        let files = restored(&safe, label).await;
        let listed = files
            .iter()
            .find(|(path, _)| path.contains("/__info_"))
            .map(|(_, info)| String::from_utf8_lossy(info))
            .unwrap();
        assert_eq!(
            files.len(),
            listed.matches(".dat.").count() + listed.matches(".hdr.").count() + listed.matches(".idx.").count() + 2
        );
        for (path, content) in &files {
            let md5 = u128::from_be_bytes(md5::Md5::digest(content).into());
            assert!(path.ends_with(&format!(".{md5:032x}")), "{path}");
        }
    }
}

#[tokio::test]
#[ignore = "writes the golden vault, which only a new format version needs"]
async fn write_the_golden_vault() {
    let dir = in_workspace("repo/tests/data/v7");
    assert!(!dir.exists());
    vault(&in_memory(&generate("doris-3", TINY).await).await, &new_vault(&local(&dir)).await, &options(None, false))
        .await
        .unwrap();
}

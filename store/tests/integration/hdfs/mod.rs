//! Tests of the HDFS store. Tests that stop processes, enter safe mode or need several DataNodes start their own cluster.

mod a_bad_network;
mod a_loss_unnoticed;
mod refusals;

use bytes::Bytes;
use coffer_proto::v1::StorageSpec;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::hdfs::HdfsStore;
use coffer_store::suite::Suite;
use coffer_store::{Budget, ByteStream, LocalAccess, ObjectInfo, PutOptions, Store, from_bytes, open, read_all};
use coffer_test_servers::Hdfs;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::time::{Duration, Instant};

const ANY: PutOptions = PutOptions { create_new: false, length_hint: None };
/// Timeout for any call, generous enough for slow machines.
const TIMEOUT: Duration = Duration::from_secs(150);
const THREE_DATANODES: &str = "simple --datanodes 3";

fn store_at(address: &str, folder: &str, properties: &[(&str, &str)]) -> Result<Arc<dyn Store>> {
    let properties = properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let location = format!("hdfs://{address}{folder}");
    open(&StorageSpec { location, properties, ..StorageSpec::default() }, &LocalAccess::default())
}

fn store(hdfs: &Hdfs, folder: &str, properties: &[(&str, &str)]) -> Result<Arc<dyn Store>> {
    store_at(hdfs.fact("nn1"), folder, properties)
}

/// Pseudo-random bytes that do not repeat at short intervals.
fn pattern(length: usize) -> Bytes {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes.into()
}

/// Puts an object and retries transient failures, as real callers do.
async fn put_with_retries(store: &dyn Store, path: &str, body: impl Fn() -> ByteStream) -> Result<ObjectInfo> {
    let begun = Instant::now();
    loop {
        match store.put(path, body(), ANY).await {
            Err(error) if error.kind().is_transient() && begun.elapsed() < TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            outcome => return outcome,
        }
    }
}

async fn names(store: &dyn Store) -> Result<Vec<String>> {
    let listed: Vec<ObjectInfo> = store.list("").await?.try_collect().await?;
    Ok(listed.into_iter().map(|info| info.path).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hdfs_passes_the_contract_suite() -> Result<()> {
    let Some(hdfs) = &Hdfs::shared("hdfs_passes_the_contract_suite")? else { return Ok(()) };
    // The big object spans several blocks. Smaller blocks would be flaky: HDFS allocates a block only after the
    // second-to-last one is reported, and a busy DataNode may report too late.
    let properties = [("username", "root"), ("dfs.replication", "2"), ("dfs.blocksize", "16m")];
    let contract = store(hdfs, "/contract/r", &properties)?;
    let stranger = store(hdfs, "/contract/r", &[("username", "bob")])?;
    contract.put("one", from_bytes("x"), ANY).await?;
    let shown = hdfs.tell("web GET /contract/r/one op=GETFILESTATUS")?;
    assert!(shown.contains("\"replication\":2") && shown.contains("\"blockSize\":16777216"), "{shown}");
    contract.delete("one", false).await?;
    Suite::new(contract, "suite").denied(stranger, false).run().await?;
    // The location may also be the HDFS root, and the Hadoop configuration may come from `conf_dir`.
    let conf = tempfile::tempdir()?;
    std::fs::copy(format!("{}/core-site.xml", hdfs.fact("conf")), conf.path().join("core-site.xml"))?;
    let site = "<configuration><property><name>dfs.replication</name><value>3</value></property></configuration>";
    std::fs::write(conf.path().join("hdfs-site.xml"), site)?;
    let access = LocalAccess { conf_dir: Some(conf.path().into()), ..LocalAccess::default() };
    let spec = StorageSpec { location: "hdfs:///".to_owned(), ..StorageSpec::default() };
    let root = open(&spec, &access)?;
    root.put("at-the-root/a b", from_bytes("x"), ANY).await?;
    assert_eq!(read_all(&*root, "at-the-root/a b", 1).await?, "x");
    let shown = hdfs.tell("web GET /at-the-root/a\\ b op=GETFILESTATUS")?;
    assert!(shown.contains("\"replication\":3"), "dfs.replication of the folder's hdfs-site.xml: {shown}");
    root.delete("at-the-root", true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_datanode_death_during_a_write_loses_no_data() -> Result<()> {
    let Some(hdfs) = &Hdfs::start("a_datanode_death_during_a_write_loses_no_data", THREE_DATANODES)? else {
        return Ok(());
    };
    for replication in ["3", "1"] {
        let store = store(hdfs, "/dying", &[("username", "root"), ("dfs.replication", replication)])?;
        let bytes = pattern(24 << 20);
        let (ask, mut asked) = tokio::sync::mpsc::unbounded_channel();
        let (done, after) = tokio::sync::watch::channel(false);
        let body = || -> ByteStream {
            let (bytes, ask, after) = (bytes.clone(), ask.clone(), after.clone());
            let pieces = stream::iter((0..24).map(move |at| bytes.slice(at << 20..(at + 1) << 20)).enumerate());
            let pieces = pieces.then(move |(at, piece)| {
                let (ask, mut after) = (ask.clone(), after.clone());
                async move {
                    if at == 8 {
                        let _ = ask.send(());
                        let _ = after.wait_for(|done| *done).await;
                    }
                    Ok(piece)
                }
            });
            pieces.boxed()
        };
        // With three replicas the put survives without a retry. With one, the DataNode's death loses bytes that the
        // client no longer buffers, so the caller must retry.
        let put = async {
            match replication {
                "3" => store.put("object", body(), ANY).await,
                _ => put_with_retries(&*store, "object", body).await,
            }
        };
        let kill = async {
            asked.recv().await;
            // With three replicas, kill one DataNode. With one, kill two of the three DataNodes that may hold it.
            hdfs.tell("kill dn1").unwrap();
            if replication == "3" {
                assert!(names(&*store).await.unwrap().is_empty(), "nothing is visible before the end");
            } else {
                hdfs.tell("kill dn2").unwrap();
            }
            done.send(true).unwrap();
        };
        let (put, ()) = tokio::join!(put, kill);
        assert_eq!(put?.bytes, bytes.len() as u64);
        // Write more files while the NameNode still lists the dead DataNodes.
        for name in 0..4 {
            put_with_retries(&*store, &format!("more/{name}"), || from_bytes(pattern(100_000))).await?;
        }
        assert_eq!(read_all(&*store, "object", u64::MAX).await?, bytes);
        hdfs.tell("start dn1")?;
        if replication == "1" {
            hdfs.tell("start dn2")?;
        }
        store.delete("object", false).await?;
        store.delete("more", true).await?;
        assert!(names(&*store).await?.is_empty());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_fails_over_to_another_replica() -> Result<()> {
    let Some(hdfs) = &Hdfs::start("a_read_fails_over_to_another_replica", THREE_DATANODES)? else { return Ok(()) };
    let store = store(hdfs, "/reading", &[("username", "root"), ("dfs.replication", "2")])?;
    let bytes = pattern(24 << 20);
    put_with_retries(&*store, "object", || from_bytes(bytes.clone())).await?;
    let mut body = store.get("object", None).await?;
    let mut read = body.try_next().await?.unwrap().to_vec();
    hdfs.tell("kill dn2")?;
    while let Some(chunk) = body.try_next().await? {
        read.extend_from_slice(&chunk);
    }
    assert!(read == bytes, "{} bytes that differ", read.len());
    hdfs.tell("start dn2")?;
    store.delete("object", false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejections_name_the_user_the_cause_and_the_remedy() -> Result<()> {
    let Some(hdfs) = &Hdfs::start("rejections_name_the_user_the_cause_and_the_remedy", "simple")? else {
        return Ok(());
    };
    hdfs.tell("web PUT /private op=MKDIRS&permission=700")?;
    hdfs.folder("/quota")?;
    hdfs.tell("admin -setSpaceQuota 1m /quota")?;
    let namenode = hdfs.fact("nn1");
    let says = |error: Error, kind: ErrorKind, parts: &[&str]| {
        assert_eq!(error.kind(), kind, "{error}");
        for part in parts.iter().chain([&namenode]) {
            assert!(error.message().contains(part), "{part}: {error}");
        }
    };
    let alice = store(hdfs, "/private", &[("username", "alice")])?;
    let error = alice.put("a", from_bytes("x"), ANY).await.unwrap_err();
    says(error, ErrorKind::Denied, &["Permission denied: user=alice", "property username", "/private/a"]);
    says(names(&*alice).await.unwrap_err(), ErrorKind::Denied, &["list hdfs://", "user=alice"]);
    let quota = store(hdfs, "/quota", &[("username", "alice"), ("dfs.replication", "1")])?;
    let error = quota.put("a", from_bytes(pattern(3 << 20)), ANY).await.unwrap_err();
    says(error, ErrorKind::NoSpace, &["quota exceeded", "/quota"]);
    assert!(names(&*quota).await?.is_empty());
    // The folder itself counts towards its name quota.
    hdfs.folder("/names")?;
    hdfs.tell("admin -setQuota 2 /names")?;
    let few = store(hdfs, "/names", &[("username", "alice"), ("dfs.replication", "1")])?;
    few.put("a", from_bytes("x"), ANY).await?;
    let error = few.put("b", from_bytes("x"), ANY).await.unwrap_err();
    says(error, ErrorKind::NoSpace, &["quota exceeded", "/names"]);
    assert_eq!(names(&*few).await?, ["a"]);
    hdfs.tell("admin -safemode enter")?;
    let error = quota.put("b", from_bytes(""), ANY).await.unwrap_err();
    hdfs.tell("admin -safemode leave")?;
    says(error, ErrorKind::Unavailable, &["safe mode", "-safemode get"]);
    // Using an object as a folder fails and leaves the object intact.
    let root = store(hdfs, "/quota", &[("username", "root")])?;
    root.put("object", from_bytes(""), ANY).await?;
    let error = root.put("object/a", from_bytes(""), ANY).await.unwrap_err();
    says(error, ErrorKind::Invalid, &["/quota/object"]);
    assert_eq!(names(&*root).await?, ["object"]);
    // A common mistake: the web UI port instead of the RPC port.
    let web = store_at(hdfs.fact("nn1_http"), "/x", &[])?;
    let error = expect_error(web.stat("a")).await;
    assert!(error.message().contains(hdfs.fact("nn1_http")) && error.message().contains("fs.defaultFS"), "{error}");
    Ok(())
}

/// Returns the error of a call that must fail without hanging.
async fn expect_error<T: std::fmt::Debug>(call: impl Future<Output = Result<T>>) -> Error {
    tokio::time::timeout(TIMEOUT, call).await.expect("the call hangs").unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namenode_that_is_dead_or_silent_is_named_in_time() -> Result<()> {
    let Some(hdfs) = &Hdfs::start("a_namenode_that_is_dead_or_silent_is_named_in_time", "simple")? else {
        return Ok(());
    };
    let dead = store_at("127.0.0.1:1", "/x", &[])?;
    let error = expect_error(names(&*dead)).await;
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.message().contains("127.0.0.1:1") && error.message().contains("nothing listens"), "{error}");
    let unknown = store_at("no-such-host.invalid", "/x", &[])?;
    let error = expect_error(unknown.put("a", from_bytes("x"), ANY)).await;
    assert!(
        error.message().contains("no-such-host.invalid:8020") && error.message().contains("dfs.nameservices"),
        "{error}"
    );

    let store = store(hdfs, "/silent", &[("username", "root")])?;
    store.put("a", from_bytes("x"), ANY).await?;
    hdfs.tell("pause nn1")?;
    let error = expect_error(store.stat("a")).await;
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    assert!(error.message().contains(hdfs.fact("nn1")) && error.message().contains("no answer within"), "{error}");
    hdfs.tell("resume nn1")?;
    assert_eq!(store.stat("a").await?.bytes, 1);
    store.delete("a", false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_datanode_that_cannot_be_reached_is_named_with_what_to_set() -> Result<()> {
    let Some(hdfs) = &Hdfs::start("a_datanode_that_cannot_be_reached_is_named_with_what_to_set", THREE_DATANODES)?
    else {
        return Ok(());
    };
    let store = store(hdfs, "/unreachable", &[("username", "root"), ("dfs.replication", "1")])?;
    // Kill all DataNodes before the NameNode notices, which looks the same as unreachable DataNodes.
    for name in ["dn1", "dn2", "dn3"] {
        hdfs.tell(&format!("kill {name}"))?;
    }
    let error = expect_error(store.put("a", from_bytes(pattern(100_000)), ANY)).await;
    for name in ["dn1", "dn2", "dn3"] {
        hdfs.tell(&format!("start {name}"))?;
    }
    assert!(error.kind().is_transient() || error.kind() == ErrorKind::NoSpace, "{error}");
    // The error names the DataNode, unless the NameNode has already marked them all dead.
    assert!(error.message().contains("cannot be reached") || error.message().contains("minReplication"), "{error}");
    // The failed put leaves nothing behind, not even the location folder that it created.
    assert!(!hdfs.tell("web GET / op=LISTSTATUS")?.contains("unreachable"));
    put_with_retries(&*store, "a", || from_bytes("x")).await?;
    store.delete("a", false).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_temporary_files_are_removed_after_a_week() -> Result<()> {
    let Some(hdfs) = &Hdfs::shared("abandoned_temporary_files_are_removed_after_a_week")? else { return Ok(()) };
    let around = store(hdfs, "/left", &[("username", "root")])?;
    let now = coffer_stdx::time::now_ms();
    for (name, age_days) in [("old", 8), ("young", 6)] {
        around.put(&format!("r/deep/{name}"), from_bytes("half"), ANY).await?;
        let left = format!("/left/r/deep/.coffer-tmp-{name}");
        hdfs.tell(&format!("web PUT /left/r/deep/{name} op=RENAME&destination={left}"))?;
        let began = now - age_days * 24 * 3_600_000;
        hdfs.tell(&format!("web PUT {left} op=SETTIMES&modificationtime={began}&accesstime={began}"))?;
    }
    let store = store(hdfs, "/left/r", &[("username", "root")])?;
    store.put("a", from_bytes("x"), ANY).await?;
    let begun = Instant::now();
    loop {
        let left = hdfs.tell("web GET /left/r/deep op=LISTSTATUS")?;
        assert!(left.contains(".coffer-tmp-young"), "a put may take days: {left}");
        if !left.contains(".coffer-tmp-old") {
            break;
        }
        assert!(begun.elapsed() < TIMEOUT, "the temporary file stays");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(names(&*store).await?, ["a"]);
    around.delete("r", true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sweep_skips_forbidden_files_and_works_in_small_steps() -> Result<()> {
    let Some(hdfs) = &Hdfs::shared("sweeping_goes_on_after_what_it_may_not_remove")? else { return Ok(()) };
    hdfs.folder("/swept")?;
    let root = store(hdfs, "/swept", &[("username", "root")])?;
    let folders = ["a", "b/c", "b/d", "closed", "e"];
    for folder in folders {
        for name in ["1", "2", "3"] {
            root.put(&format!("{folder}/{name}"), from_bytes("half"), ANY).await?;
            let left = format!("/swept/{folder}/.coffer-tmp-{name}");
            hdfs.tell(&format!("web PUT /swept/{folder}/{name} op=RENAME&destination={left}"))?;
        }
        root.put(&format!("{folder}/object"), from_bytes("x"), ANY).await?;
    }
    // The other folders inherit the world-writable mode of their parent.
    hdfs.tell("web PUT /swept/closed op=SETPERMISSION&permission=755")?;
    hdfs.tell("web PUT /swept/d-hidden op=MKDIRS&permission=700")?;
    let properties = [("username".to_owned(), "alice".to_owned())].into();
    let location = format!("hdfs://{}/swept", hdfs.fact("nn1"));
    let spec = StorageSpec { location, properties, ..StorageSpec::default() };
    let alice = HdfsStore::open(&spec, &LocalAccess::default(), &Budget::new(1 << 20))?;
    assert_eq!(alice.sweep(Duration::from_secs(3_600), 2).await?, 0, "a young file may be somebody's");
    assert_eq!(alice.sweep(Duration::ZERO, 2).await?, 12);
    for folder in folders {
        let left = hdfs.tell(&format!("web GET /swept/{folder} op=LISTSTATUS"))?;
        let (count, wanted) = (left.matches(".coffer-tmp-").count(), if folder == "closed" { 3 } else { 0 });
        assert!(count == wanted && left.contains("object"), "{folder}: {left}");
    }
    hdfs.tell("web DELETE /swept op=DELETE&recursive=true").map(drop)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_put_leaves_no_temporary_file() -> Result<()> {
    let Some(hdfs) = &Hdfs::shared("a_cancelled_put_leaves_no_temporary_file")? else { return Ok(()) };
    let store = store(hdfs, "/given-up", &[("username", "root")])?;
    store.put("kept", from_bytes("x"), ANY).await?;
    let (reached, mut waits) = tokio::sync::mpsc::channel(1);
    let body = stream::once(async { Ok(pattern(3 << 20)) }).chain(stream::once(async move {
        let _ = reached.send(()).await;
        std::future::pending().await
    }));
    let writer = Arc::clone(&store);
    let put = tokio::spawn(async move { writer.put("deep/a", body.boxed(), ANY).await });
    waits.recv().await.unwrap();
    put.abort();
    let begun = Instant::now();
    while hdfs.tell("web GET /given-up op=LISTSTATUS")?.contains("deep") {
        assert!(begun.elapsed() < TIMEOUT, "the temporary file stays");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    store.delete("kept", false).await
}

/// The client library decides this, and its later releases leave blocks in the DataNode's page cache.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_makes_the_datanode_sync_each_block() -> Result<()> {
    const BLOCKS: u64 = 2;
    let Some(hdfs) = &Hdfs::shared("a_put_makes_the_datanode_sync_each_block")? else { return Ok(()) };
    let syncs = || hdfs.tell("syncs").unwrap().trim().parse::<u64>().unwrap();
    let store = store(hdfs, "/synced", &[("username", "root"), ("dfs.blocksize", "1m")])?;
    let (before, begun) = (syncs(), Instant::now());
    store.put("one", from_bytes(pattern((BLOCKS as usize) << 20)), ANY).await?;
    while syncs() < before + BLOCKS {
        assert!(begun.elapsed() < TIMEOUT, "the DataNode synced {} of {BLOCKS} blocks", syncs() - before);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_and_directories_follow_the_umask() -> Result<()> {
    let Some(hdfs) = &Hdfs::shared("files_and_directories_follow_the_umask")? else { return Ok(()) };
    let store = store(hdfs, "/umask", &[("username", "root"), ("fs.permissions.umask-mode", "077")])?;
    store.put("a/one", from_bytes("x"), ANY).await?;
    store.put("a/two", from_bytes("x"), ANY).await?;
    store.rename("a/two", "b/two").await?;
    for (path, mode) in [("a", "700"), ("a/one", "600"), ("b", "700"), ("b/two", "600")] {
        let shown = hdfs.tell(&format!("web GET /umask/{path} op=GETFILESTATUS"))?;
        assert!(shown.contains(&format!("\"permission\":\"{mode}\"")), "{path}: {shown}");
    }
    Ok(())
}

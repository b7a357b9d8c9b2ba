//! The contract suite and broker-specific tests, run against stores accessed through brokers.

use bytes::Bytes;
use coffer_broker::Bound;
use coffer_broker::config::Config;
use coffer_proto::v1;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::{Error, ErrorKind, Result, testing};
use coffer_store::suite::Suite;
use coffer_store::suite::wire::Wire;
use coffer_store::{LocalAccess, PutOptions, Store, from_bytes, open, read_all};
use futures::{StreamExt, TryStreamExt, stream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use v1::objects_client::ObjectsClient;
use v1::write_object::Kind;

struct Running {
    address: String,
    http: String,
    shutdown: Shutdown,
    ended: JoinHandle<Result<()>>,
}

async fn start(root: &Path) -> Result<Running> {
    let config = Config {
        listen: "127.0.0.1:0".to_owned(),
        http_listen: "127.0.0.1:0".to_owned(),
        local_roots: vec![root.to_owned()],
        allow_null: true,
        memory_budget_mib: 16,
        ..Config::default()
    };
    let bound = Bound::bind(config).await?;
    let (address, http) = (bound.grpc_address()?.to_string(), bound.http_address()?.to_string());
    let shutdown = Shutdown::new();
    let ended = tokio::spawn(bound.serve(shutdown.clone()));
    Ok(Running { address, http, shutdown, ended })
}

fn spec(location: String, brokers: &[&str]) -> v1::StorageSpec {
    let brokers = brokers.iter().map(|address| (*address).to_owned()).collect();
    v1::StorageSpec { location, brokers, ..v1::StorageSpec::default() }
}

fn below(dir: &TempDir) -> String {
    format!("file://{}/repo", dir.path().display())
}

fn remote(location: String, brokers: &[&str]) -> Result<Arc<dyn Store>> {
    open(&spec(location, brokers), &LocalAccess::default())
}

/// Opens a location through the broker, with a fault-injecting proxy in front of the broker.
async fn open_through_proxy(broker: &Running, location: String) -> Result<(Arc<dyn Store>, Arc<Wire>)> {
    let wire = Arc::new(Wire::to(&broker.address).await?);
    Ok((remote(location, &[wire.address()])?, wire))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_behind_a_broker_passes_the_contract_suite() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let (store, wire) = open_through_proxy(&broker, "memory://contract".to_owned()).await?;
    Suite::new(store, "suite").wire(wire, true).silence().run().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_behind_a_broker_passes_the_contract_suite() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let (store, wire) = open_through_proxy(&broker, below(&dir)).await?;
    let outside = remote("file:///etc".to_owned(), &[&broker.address])?;
    Suite::new(store, "suite").wire(wire, true).denied(outside, true).run().await?;
    // Cancelled or interrupted writes may still be finishing.
    eventually(async || {
        let page = get(&broker.http, "/metrics").await.unwrap_or_default();
        page.contains("coffer_broker_requests_in_flight{operation=\"write\"} 0")
            && page.contains("coffer_broker_budget_bytes{share=\"writes\",state=\"used\"} 0")
    })
    .await;
    assert!(get(&broker.http, "/api/health").await?.contains("\"ok\""));
    broker.shutdown.begin();
    broker.ended.await.unwrap()
}

/// Uses virtual-hosted addressing and the minimum memory budget, which fits the upload part of only one put at a time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn s3_behind_a_broker_passes_the_contract_suite() -> Result<()> {
    let test = "broker contract::s3_behind_a_broker_passes_the_contract_suite";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let wire = Arc::new(Wire::to(&broker.address).await?);
    let variable = |name: &str| testing::server_variable(&format!("COFFER_TEST_S3_{name}")).unwrap_or_default();
    let folder = dir.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
    let at = |broker: &str, login: &str| {
        let properties = [
            ("s3.endpoint", endpoint.replace("127.0.0.1", "localhost")),
            ("s3.access_key", variable(&format!("{login}KEY"))),
            ("s3.secret_key", variable(&format!("{login}SECRET"))),
            ("use_path_style", "false".to_owned()),
        ];
        let location = format!("s3://{}/{folder}", variable("BUCKET"));
        let properties = properties.map(|(key, value)| (key.to_owned(), value)).into();
        open(&v1::StorageSpec { properties, ..spec(location, &[broker]) }, &LocalAccess::default())
    };
    let (store, stranger) = (at(wire.address(), "")?, at(&broker.address, "STRANGER_")?);
    Suite::new(store, "suite").wire(wire, true).denied(stranger, true).run().await
}

async fn get(address: &str, path: &str) -> Result<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut connection = tokio::net::TcpStream::connect(address).await?;
    connection.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Uses a sparse file over 5 GiB in which each tested offset stores its own value, so a truncated offset is detected.
#[tokio::test]
async fn offsets_beyond_4_gib_are_kept_directly_and_through_a_broker() -> Result<()> {
    const LENGTH: u64 = (5 << 30) + 3;
    const MARKS: [u64; 4] = [0, (1 << 32) - 8, 1 << 32, LENGTH - 8];
    let dir = tempfile::tempdir()?;
    std::fs::create_dir(dir.path().join("repo"))?;
    let file = std::fs::File::create(dir.path().join("repo/large"))?;
    file.set_len(LENGTH)?;
    for mark in MARKS {
        file.write_all_at(&mark.to_le_bytes(), mark)?;
    }
    let broker = start(dir.path()).await?;
    let access = LocalAccess { roots: vec![dir.path().to_owned()], ..LocalAccess::default() };
    for store in [open(&spec(below(&dir), &[]), &access)?, remote(below(&dir), &[&broker.address])?] {
        assert_eq!(store.stat("large").await?.bytes, LENGTH);
        for mark in MARKS {
            let read: Vec<Bytes> = store.get("large", Some(mark..mark + 8)).await?.try_collect().await?;
            assert_eq!(read.concat(), mark.to_le_bytes(), "at {mark}");
        }
        let rest: Vec<Bytes> = store.get("large", Some(LENGTH - 8..u64::MAX)).await?.try_collect().await?;
        assert_eq!(rest.concat(), (LENGTH - 8).to_le_bytes());
    }
    Ok(())
}

#[tokio::test]
async fn the_next_broker_is_asked_when_one_is_down() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let store = remote(below(&dir), &["127.0.0.1:1", &broker.address])?;
    store.put("a", from_bytes("x"), PutOptions::default()).await?;
    assert_eq!(read_all(&*store, "a", 1).await?, "x");
    Ok(())
}

#[tokio::test]
async fn errors_name_the_broker_the_object_and_the_cause() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let outside = remote("file:///etc".to_owned(), &[&broker.address])?;
    let error = outside.stat("passwd").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied);
    assert!(error.message().contains(&broker.address) && error.message().contains("local_roots"), "{error}");
    let missing = remote(below(&dir), &[&broker.address])?.stat("gone").await.unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::NotFound);
    assert!(missing.message().contains("repo/gone"), "{missing}");
    Ok(())
}

#[tokio::test]
async fn a_put_that_fails_verification_leaves_nothing() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let mut client = ObjectsClient::new(coffer_proto::channel::connect(&broker.address)?);
    let open = v1::OpenWrite { storage: Some(spec(below(&dir), &[])), path: "a".to_owned(), ..Default::default() };
    let chunk = v1::WriteChunk { offset: 0, crc32c: crc32c::crc32c(b"abc") };
    let garbled = v1::WriteChunk { offset: 0, crc32c: 1 };
    let short = v1::FinishWrite { length: 2, crc32c: crc32c::crc32c(b"abc") };
    for kinds in [
        vec![Kind::Open(open.clone())],
        vec![Kind::Open(open.clone()), Kind::Chunk(chunk)],
        vec![Kind::Open(open.clone()), Kind::Chunk(garbled)],
        vec![Kind::Open(open.clone()), Kind::Chunk(chunk), Kind::Finish(short)],
        vec![Kind::Chunk(chunk)],
    ] {
        let data = |kind: &Kind| if matches!(kind, Kind::Chunk(_)) { Bytes::from("abc") } else { Bytes::new() };
        let messages = kinds.into_iter().map(move |kind| v1::WriteObject { data: data(&kind), kind: Some(kind) });
        let answers = client.write(stream::iter(messages)).await;
        let outcome: Result<Vec<_>, _> = match answers {
            Ok(answers) => answers.into_inner().try_collect().await,
            Err(status) => Err(status),
        };
        outcome.unwrap_err();
        assert_eq!(std::fs::read_dir(dir.path().join("repo")).map_or(0, Iterator::count), 0);
    }
    Ok(())
}

#[tokio::test]
async fn a_cancelled_put_leaves_nothing_and_frees_its_memory() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let store = remote(below(&dir), &[&broker.address])?;
    let (reached, mut waits) = tokio::sync::mpsc::channel(1);
    let body = stream::once(async { Ok(Bytes::from(vec![7; 3 << 20])) }).chain(stream::once(async move {
        reached.send(()).await.map_err(|_| Error::cancelled("test ended"))?;
        std::future::pending().await
    }));
    let put = tokio::spawn(async move { store.put("a", body.boxed(), PutOptions::default()).await });
    waits.recv().await.unwrap();
    put.abort();
    let metric = "coffer_broker_requests_total{operation=\"write\",outcome=\"CANCELLED\"} 1";
    eventually(async || get(&broker.http, "/metrics").await.is_ok_and(|page| page.contains(metric))).await;
    eventually(async || std::fs::read_dir(dir.path().join("repo")).map_or(0, Iterator::count) == 0).await;
    Ok(())
}

#[tokio::test]
async fn a_stopping_broker_lets_a_running_put_finish() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let store = remote(below(&dir), &[&broker.address])?;
    let (go, gone) = tokio::sync::oneshot::channel::<()>();
    let (reached, mut waits) = tokio::sync::mpsc::channel(1);
    let body = stream::once(async { Ok(Bytes::from(vec![7; 3 << 20])) }).chain(stream::once(async move {
        reached.send(()).await.map_err(|_| Error::cancelled("test ended"))?;
        gone.await.map_err(|_| Error::cancelled("test ended"))?;
        Ok(Bytes::from("end"))
    }));
    let put = tokio::spawn(async move { store.put("a", body.boxed(), PutOptions::default()).await });
    waits.recv().await.unwrap();
    eventually(async || {
        let page = get(&broker.http, "/metrics").await.unwrap_or_default();
        page.contains("coffer_broker_requests_in_flight{operation=\"write\"} 1")
    })
    .await;
    broker.shutdown.begin();
    go.send(()).unwrap();
    assert_eq!(put.await.unwrap()?.bytes, (3 << 20) + 3);
    broker.ended.await.unwrap()
}

#[tokio::test]
async fn a_port_in_use_is_named() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let config = Config { listen: broker.address.clone(), ..Config::default() };
    let error = Bound::bind(config).await.unwrap_err();
    assert!(error.message().contains(&broker.address) && error.message().contains("listen"), "{error}");
    Ok(())
}

async fn eventually(mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("it never came about");
}

/// The minimum memory budget fits one upload part, but four unbuffered uploads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unbuffered_uploads_run_concurrently_and_store_only_whole_bodies() -> Result<()> {
    let test = "broker contract::unbuffered_uploads_run_concurrently_and_store_only_whole_bodies";
    let Some(endpoint) = testing::server("COFFER_TEST_S3", test) else { return Ok(()) };
    let dir = tempfile::tempdir()?;
    let broker = start(dir.path()).await?;
    let variable = |name: &str| testing::server_variable(&format!("COFFER_TEST_S3_{name}")).unwrap_or_default();
    let properties = [
        ("s3.endpoint", endpoint),
        ("s3.access_key", variable("KEY")),
        ("s3.secret_key", variable("SECRET")),
        ("s3.content_md5", "false".to_owned()),
        ("use_path_style", "true".to_owned()),
    ];
    let properties = properties.map(|(key, value)| (key.to_owned(), value)).into();
    let location = format!("s3://{}/unbuffered-{}", variable("BUCKET"), std::process::id());
    let store = open(&v1::StorageSpec { properties, ..spec(location, &[&broker.address]) }, &LocalAccess::default())?;
    let data = Bytes::from(vec![7; 9 << 20]);
    let kinds = store.required_digests().await?.unwrap();
    let digests = coffer_store::digest::compute(kinds, 9 << 20, from_bytes(data.clone())).await?;
    let all_admitted = Arc::new(tokio::sync::Barrier::new(4));
    let put = |path, chunks: Vec<Result<Bytes>>| {
        let all_admitted = Arc::clone(&all_admitted);
        let body = stream::once(async move {
            all_admitted.wait().await;
            stream::iter(chunks)
        });
        let options = PutOptions { create_new: true, length_hint: Some(digests.length) };
        store.put_unbuffered(path, body.flatten().boxed(), digests.clone(), options)
    };
    let (intact, long, failed, short) = tokio::join!(
        put("f/intact", vec![Ok(data.clone())]),
        put("f/long", vec![Ok(data.clone()), Ok("x".into())]),
        put("f/failed", vec![Ok(data.clone()), Err(Error::conflict("stop"))]),
        put("f/short", vec![Ok(data.slice(1..))]),
    );
    let errors = [long, failed, short].map(|outcome| outcome.unwrap_err().kind());
    assert_eq!(errors, [ErrorKind::Invalid, ErrorKind::Conflict, ErrorKind::Invalid]);
    assert!(read_all(&*store, &intact?.path, u64::MAX).await? == data);
    let new = PutOptions { create_new: true, length_hint: None };
    let again = store.put_unbuffered("f/intact", from_bytes(vec![8; 9 << 20]), digests.clone(), new).await;
    assert_eq!(again.unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert!(read_all(&*store, "f/intact", u64::MAX).await? == data);
    assert_eq!(store.list("f").await?.count().await, 1);
    store.delete("f", true).await
}

#[tokio::test]
async fn a_broker_without_the_uploads_service_requires_no_digests() -> Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let store = remote("s3://bucket".to_owned(), &[&listener.local_addr()?.to_string()])?;
    let server = coffer_proto::channel::server().add_routes(tonic::service::Routes::default());
    tokio::spawn(server.serve_with_incoming(coffer_proto::channel::incoming(listener)));
    assert_eq!(store.required_digests().await?, None);
    Ok(())
}

//! Sends SIGTERM to a real broker process with streams in progress. They complete, no new ones start, and those that
//! exceed the drain time are aborted without leaving data.

use crate::process::{Broker, LIMIT};
use bytes::Bytes;
use coffer_proto::v1::StorageSpec;
use coffer_stdx::{Error, Result};
use coffer_store::{ByteStream, LocalAccess, ObjectInfo, PutOptions, from_bytes, open};
use futures::{StreamExt, TryStreamExt, stream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

const ANY: PutOptions = PutOptions { create_new: false, length_hint: None };
/// An object size larger than all flow control windows and buffers, so that a read stays in progress until consumed.
const LARGE: usize = 48 << 20;

fn location(dir: &Path) -> String {
    format!("file://{}/r", dir.display())
}

fn broker(dir: &Path, drain_seconds: u32) -> std::io::Result<Broker> {
    Broker::start(&[], &format!("local_roots = ['{}']\ndrain_seconds = {drain_seconds}", dir.display()))
}

/// Returns a body that pauses after 3 MiB, a receiver that fires when it pauses, and a sender that resumes it.
fn pausing_body() -> (ByteStream, oneshot::Receiver<()>, oneshot::Sender<()>) {
    let (reached, waits) = oneshot::channel();
    let (go, gone) = oneshot::channel();
    let body = stream::once(async { Ok(Bytes::from(vec![7; 3 << 20])) }).chain(stream::once(async move {
        let _ = reached.send(());
        gone.await.map_err(|_| Error::cancelled("the test ended"))?;
        Ok(Bytes::from("end"))
    }));
    (body.boxed(), waits, go)
}

async fn until_nobody_listens(address: &str) {
    let begun = Instant::now();
    while tokio::net::TcpStream::connect(address).await.is_ok() {
        assert!(begun.elapsed() < LIMIT, "a stopping broker takes new connections");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Takes over the port that the broker closed, and drops the writer's ping connections. A second ping shows that the
/// writer saw the first one fail and continued.
async fn until_a_ping_has_failed(address: &str) -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind(address).await?;
    for _ in 0..2 {
        drop(within(listener.accept()).await?);
    }
    Ok(())
}

/// Lists the stored objects directly, without a broker.
async fn names(dir: &Path) -> Result<Vec<String>> {
    let access = LocalAccess { roots: vec![dir.to_owned()], ..LocalAccess::default() };
    let direct = open(&StorageSpec { location: location(dir), ..StorageSpec::default() }, &access)?;
    let listed: Vec<ObjectInfo> = direct.list("").await?.try_collect().await?;
    Ok(listed.into_iter().map(|info| info.path).collect())
}

async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, work).await.expect("it takes too long")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_streams_complete_after_sigterm() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut broker = broker(dir.path(), 600)?;
    let store = broker.store(location(dir.path()), &[])?;
    store.put("old", from_bytes(vec![5; LARGE]), ANY).await?;
    let mut read = store.get("old", None).await?;
    let mut bytes = within(read.try_next()).await?.unwrap().len();
    let (body, reached, go) = pausing_body();
    let writer = Arc::clone(&store);
    let put = tokio::spawn(async move { writer.put("new", body, ANY).await });
    within(reached).await.unwrap();

    broker.terminate();
    until_nobody_listens(&broker.address).await;
    let late = broker.store(location(dir.path()), &[])?;
    let refused = within(late.put("late", from_bytes("x"), ANY)).await.unwrap_err();
    assert!(refused.kind().is_transient() && refused.message().contains(&broker.address), "{refused}");
    until_a_ping_has_failed(&broker.address).await?;
    assert!(!put.is_finished());
    while let Some(chunk) = within(read.try_next()).await? {
        bytes += chunk.len();
    }
    assert_eq!(bytes, LARGE);
    go.send(()).unwrap();
    assert_eq!(within(put).await.unwrap()?.bytes, (3 << 20) + 3);
    assert!(broker.ended().await?.success());
    let mut names = names(dir.path()).await?;
    names.sort();
    assert_eq!(names, ["new", "old"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_exceed_the_drain_time_are_aborted_cleanly() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut broker = broker(dir.path(), 1)?;
    let store = broker.store(location(dir.path()), &[])?;
    let (body, reached, go) = pausing_body();
    let put = tokio::spawn(async move { store.put("new", body, ANY).await });
    within(reached).await.unwrap();
    broker.terminate();
    assert!(broker.ended().await?.success());
    let error = within(put).await.unwrap().unwrap_err();
    assert!(error.kind().is_transient() && error.message().contains(&broker.address), "{error}");
    assert!(names(dir.path()).await?.is_empty());
    drop(go);
    Ok(())
}

//! A broker that freezes briefly during a put, as on a host that is swapping.

use crate::process::{Broker, LIMIT};
use bytes::Bytes;
use coffer_stdx::{Error, Result};
use coffer_store::PutOptions;
use futures::{StreamExt, stream};
use rustix::process::Signal;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long the broker is frozen: longer than one ping timeout.
const FROZEN: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_survives_a_briefly_frozen_broker() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let broker = Broker::start(&[], &format!("local_roots = ['{}']", dir.path().display()))?;
    let store = broker.store(format!("file://{}/r", dir.path().display()), &[])?;
    let (reached, waits) = oneshot::channel();
    let (go, gone) = oneshot::channel::<()>();
    let body = stream::once(async { Ok(Bytes::from(vec![7; 3 << 20])) }).chain(stream::once(async move {
        let _ = reached.send(());
        gone.await.map_err(|_| Error::cancelled("the test ended"))?;
        Ok(Bytes::from("end"))
    }));
    let put = tokio::spawn(async move { store.put("a", body.boxed(), PutOptions::default()).await });
    tokio::time::timeout(LIMIT, waits).await.expect("the put does not begin").unwrap();
    broker.signal(Signal::STOP);
    tokio::time::sleep(FROZEN).await;
    broker.signal(Signal::CONT);
    go.send(()).expect("the put was given up");
    let stored = tokio::time::timeout(LIMIT, put).await.expect("the put hangs").unwrap()?;
    assert_eq!(stored.bytes, (3 << 20) + 3);
    Ok(())
}

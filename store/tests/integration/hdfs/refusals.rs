//! Writes that a working HDFS refuses, or would store with wrong parity.

use super::{ANY, store, store_at};
use coffer_stdx::Result;
use coffer_store::{from_bytes, read_all};
use coffer_test_servers::Hdfs;

const ROOT: (&str, &str) = ("username", "root");

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_is_final_and_has_advice() -> Result<()> {
    let Some(hdfs) = &Hdfs::shared("a_refusal_is_final_and_has_advice")? else { return Ok(()) };
    let live = store(hdfs, "/refusals", &[ROOT])?;
    live.put("kept/a", from_bytes("x"), ANY).await?;
    hdfs.tell("web PUT /refusals/kept op=ALLOWSNAPSHOT")?;
    hdfs.tell("web PUT /refusals/kept op=CREATESNAPSHOT&snapshotname=s")?;
    // With two NameNodes, an outage is retried for longer than a statement waits.
    let nameservice = [
        ROOT,
        ("dfs.nameservices", "ns"),
        ("dfs.ha.namenodes.ns", "a,b"),
        ("dfs.namenode.rpc-address.ns.a", hdfs.fact("nn1")),
        ("dfs.namenode.rpc-address.ns.b", hdfs.fact("nn1")),
    ];
    let frozen = store_at("ns", "/refusals/kept/.snapshot/s", &nameservice)?;
    let tiny_blocks = store(hdfs, "/refusals", &[ROOT, ("dfs.blocksize", "512")])?;
    for (error, advice) in [
        (frozen.put("b", from_bytes("x"), ANY).await.unwrap_err(), "READ ONLY"),
        (frozen.delete("a", false).await.unwrap_err(), "READ ONLY"),
        (live.delete("kept", true).await.unwrap_err(), "HDFS snapshots"),
        (tiny_blocks.put("b", from_bytes("x"), ANY).await.unwrap_err(), "dfs.blocksize"),
    ] {
        assert!(!error.kind().is_transient() && error.message().contains(advice), "{error}");
    }
    assert_eq!(read_all(&*frozen, "a", 1).await?, "x");
    hdfs.tell("web DELETE /refusals/kept op=DELETESNAPSHOT&snapshotname=s")?;
    live.delete("kept", true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_reed_solomon_policies_are_written() -> Result<()> {
    let Some(hdfs) = &Hdfs::shared("only_reed_solomon_policies_are_written")? else { return Ok(()) };
    let store = store(hdfs, "/erasure", &[ROOT])?;
    for (policy, is_refused) in [("RS-6-3-1024k", false), ("XOR-2-1-1024k", true), ("RS-LEGACY-6-3-1024k", true)] {
        store.put(&format!("{policy}/old"), from_bytes("x"), ANY).await?;
        hdfs.tell(&format!("web PUT / op=ENABLEECPOLICY&ecpolicy={policy}"))?;
        hdfs.tell(&format!("web PUT /erasure/{policy} op=SETECPOLICY&ecpolicy={policy}"))?;
        // An empty file needs no DataNodes, of which this cluster has too few.
        let error = store.put(&format!("{policy}/new"), from_bytes(""), ANY).await.err();
        assert_eq!(error.is_some(), is_refused, "{policy}: {error:?}");
        assert!(error.is_none_or(|error| error.message().contains(&format!("the policy is {policy}"))));
        assert_eq!(read_all(&*store, &format!("{policy}/old"), 1).await?, "x");
        assert!(!hdfs.tell(&format!("web GET /erasure/{policy} op=LISTSTATUS"))?.contains(".coffer-tmp"));
        store.delete(policy, true).await?;
    }
    Ok(())
}

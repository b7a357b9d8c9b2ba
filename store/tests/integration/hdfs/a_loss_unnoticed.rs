//! A DataNode dies but the NameNode still lists it as alive, as it does for ten minutes with Hadoop's defaults.

use super::*;

const HADOOP_DEFAULTS: &str = "simple --datanodes 2 --set dfs.namenode.heartbeat.recheck-interval=300000 --set \
    dfs.namenode.avoid.write.stale.datanode=false --set dfs.namenode.avoid.read.stale.datanode=false";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_read_and_files_of_many_blocks_are_written() -> Result<()> {
    let name = "statements_read_and_files_of_many_blocks_are_written";
    let Some(hdfs) = Hdfs::start(name, HADOOP_DEFAULTS)? else { return Ok(()) };
    let job = store(&hdfs, "/r", &[("dfs.replication", "2"), ("dfs.blocksize", "1m")])?;
    job.put("info", from_bytes("x"), ANY).await?;

    hdfs.tell("pause dn1")?;
    let location = format!("hdfs://{}/r", hdfs.fact("nn1"));
    let statement =
        open(&StorageSpec { location, patience_ms: 6_000, ..StorageSpec::default() }, &LocalAccess::default())?;
    // Replicas are listed in random order, so read 8 times. Without `patience_ms`, the paused one would cost 20 s.
    let reads = futures::future::try_join_all((0..8).map(|_| read_all(&*statement, "info", 1)));
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(19), reads).await.expect("another replica is asked")?,
        ["x"; 8]
    );

    hdfs.tell("kill dn1")?;
    // With 24 blocks, one would almost certainly be assigned to the dead DataNode.
    let (bytes, begun) = (pattern(24 << 20), Instant::now());
    let options = PutOptions { length_hint: Some(bytes.len() as u64), ..ANY };
    while let Err(error) = job.put("pack", coffer_store::rechunk(from_bytes(bytes.clone()), 256 << 10), options).await {
        assert!(error.kind().is_transient() && begun.elapsed() < TIMEOUT, "{error}");
        assert!(!error.message().contains("running NameNode"), "{error}");
    }
    assert!(read_all(&*job, "pack", 24 << 20).await? == bytes);
    Ok(())
}

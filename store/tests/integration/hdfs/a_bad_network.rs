//! An HDFS store behind a faulty network. Each test has its own cluster and mostly waits, so it can run in parallel
//! with the other HDFS tests. The module's name sorts first, so that its tests start first.

use coffer_proto::v1::StorageSpec;
use coffer_stdx::Result;
use coffer_store::suite::Suite;
use coffer_store::suite::wire::Wire;
use coffer_store::{LocalAccess, Store, open};
use coffer_test_servers::Hdfs;
use std::sync::Arc;

fn store(namenode: &str) -> Result<Arc<dyn Store>> {
    let properties =
        [("username", "root"), ("dfs.client.use.datanode.hostname", "true"), ("dfs.client.socket-timeout", "2000")];
    let properties = properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let location = format!("hdfs://{namenode}/wire");
    open(&StorageSpec { location, properties, ..StorageSpec::default() }, &LocalAccess::default())
}

/// The DataNode's host name resolves to the proxy, while its IP address bypasses the proxy. An injected fault therefore
/// also proves that the client connects by host name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn datanode_network_faults_lose_no_data() -> Result<()> {
    let test = "store hdfs::a_bad_network::datanode_network_faults_lose_no_data";
    let Some(hdfs) = Hdfs::start(test, "simple --set dfs.datanode.hostname=127.0.0.2")? else { return Ok(()) };
    let datanode = hdfs.fact("dn1");
    let wire = Arc::new(Wire::between(&datanode.replace("127.0.0.1", "127.0.0.2"), datanode).await?);
    Suite::new(store(hdfs.fact("nn1"))?, "suite").only("large").wire(wire, true).silence().run().await
}

/// The NameNode may apply a call, especially a rename, whose response is then lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_namenode_responses_lose_no_object() -> Result<()> {
    let test = "store hdfs::a_bad_network::lost_namenode_responses_lose_no_object";
    let Some(hdfs) = Hdfs::shared(test)? else { return Ok(()) };
    let wire = Arc::new(Wire::to(hdfs.fact("nn1")).await?);
    Suite::new(store(wire.address())?, "suite").only("lost_answer").wire(wire, false).run().await
}

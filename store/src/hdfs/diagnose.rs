//! Identifies the DataNode that caused a write failure.
//!
//! hdfs-native reports "connection refused" without an address, and does not expose a block's target DataNodes. After a
//! failure, a minimal Hadoop RPC client asks the NameNode for the locations of the file's last block, and each location
//! is probed. With Kerberos this is skipped, and the message names only the cluster.
//!
//! A DataNode with a full disk simply closes the connection. The NameNode learns its free space one heartbeat later.
//! The DataNode's own `dfs.blocksize` decides what counts as full, because hdfs-native does not send it the block size.

use super::failure::HOSTNAME_ADVICE;
use super::pool::Cluster;
use super::replica::{DatanodeId, DatanodeInfo, LocatedBlock};
use super::settings::ClusterSettings;
use coffer_stdx::Error;
use coffer_stdx::net::Socket;
use prost::Message;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use uuid::Uuid;

/// Timeout for one RPC to one NameNode.
const RPC_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for one connection probe of a DataNode.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Number of free space checks, `HEARTBEAT` apart. A DataNode that failed but accepts connections may be full, which
/// the NameNode learns only from its next heartbeat.
const FREE_SPACE_CHECKS: u32 = 5;
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The default HDFS block size, which a DataNode needs free to accept another block.
pub(super) const DEFAULT_BLOCK_BYTES: u64 = 128 << 20;
/// Maximum number of DataNodes to probe.
const MAX_PROBED_DATANODES: usize = 8;

const PROTOCOL: &str = "org.apache.hadoop.hdfs.protocol.ClientProtocol";
/// "hrpc", version 9, service class 0, no authentication.
const PREAMBLE: &[u8] = b"hrpc\x09\x00\x00";
const CONTEXT_CALL: i32 = -3;

/// Adds the DataNodes that caused a failed write to `error`, if they can be identified. `path` is the file that was
/// being written, and `block_bytes` its block size.
pub(super) async fn explain(cluster: &Cluster, path: &str, block_bytes: Option<u64>, error: Error) -> Error {
    let settings = &cluster.settings;
    let with_details = |details: String| {
        let lead = "The transfer to or from an HDFS DataNode failed; check that the DataNodes run and that this host can \
                    reach them";
        let lead = error.lead().filter(|_| !error.kind().is_transient()).unwrap_or(lead);
        Error::new(error.kind(), details).with_lead(lead)
    };
    if settings.kerberos.is_some() {
        return with_details(format!("{}; {}", error.details(), kerberos_advice(settings)));
    }
    let block = block_bytes.unwrap_or(DEFAULT_BLOCK_BYTES).max(DEFAULT_BLOCK_BYTES);
    let doing = error.details().split_once(": ").map_or(error.details(), |(doing, _)| doing);
    let no_room = |of: String, free: u64| {
        Error::no_space(format!(
            "{doing}: {of} has no room for another block, {} MiB are left on its disks",
            free >> 20
        ))
        .with_lead(super::failure::NO_ROOM)
    };
    let mut said = Vec::new();
    for asked in 0..FREE_SPACE_CHECKS {
        if asked > 0 {
            tokio::time::sleep(HEARTBEAT).await;
        }
        said = probe_datanodes(settings, path).await;
        if said.iter().any(|node| !node.responds) || said.is_empty() {
            break;
        }
        if let Some(full) = said.iter().find(|node| node.is_full(block)) {
            return no_room(format!("DataNode {}", full.address), full.free);
        }
    }
    // The block was abandoned and its locations are unknown, so check the whole cluster's free space.
    if said.is_empty()
        && let Some(room) = cluster_free_bytes(settings).await
        && room < block
    {
        return no_room(settings.name(), room);
    }
    // If a DataNode is unreachable, drop the original message, which may wrongly blame the NameNode.
    let head =
        if said.iter().all(|node| node.responds) { format!("{};", error.details()) } else { format!("{doing}:") };
    let said: Vec<String> = said.into_iter().map(|node| node.description).collect();
    if said.is_empty() { error } else { with_details(format!("{head} {}", said.join("; "))) }
}

/// Generic advice for Kerberos clusters, where the DataNodes cannot be looked up.
fn kerberos_advice(settings: &ClusterSettings) -> String {
    let protection = match settings.properties.get("dfs.data.transfer.protection") {
        None => "set dfs.data.transfer.protection to the value in the cluster's hdfs-site.xml".to_owned(),
        Some(set) => {
            format!("check that it is running, and that the cluster has dfs.data.transfer.protection = {set} too")
        }
    };
    format!("a DataNode failed: {protection}; {HOSTNAME_ADVICE}")
}

/// Describes the unresponsive DataNodes of a file being written. `None` if all respond or none can be located.
pub(super) async fn unresponsive_datanodes(settings: &ClusterSettings, path: &str) -> Option<String> {
    if settings.kerberos.is_some() {
        return Some(kerberos_advice(settings));
    }
    let silent: Vec<String> = probe_datanodes(settings, path)
        .await
        .into_iter()
        .filter(|node| !node.responds)
        .map(|node| node.description)
        .collect();
    (!silent.is_empty()).then(|| silent.join("; "))
}

struct Probe {
    address: String,
    responds: bool,
    free: u64,
    description: String,
}

impl Probe {
    fn is_full(&self, block: u64) -> bool {
        self.responds && self.free < block
    }
}

/// Probes each DataNode of the file's last block with a connection.
async fn probe_datanodes(settings: &ClusterSettings, path: &str) -> Vec<Probe> {
    let request = BlockLocationsRequest { path: path.to_owned(), offset: 0, length: i64::MAX as u64 };
    let answer = call_namenodes(settings, "getBlockLocations", &request.encode_length_delimited_to_vec()).await;
    let nodes = answer.and_then(|answer| last_block_datanodes(&answer));
    let nodes = nodes.unwrap_or_default();
    let tries = nodes.iter().take(MAX_PROBED_DATANODES).filter_map(|node| {
        let id = node.id.as_ref()?;
        Some(async move {
            let (address, fault) = describe(id, settings.by_hostname()).await;
            let (answers, free) = (fault.is_none(), node.remaining);
            let said = fault.unwrap_or_else(|| format!("DataNode {address} accepts connections"));
            Probe { address, responds: answers, free, description: said }
        })
    });
    futures::future::join_all(tries).await
}

/// Returns the address used for the DataNode and, if it is unreachable, the reason with advice.
async fn describe(node: &DatanodeId, by_hostname: bool) -> (String, Option<String>) {
    let (used, other) = (node.address(by_hostname), node.address(!by_hostname));
    let Err(cause) = connects(&used).await else { return (used, None) };
    let advice = match (used != other && connects(&other).await.is_ok(), by_hostname) {
        (true, false) => format!("; it is reached as {other}: set dfs.client.use.datanode.hostname = true"),
        (true, true) => format!("; it is reached as {other}: set dfs.client.use.datanode.hostname = false"),
        (false, false) => format!(
            "; is it running? When its address cannot be reached from here but its name {} can, set \
             dfs.client.use.datanode.hostname = true",
            node.host_name
        ),
        (false, true) => "; is it running, and does its name resolve on this host?".to_owned(),
    };
    let said = format!("DataNode {used} ({}) cannot be reached: {cause}{advice}", node.host_name);
    (used, Some(said))
}

/// Checks that a DataNode accepts a connection and closes it after this side does. Accepting alone proves nothing,
/// because the kernel accepts connections for a hung process.
pub(super) async fn connects(address: &str) -> Result<(), String> {
    let ended = async {
        let mut connection = Socket::connect(address).await.map_err(|error| error.to_string())?;
        // Any form of close counts, including a reset.
        let _ = connection.shutdown().await;
        let _ = connection.read_u8().await;
        Ok(())
    };
    let silent = |_| Err(format!("no answer within {} s", CONNECT_TIMEOUT.as_secs()));
    timeout(CONNECT_TIMEOUT, ended).await.unwrap_or_else(silent)
}

/// Bytes left on the disks of all DataNodes; `None` if no DataNode is alive, or no NameNode answers.
pub(super) async fn cluster_free_bytes(settings: &ClusterSettings) -> Option<u64> {
    // An empty request: just a length prefix of 0.
    let answer = call_namenodes(settings, "getFsStats", &[0]).await?;
    let mut answer = answer.as_slice();
    ResponseHeader::decode_length_delimited(&mut answer).ok()?;
    let stats = StatsResponse::decode_length_delimited(&mut answer).ok()?;
    // Zero capacity means that no DataNode is alive, not that the disks are full.
    (stats.capacity > 0).then_some(stats.remaining)
}

/// Sends an RPC to each NameNode in turn until one succeeds.
async fn call_namenodes(settings: &ClusterSettings, method: &str, request: &[u8]) -> Option<Vec<u8>> {
    for namenode in &settings.namenodes {
        let asked = timeout(RPC_TIMEOUT, call_namenode(settings, &namenode.address, method, request)).await;
        if let Some(answer) = asked.ok().flatten() {
            return Some(answer);
        }
    }
    None
}

async fn call_namenode(settings: &ClusterSettings, address: &str, method: &str, request: &[u8]) -> Option<Vec<u8>> {
    let mut connection = Socket::connect(address).await.ok()?;
    let mut sent = PREAMBLE.to_vec();
    let client: Vec<u8> = Uuid::new_v4().as_bytes().to_vec();
    let user = UserInformation { effective_user: settings.user.clone().or_else(own_user) };
    let context = ConnectionContext { user: Some(user), protocol: Some(PROTOCOL.to_owned()) };
    frame(&mut sent, &[&header(&client, CONTEXT_CALL), &context.encode_length_delimited_to_vec()]);
    let method = RequestHeader { method: method.to_owned(), protocol: PROTOCOL.to_owned(), version: 1 };
    frame(&mut sent, &[&header(&client, 0), &method.encode_length_delimited_to_vec(), request]);
    connection.write_all(&sent).await.ok()?;
    let length = connection.read_u32().await.ok()? as usize;
    if length > MAX_RESPONSE_BYTES {
        return None;
    }
    let mut answer = vec![0; length];
    connection.read_exact(&mut answer).await.ok()?;
    // Treat a non-zero status as no answer; for example, a standby NameNode rejects the call.
    let head = ResponseHeader::decode_length_delimited(answer.as_slice()).ok()?;
    (head.status == 0).then_some(answer)
}

/// The block that holds the byte at `offset` of a file.
pub(super) async fn block_at(settings: &ClusterSettings, path: &str, offset: u64) -> Option<LocatedBlock> {
    let request = BlockLocationsRequest { path: path.to_owned(), offset, length: 1 };
    let answer = call_namenodes(settings, "getBlockLocations", &request.encode_length_delimited_to_vec()).await?;
    blocks_in(&answer)?.blocks.into_iter().find(|block| block.range().contains(&offset))
}

fn blocks_in(mut answer: &[u8]) -> Option<LocatedBlocks> {
    let header = ResponseHeader::decode_length_delimited(&mut answer).ok()?;
    if header.status != 0 {
        return None;
    }
    BlockLocationsResponse::decode_length_delimited(&mut answer).ok()?.blocks
}

fn last_block_datanodes(answer: &[u8]) -> Option<Vec<DatanodeInfo>> {
    let blocks = blocks_in(answer)?;
    let block = blocks.last.or_else(|| blocks.blocks.into_iter().next_back())?;
    Some(block.nodes)
}

/// This process's user name, determined as Hadoop's client and hdfs-native do.
fn own_user() -> Option<String> {
    std::env::var("HADOOP_USER_NAME").or_else(|_| std::env::var("USER")).ok().or_else(|| Some("root".to_owned()))
}

fn header(client: &[u8], call: i32) -> Vec<u8> {
    let header = RequestHead { kind: 2, operation: 0, call, client: client.to_vec(), retry: -1 };
    header.encode_length_delimited_to_vec()
}

/// Appends a length-prefixed message made of `parts`.
fn frame(sent: &mut Vec<u8>, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    sent.extend_from_slice(&(length as u32).to_be_bytes());
    parts.iter().for_each(|part| sent.extend_from_slice(part));
}

#[derive(Clone, PartialEq, Message)]
struct RequestHead {
    #[prost(int32, required, tag = "1")]
    kind: i32,
    // `required` encodes the field even when it is 0, which the NameNode needs.
    #[prost(int32, required, tag = "2")]
    operation: i32,
    #[prost(sint32, required, tag = "3")]
    call: i32,
    #[prost(bytes = "vec", required, tag = "4")]
    client: Vec<u8>,
    #[prost(sint32, tag = "5")]
    retry: i32,
}

#[derive(Clone, PartialEq, Message)]
struct UserInformation {
    #[prost(string, optional, tag = "1")]
    effective_user: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct ConnectionContext {
    #[prost(message, optional, tag = "2")]
    user: Option<UserInformation>,
    #[prost(string, optional, tag = "3")]
    protocol: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct RequestHeader {
    #[prost(string, required, tag = "1")]
    method: String,
    #[prost(string, required, tag = "2")]
    protocol: String,
    #[prost(uint64, required, tag = "3")]
    version: u64,
}

#[derive(Clone, PartialEq, Message)]
struct BlockLocationsRequest {
    #[prost(string, required, tag = "1")]
    path: String,
    #[prost(uint64, required, tag = "2")]
    offset: u64,
    #[prost(uint64, required, tag = "3")]
    length: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(uint32, required, tag = "1")]
    call: u32,
    #[prost(int32, required, tag = "2")]
    status: i32,
}

#[derive(Clone, PartialEq, Message)]
struct StatsResponse {
    #[prost(uint64, required, tag = "1")]
    capacity: u64,
    #[prost(uint64, required, tag = "3")]
    remaining: u64,
}

#[derive(Clone, PartialEq, Message)]
struct BlockLocationsResponse {
    #[prost(message, optional, tag = "1")]
    blocks: Option<LocatedBlocks>,
}

#[derive(Clone, PartialEq, Message)]
struct LocatedBlocks {
    #[prost(message, repeated, tag = "2")]
    blocks: Vec<LocatedBlock>,
    #[prost(message, optional, tag = "4")]
    last: Option<LocatedBlock>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datanodes_are_taken_from_the_last_block() {
        let node = |port| DatanodeInfo {
            id: Some(DatanodeId { ip_addr: "10.0.0.1".to_owned(), host_name: "dn".to_owned(), xfer_port: port }),
            remaining: 7,
        };
        let block = |port| LocatedBlock { nodes: vec![node(port)], ..LocatedBlock::default() };
        let answer = |status, last| {
            let blocks = LocatedBlocks { blocks: vec![block(1), block(2)], last };
            let mut bytes = ResponseHeader { call: 0, status }.encode_length_delimited_to_vec();
            bytes.extend(BlockLocationsResponse { blocks: Some(blocks) }.encode_length_delimited_to_vec());
            bytes
        };
        let port = |bytes: Vec<u8>| last_block_datanodes(&bytes).map(|nodes| nodes[0].id.clone().unwrap().xfer_port);
        assert_eq!(port(answer(0, Some(block(3)))), Some(3));
        assert_eq!(port(answer(0, None)), Some(2));
        assert_eq!(port(answer(1, None)), None);
        assert_eq!(last_block_datanodes(b"nonsense"), None);
        assert_eq!(last_block_datanodes(&answer(0, None)).unwrap()[0].remaining, 7);
    }

    #[test]
    fn requests_encode_the_operation_even_when_it_is_0() {
        assert_eq!(header(b"c", -3), [11, 8, 2, 16, 0, 24, 5, 34, 1, b'c', 40, 1]);
    }

    #[tokio::test]
    async fn a_datanode_reachable_only_by_name_gets_hostname_advice() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let xfer_port = u32::from(listener.local_addr().unwrap().port());
        let (hangs, hang) = tokio::sync::oneshot::channel::<()>();
        let serving = tokio::spawn(async move {
            let serve = async { while listener.accept().await.is_ok() {} };
            tokio::select! {
                () = serve => {}
                _ = hang => {}
            }
            listener
        });
        let node = |ip: &str, host: &str| DatanodeId { ip_addr: ip.to_owned(), host_name: host.to_owned(), xfer_port };
        // 127.0.0.2 refuses connections, because the listener is bound to 127.0.0.1 only.
        let said = describe(&node("127.0.0.2", "127.0.0.1"), false).await.1.unwrap();
        assert!(said.contains(&format!("DataNode 127.0.0.2:{xfer_port} (127.0.0.1) cannot be reached")), "{said}");
        assert!(said.contains("set dfs.client.use.datanode.hostname = true"), "{said}");
        let said = describe(&node("127.0.0.1", "127.0.0.2"), true).await.1.unwrap();
        assert!(said.contains("set dfs.client.use.datanode.hostname = false"), "{said}");
        assert_eq!(describe(&node("127.0.0.1", "dn"), false).await, (format!("127.0.0.1:{xfer_port}"), None));
        hangs.send(()).unwrap();
        let hanging = serving.await.unwrap();
        let said = describe(&node("127.0.0.1", "127.0.0.1"), false).await.1.unwrap();
        assert!(said.contains("no answer within") && said.contains("is it running?"), "{said}");
        drop(hanging);
        let said = describe(&node("127.0.0.1", "127.0.0.1"), false).await.1.unwrap();
        assert!(said.contains("is it running?"), "{said}");
    }
}

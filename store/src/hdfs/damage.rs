//! Distinguishes a damaged block from an outage after a failed read.
//!
//! hdfs-native reports "All DataNodes failed" for a wrong checksum, a missing replica and a refused connection alike. A
//! block counts as damaged only with evidence about every replica; anything else stays a transient error. With simple
//! authentication each DataNode is queried directly. Direct queries do not support Kerberos, so with Kerberos a block
//! counts as damaged if its DataNodes respond, another read succeeds, and the failed read keeps failing.

use super::pool::{CALL_TIMEOUT, Cluster};
use super::replica::{self, DatanodeId, Replica};
use super::{diagnose, failure};
use coffer_stdx::Error;
use coffer_stdx::error::Reason;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use hdfs_native::HdfsError;
use std::ops::Range;
use std::time::Duration;

/// Bytes to re-read from the offset of the failure, enough to cover a DataNode's largest packet.
const PROBE_BYTES: u64 = 1 << 20;
/// With Kerberos, the number of times a re-read must fail before the block counts as damaged.
const CONFIRMATIONS: u32 = 2;
/// Timeout for a re-read. Exceeding it indicates a hung DataNode.
const REREAD_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether the error reports a missing HDFS block, which may return with its DataNode or disk. Also works for errors
/// relayed by a broker.
pub fn is_missing_block(error: &Error) -> bool {
    error.reason() == Some(Reason::BlockMissing)
}

enum Damage {
    Corrupt,
    Missing,
}

/// A read that failed at the start of `rest`, the range that is still unread.
pub(super) struct FailedRead<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) path: &'a str,
    pub(super) rest: Range<u64>,
}

impl FailedRead<'_> {
    /// Returns `Corrupt` if the block is damaged, otherwise `error` converted by [`failure::convert`].
    pub(super) async fn classify(&self, doing: &str, error: HdfsError) -> Error {
        let damage = match tried_nodes(&error) {
            Some(nodes) if self.cluster.settings.kerberos.is_some() => self.infer(&nodes).await,
            Some(_) => self.inspect().await,
            None => None,
        };
        let (problem, reason) = match damage {
            Some(Damage::Corrupt) => ("every replica of the HDFS block is corrupt", None),
            Some(Damage::Missing) => ("HDFS has no readable replica of the block", Some(Reason::BlockMissing)),
            None => return failure::convert(doing, &self.cluster.settings, error),
        };
        Error::corrupt(format!("{problem}; see hdfs fsck ({doing})")).with_reason(reason)
    }

    fn probe_range(&self) -> Range<u64> {
        self.rest.start..self.rest.end.min(self.rest.start.saturating_add(PROBE_BYTES))
    }

    async fn inspect(&self) -> Option<Damage> {
        let settings = &self.cluster.settings;
        let block = diagnose::block_at(settings, self.path, self.rest.start).await?;
        if block.nodes.is_empty() {
            // Without any live DataNode the cluster is down, and nothing is known about this block.
            return diagnose::cluster_free_bytes(settings).await.map(|_| Damage::Missing);
        }
        if block.corrupt {
            return Some(Damage::Corrupt);
        }
        let addresses = block.nodes.iter().map(|node| Some(node.id.as_ref()?.address(settings.by_hostname())));
        let addresses: Vec<String> = addresses.collect::<Option<_>>()?;
        let replicas =
            join_all(addresses.iter().map(|address| replica::check(address, &block, self.probe_range()))).await;
        if replicas.contains(&Replica::NotDamaged) {
            return None;
        }
        Some(if replicas.contains(&Replica::Missing) { Damage::Missing } else { Damage::Corrupt })
    }

    async fn infer(&self, nodes: &[DatanodeId]) -> Option<Damage> {
        let (good_path, good_offset) = self.cluster.last_read()?;
        let addresses: Vec<String> =
            nodes.iter().map(|node| node.address(self.cluster.settings.by_hostname())).collect();
        for _ in 0..CONFIRMATIONS {
            let answers = join_all(addresses.iter().map(|address| diagnose::connects(address))).await;
            answers.iter().all(Result::is_ok).then_some(())?;
            self.reread(&good_path, good_offset..good_offset + 1).await?.ok()?;
            let failed = tried_nodes(&self.reread(self.path, self.probe_range()).await?.err()?)?;
            failed.iter().all(|node| nodes.contains(node)).then_some(())?;
        }
        Some(Damage::Missing)
    }

    /// Reads the first packet of `range` with fresh block locations. `None` if the read cannot start or times out.
    async fn reread(&self, path: &str, range: Range<u64>) -> Option<Result<(), HdfsError>> {
        let opened = self.cluster.call_once("open a file again", CALL_TIMEOUT, |client| {
            let path = path.to_owned();
            async move { client.read(&path).await }
        });
        let reader = opened.await.ok().filter(|reader| range.end <= reader.file_length() as u64)?;
        let mut packets = reader.read_range_stream(range.start as usize, (range.end - range.start) as usize).boxed();
        tokio::time::timeout(REREAD_TIMEOUT, packets.try_next()).await.ok().map(|packet| packet.map(drop))
    }
}

fn tried_nodes(error: &HdfsError) -> Option<Vec<DatanodeId>> {
    let HdfsError::DataTransferError(message) = error else { return None };
    failure::failed_datanodes(message)
}

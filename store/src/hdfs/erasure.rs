//! Refuses erasure coding policies other than Reed-Solomon. hdfs-native computes that parity whatever the policy says,
//! so HDFS would rebuild a lost block with wrong bytes.
//!
//! The library does not show a file's policy, and `diagnose` cannot log in with Kerberos. So the policy is taken from two
//! answers of the NameNode: it does not set the replication of an erasure-coded file, and it names the policy when it
//! cannot place a block.

use super::pool::CALL_TIMEOUT;
use super::{HdfsLocation, failure, parent};
use bytes::Bytes;
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind, Result};
use hdfs_native::WriteOptions;
use std::time::Duration;
use tokio::time::Instant;

/// Just below HDFS's largest block size, 256 TiB.
const UNPLACEABLE_BLOCK_BYTES: u64 = (1 << 48) - (1 << 20);
/// How long an accepted policy is trusted. Each probe leaves a warning in the NameNode's log.
const PROBE_INTERVAL: Duration = Duration::from_secs(600);
const MAX_ACCEPTED_FOLDERS: usize = 1_024;
/// Deeper folders of a location share their ancestor's result. This depth tells a repository's packs from its metadata.
const FOLDER_DEPTH: usize = 2;

/// Checks the policy of the new, empty file `temporary`.
pub(super) async fn check(place: &HdfsLocation, temporary: &str, doing: &str) -> Result<()> {
    let depth = place.folder.split('/').count() + FOLDER_DEPTH;
    let folder = parent(temporary).split('/').take(depth).collect::<Vec<_>>().join("/");
    let is_accepted = place.cluster.erasure_coded().get(&folder).is_some_and(|at| at.elapsed() < PROBE_INTERVAL);
    if is_accepted || is_replicated(place, temporary, doing).await? {
        return Ok(());
    }
    match policy(place, &format!("{temporary}-probe"), doing).await? {
        Some(policy) if is_reed_solomon(&policy) => {}
        Some(policy) => {
            let lead = "Coffer cannot write the parity of this folder's erasure coding policy; choose replication or a policy \
                        such as RS-6-3-1024k with hdfs ec -setPolicy";
            return Err(Error::invalid(format!("{doing}: the policy is {policy}")).with_lead(lead));
        }
        None => {
            tracing::warn!(folder, "the erasure coding policy is unknown; check that it is neither XOR nor RS-LEGACY")
        }
    }
    let mut accepted = place.cluster.erasure_coded();
    if accepted.len() >= MAX_ACCEPTED_FOLDERS {
        accepted.clear();
    }
    accepted.insert(folder, Instant::now());
    Ok(())
}

/// HDFS names each policy `CODEC-data-parity-cell`.
fn is_reed_solomon(policy: &str) -> bool {
    policy.rsplitn(4, '-').last() == Some("RS")
}

async fn is_replicated(place: &HdfsLocation, path: &str, doing: &str) -> Result<bool> {
    let asked = place.cluster.call(doing, CALL_TIMEOUT, |client| {
        let path = path.to_owned();
        async move {
            Ok(client.get_file_info(&path).await?.replication > Some(1) || client.set_replication(&path, 1).await?)
        }
    });
    match asked.await {
        // The cluster demands more replicas than this file reports.
        Err(error) if error.kind() == ErrorKind::Invalid => Ok(false),
        answer => answer,
    }
}

/// The policy that a new file at `probe` gets, if the NameNode names one.
async fn policy(place: &HdfsLocation, probe: &str, doing: &str) -> Result<Option<String>> {
    let written = place.cluster.call_once(doing, CALL_TIMEOUT, |client| {
        let (path, options) = (probe.to_owned(), WriteOptions::default().block_size(UNPLACEABLE_BLOCK_BYTES));
        async move { client.create(&path, options).await?.write_bytes(Bytes::from_static(&[0])).await }
    });
    let written = written.await;
    place.remove_file(probe).await?;
    let Err(error) = written else { return Ok(None) };
    match failure::unplaced_policy(error.details()) {
        // A block that is not placed for lack of replicas belongs to a replicated file.
        None if error.reason() != Some(Reason::BlockNotPlaced) => Err(error),
        policy => Ok(policy.map(str::to_owned)),
    }
}

//! Calls from a load to the leader frontend. Each attempt goes to the frontend that most recently announced itself as
//! leader.

use crate::cluster::Cluster;
use crate::limits::FRONTEND_CALL_TIMEOUT;
use coffer_proto::v1::frontend_client::FrontendClient;
use coffer_proto::{links, status, v1};
use coffer_stdx::error::Reason;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Lasts at least 11 s, which is longer than the slowest transfer of the leadership.
const BEGIN_RETRY: Policy = Policy { attempts: 26, first_ms: 100, max_ms: 1_000 };
/// The retry policy for a commit: about a minute, enough to outlast a leader election, which takes seconds.
const COMMIT_RETRY: Policy = Policy { attempts: 16, first_ms: 200, max_ms: 5_000 };
/// Few retries suffice: if the abort is lost, the leader sees from heartbeats that the load has ended, and aborts it.
const ABORT_RETRY: Policy = Policy { attempts: 3, first_ms: 100, max_ms: 400 };

pub async fn begin(cluster: &Cluster, request: &v1::BeginLoadRequest) -> Result<v1::LoadPlan> {
    BEGIN_RETRY
        .run_within(FRONTEND_CALL_TIMEOUT * 5, || async {
            let (mut client, address) = client(cluster)?;
            answer(&address, FRONTEND_CALL_TIMEOUT, client.begin_load(request.clone())).await
        })
        .await
}

/// Commit a transaction. After a transient error, the outcome is unknown.
pub async fn finish(cluster: &Cluster, request: &v1::FinishLoadRequest) -> Result<v1::FinishLoadReply> {
    COMMIT_RETRY
        .run(|| async {
            let (mut client, address) = client(cluster)?;
            answer(&address, FRONTEND_CALL_TIMEOUT * 2, client.finish_load(request.clone())).await
        })
        .await
}

/// Commit or abort a two-phase load. Returns the transaction id.
pub async fn end(cluster: &Cluster, request: &v1::EndLoadRequest) -> Result<u64> {
    let tries = AtomicU32::new(0);
    let ended = COMMIT_RETRY.run(|| async {
        let again = tries.fetch_add(1, Ordering::Relaxed) > 0;
        let (mut client, address) = client(cluster)?;
        let request = v1::EndLoadRequest { again, ..request.clone() };
        answer(&address, FRONTEND_CALL_TIMEOUT * 2, client.end_load(request)).await
    });
    ended.await.map(|reply| reply.transaction_id)
}

pub async fn abort(cluster: &Cluster, transaction_id: u64, reason: &str) {
    let request = v1::AbortLoadRequest { transaction_id, reason: reason.to_owned() };
    let aborted = ABORT_RETRY
        .run(|| async {
            let (mut client, address) = client(cluster)?;
            answer(&address, FRONTEND_CALL_TIMEOUT, client.abort_load(request.clone())).await
        })
        .await;
    if let Err(error) = aborted {
        tracing::warn!(transaction = transaction_id, %error, "the abort of a load was not taken");
    }
}

/// Ask the leader to check the user's credentials and privilege for the request.
pub async fn login(cluster: &Cluster, request: &v1::CheckLoginRequest) -> Result<()> {
    BEGIN_RETRY
        .run_within(FRONTEND_CALL_TIMEOUT * 5, || async {
            let (mut client, address) = client(cluster)?;
            answer(&address, FRONTEND_CALL_TIMEOUT, client.check_login(request.clone())).await.map(|_| ())
        })
        .await
}

/// The status of the load that already uses a label, derived from the frontend's error.
pub fn existing_status(refusal: &Error) -> Option<&'static str> {
    match refusal.reason()? {
        Reason::LabelRunning => Some("RUNNING"),
        Reason::LabelPrecommitted => Some("PRECOMMITTED"),
        Reason::LabelFinished => Some("FINISHED"),
        _ => None,
    }
}

fn client(cluster: &Cluster) -> Result<(FrontendClient<Channel>, String)> {
    let address = cluster.leader()?.frontend;
    let client = FrontendClient::new(cluster.channel(&address)?)
        .max_decoding_message_size(coffer_proto::channel::MAX_MESSAGE_BYTES)
        .max_encoding_message_size(coffer_proto::channel::MAX_MESSAGE_BYTES);
    Ok((client, address))
}

async fn answer<T>(
    address: &str,
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T> {
    let peer = format!("frontend {address}");
    match tokio::time::timeout(limit, links::guard(address, links::PATIENCE, call)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(error)) => Err(status::from_status(&error, &peer)),
        Err(_) => Err(Error::timeout(format!("{peer}: no answer within {} s", limit.as_secs()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_label_reports_the_existing_status() {
        let taken = |reason: Reason| Error::already_exists("any wording").with_reason(reason);
        assert_eq!(existing_status(&taken(Reason::LabelFinished)), Some("FINISHED"));
        assert_eq!(existing_status(&taken(Reason::LabelRunning)), Some("RUNNING"));
        assert_eq!(existing_status(&taken(Reason::LabelPrecommitted)), Some("PRECOMMITTED"));
        assert_eq!(existing_status(&Error::conflict("status [PREPARE]")), None);
    }
}

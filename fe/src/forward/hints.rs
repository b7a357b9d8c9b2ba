//! A follower polls the leader for the live backends, to redirect loads and choose replicas. The list is only a hint
//! and may be stale.

use crate::exec::Context;
use coffer_fe_meta::limits;
use coffer_fe_raft::{Leader, NodeId};
use coffer_proto::ids::BackendId;
use coffer_proto::v1;
use coffer_proto::v1::leader_client::LeaderClient;
use coffer_stdx::Result;
use coffer_stdx::shutdown::Shutdown;
use futures::TryFutureExt;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::Response;

const POLL_INTERVAL: Duration = Duration::from_millis(1_000);
/// Retry interval until a leader has replied.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The header of a reply that lists the ids of the poor coordinators. The message itself is a closed type.
const POOR_COORDINATORS: &str = "coffer-poor-coordinators";
/// Keeps that header below the size limit.
const MAX_POOR_COORDINATORS: usize = 500;

pub(super) fn reply(alive: Vec<v1::BackendAddress>, poor: &BTreeSet<BackendId>) -> Response<v1::BackendsReply> {
    let mut reply = Response::new(v1::BackendsReply { alive });
    if let Ok(ids) = Vec::from_iter(poor.iter().take(MAX_POOR_COORDINATORS).map(BackendId::to_string)).join(",").parse()
    {
        reply.metadata_mut().insert(POOR_COORDINATORS, ids);
    }
    reply
}

fn poor_coordinators(reply: &Response<v1::BackendsReply>) -> Option<BTreeSet<BackendId>> {
    let ids = reply.metadata().get(POOR_COORDINATORS)?.to_str().ok()?;
    Some(ids.split(',').filter_map(|id| id.parse().ok()).map(BackendId).collect())
}

/// Polls the leader while this frontend is a follower, until shutdown.
pub async fn follow(context: Context, shutdown: Shutdown) {
    let token = shutdown.token();
    let asking = async {
        loop {
            let heard = match context.meta.leader() {
                Leader::Here => {
                    context.backends.heard(Vec::new());
                    context.backends.heard_of_links(None);
                    true
                }
                Leader::At(id, address) => match ask(&context, id, &address).await {
                    Ok(alive) => {
                        context.backends.heard(alive);
                        true
                    }
                    Err(error) => {
                        tracing::debug!(address, %error, "the leader does not say which backends live");
                        false
                    }
                },
                Leader::Unknown => false,
            };
            tokio::time::sleep(if heard { POLL_INTERVAL } else { RETRY_INTERVAL }).await;
        }
    };
    token.run_until_cancelled(asking).await;
}

async fn ask(context: &Context, id: NodeId, address: &str) -> Result<Vec<v1::BackendAddress>> {
    let Some(peers) = context.meta.peers() else { return Ok(Vec::new()) };
    let mut client = LeaderClient::new(peers.channel(address)?);
    let request = v1::BackendsRequest { peer: Some(peers.head(id)) };
    let call = client.backends(request).inspect_ok(|reply| {
        context.backends.heard_of_links(poor_coordinators(reply).map(|poor| (address.to_owned(), poor)))
    });
    let reply = peers.await_reply(address, limits::STATUS_TIMEOUT, call).await?;
    Ok(reply.alive)
}

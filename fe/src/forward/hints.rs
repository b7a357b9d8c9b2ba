//! A follower polls the leader for the live backends, to redirect loads and choose replicas. The list is only a hint
//! and may be stale.

use crate::exec::Context;
use coffer_fe_meta::limits;
use coffer_fe_raft::{Leader, NodeId};
use coffer_proto::v1;
use coffer_proto::v1::leader_client::LeaderClient;
use coffer_stdx::Result;
use coffer_stdx::shutdown::Shutdown;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(1_000);
/// Retry interval until a leader has replied.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Polls the leader while this frontend is a follower, until shutdown.
pub async fn follow(context: Context, shutdown: Shutdown) {
    let token = shutdown.token();
    let asking = async {
        loop {
            let heard = match context.meta.leader() {
                Leader::Here => {
                    context.backends.heard(Vec::new());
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
    let reply = peers.await_reply(address, limits::STATUS_TIMEOUT, client.backends(request)).await?;
    Ok(reply.alive)
}

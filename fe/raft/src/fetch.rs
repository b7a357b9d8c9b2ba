//! A frontend that hears no leader fetches its Raft messages, in case only the calls to it are blocked. It then stays
//! current and serves its clients. It still cannot be elected, because voters check that they can call a candidate.

use crate::core::Core;
use crate::handle::Meta;
use crate::mailbox::FETCH_WAIT;
use crate::service::{Service, check};
use crate::types::NodeId;
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_meta::limits;
use coffer_proto::status::to_status;
use coffer_proto::v1::raft_mailbox_client::RaftMailboxClient;
use coffer_proto::v1::raft_mailbox_server::{RaftMailbox, RaftMailboxServer};
use coffer_proto::{channel, v1};
use coffer_stdx::shutdown::Shutdown;
use futures::future::join_all;
use futures::stream;
use tonic::{Request, Response, Status};

/// Fetches whenever that is needed, until `shutdown`.
pub fn start(meta: Meta, shutdown: &Shutdown) {
    shutdown.spawn(shutdown.token().run_until_cancelled_owned(async move {
        let Some((core, _)) = meta.core() else { return };
        loop {
            tokio::time::sleep(FETCH_WAIT).await;
            if core.timer.leader_silence() >= limits::LEADER_SILENT {
                let members = core.raft.metrics().borrow().membership_config.membership().clone();
                let others = members.nodes().filter(|(id, _)| **id != core.node_id);
                let sessions: Vec<_> = others.map(|(id, node)| fetch_from(&meta, core, *id, &node.addr)).collect();
                join_all(sessions).await;
            }
        }
    }));
}

/// Ends once that frontend has no message: it does not lead, or it can call this one again.
async fn fetch_from(meta: &Meta, core: &Core, id: NodeId, address: &str) -> Result<!> {
    let (mut client, mut request) =
        (RaftMailboxClient::new(channel::connect(address)?), v1::FetchRaftMessage::default());
    request.peer = Some(core.peers.head(id));
    loop {
        (request.replied_id, request.id) = (request.id, rand::random());
        let chunks = core.peers.await_reply(address, 2 * FETCH_WAIT, client.fetch(request.clone())).await?;
        let body = Service { meta: meta.clone() }.receive(chunks).await?;
        request.reply = Some(v1::RaftReply { body: body.into() });
    }
}

/// The leader's side.
pub fn service(meta: Meta) -> RaftMailboxServer<impl RaftMailbox> {
    RaftMailboxServer::new(Mailboxes(meta))
}

struct Mailboxes(Meta);

#[tonic::async_trait]
impl RaftMailbox for Mailboxes {
    type FetchStream = stream::Iter<std::vec::IntoIter<Result<v1::RaftChunk, Status>>>;

    async fn fetch(&self, request: Request<v1::FetchRaftMessage>) -> Result<Response<Self::FetchStream>, Status> {
        let request = request.into_inner();
        check(&self.0, request.peer.as_ref()).map_err(|error| to_status(&error))?;
        let from = request.peer.as_ref().map_or(0, |peer| peer.from);
        let replicates =
            |core: &&Core| core.raft.metrics().borrow().replication.as_ref().is_some_and(|to| to.contains_key(&from));
        let nothing = || to_status(&Error::unavailable("this frontend has no message for the caller"));
        let core = self.0.core().map(|(core, _)| core).filter(replicates).ok_or_else(nothing)?;
        let chunks = core.peers.mailbox(from).fetch(request).await.ok_or_else(nothing)?;
        Ok(Response::new(stream::iter(Vec::from_iter(chunks.into_iter().map(Ok)))))
    }
}

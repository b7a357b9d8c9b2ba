//! Sends a statement to the leader and reads the reply.
//!
//! The wait ends when the leader changes or stops responding, because a frozen or partitioned leader never replies.

use super::Attempt;
use crate::exec::{Answer, Context, Done, RowSet, Session};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::limits;
use coffer_fe_raft::{Leader, NodeId, Peers};
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::status::{from_status, from_wire, is_unsent};
use coffer_proto::v1;
use coffer_proto::v1::forward_reply::Kind;
use coffer_proto::v1::leader_client::LeaderClient;
use std::collections::HashMap;
use std::time::Duration;
use tonic::Streaming;
use tonic::transport::Channel;

/// A variable in each request, which says that this frontend implements the property `wait`. Releases up to 0.3.0 would
/// forward such a statement, and answer their client as soon as the job has started.
pub(super) const CAN_WAIT: &str = "forwarder_can_wait";

pub(super) struct Target<'a> {
    pub id: NodeId,
    pub address: &'a str,
}

/// Sends the statement to another frontend, where it may wait up to `wait` for the read barrier.
pub(super) async fn run(
    context: &Context,
    session: &mut Session,
    text: &str,
    request: &str,
    wait: Duration,
    Target { id, address }: Target<'_>,
) -> Attempt {
    let (peers, mut client) = match client(context, address) {
        Ok(way) => way,
        Err(error) => return Attempt::NotBegun(error),
    };
    if peers.silent(address) >= limits::LEADER_SILENT {
        return Attempt::NotBegun(Error::not_leader(format!("frontend {address} does not answer")));
    }
    let message = message(peers, session, text, request, wait, id);
    let peer = format!("frontend {address}");
    let answer = async {
        match client.forward(message).await {
            Ok(replies) => read(replies.into_inner(), &peer, &mut session.database).await,
            // The connection failed, so nothing was sent.
            Err(status) if is_unsent(&status) => Attempt::NotBegun(from_status(&status, &peer)),
            Err(status) => failed(from_status(&status, &peer)),
        }
    };
    tokio::select! {
        tried = answer => tried,
        why = wait_for_leader_loss(context, peers, id, address) => Attempt::Lost(Error::not_leader(format!("{peer} {why}"))),
    }
}

/// Runs SHOW PROCESSLIST or KILL on frontend `id` at `address`.
pub(super) async fn connections(
    context: &Context,
    session: &Session,
    text: &str,
    id: NodeId,
    address: &str,
) -> Result<Answer> {
    let within = limits::STATUS_TIMEOUT;
    let (peers, mut client) = client(context, address)?;
    let message = message(peers, session, text, "", within, id);
    let peer = format!("frontend {address}");
    let answer = async {
        let replies = client.connections(message).await.map_err(|status| from_status(&status, &peer))?;
        match read(replies.into_inner(), &peer, &mut None).await {
            Attempt::Answered(answer) => answer,
            Attempt::NotBegun(error) | Attempt::Lost(error) => Err(error),
        }
    };
    let late = || Error::timeout(format!("{peer} did not answer within {} ms", within.as_millis()));
    tokio::time::timeout(within, answer).await.unwrap_or_else(|_| Err(late()))
}

fn client<'c>(context: &'c Context, address: &str) -> Result<(&'c Peers, LeaderClient<Channel>)> {
    let peers = context.meta.peers().ok_or_else(|| Error::bug("this frontend has no way to others"))?;
    let client = LeaderClient::new(peers.channel(address)?)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(limits::MAX_FORWARDED_BYTES);
    Ok((peers, client))
}

fn message(
    peers: &Peers,
    session: &Session,
    text: &str,
    request: &str,
    wait: Duration,
    to: NodeId,
) -> v1::ForwardRequest {
    v1::ForwardRequest {
        peer: Some(peers.head(to)),
        request_id: request.to_owned(),
        statement: text.to_owned(),
        connection: session.connection,
        user: session.user.clone(),
        host: session.host.clone(),
        database: session.database.clone(),
        account: session.account.clone(),
        variables: session
            .variables
            .clone()
            .into_iter()
            .chain([(CAN_WAIT.to_owned(), String::new())])
            .collect::<HashMap<_, _>>(),
        wait_ms: (wait.as_millis() as u64).max(1),
    }
}

fn failed(error: Error) -> Attempt {
    match error.kind() {
        ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::NotLeader => Attempt::Lost(error),
        _ => Attempt::Answered(Err(error)),
    }
}

/// Returns a reason once `id` is no longer the leader or stops answering the regular polls of [`super::follow`].
async fn wait_for_leader_loss(context: &Context, peers: &Peers, id: NodeId, address: &str) -> &'static str {
    while matches!(context.meta.leader(), Leader::At(now, _) if now == id) {
        if peers.silent(address) >= limits::LEADER_SILENT {
            return "does not answer";
        }
        tokio::time::sleep(limits::LEADER_RETRY_INTERVAL).await;
    }
    "does not lead any more"
}

async fn read(mut replies: Streaming<v1::ForwardReply>, peer: &str, database: &mut Option<String>) -> Attempt {
    let mut set: Option<RowSet> = None;
    loop {
        let kind = match replies.message().await {
            Ok(Some(reply)) => reply.kind,
            Ok(None) => {
                return match set {
                    Some(set) => Attempt::Answered(Ok(Answer::Rows(set))),
                    None => Attempt::Lost(Error::unavailable(format!("{peer}: gave no answer"))),
                };
            }
            Err(status) => return failed(from_status(&status, peer)),
        };
        match kind {
            Some(Kind::Done(done)) => {
                if done.left_database {
                    *database = None;
                }
                let done = Done { affected: done.affected, warnings: done.warnings, info: done.info };
                return Attempt::Answered(Ok(Answer::Done(done)));
            }
            Some(Kind::Columns(columns)) => set = Some(RowSet::new(columns.names)),
            Some(Kind::Rows(rows)) => {
                if let Err(error) = append_rows(set.as_mut(), rows, peer) {
                    return Attempt::Answered(Err(error));
                }
            }
            Some(Kind::Error(told)) => return refusal(told),
            None => return Attempt::Answered(Err(Error::bug(format!("{peer}: an answer of an unknown kind")))),
        }
    }
}

fn append_rows(set: Option<&mut RowSet>, rows: v1::ForwardRows, peer: &str) -> Result<()> {
    let set = set.ok_or_else(|| Error::bug(format!("{peer}: rows without columns")))?;
    set.rows.extend(rows.rows.into_iter().map(|row| row.cells.into_iter().map(|cell| cell.text).collect()));
    Ok(())
}

fn refusal(told: v1::ForwardError) -> Attempt {
    let error = told.error.as_ref().map_or_else(|| Error::bug("an error without a text"), from_wire);
    let error = error.numbered(u16::try_from(told.number).unwrap_or(0));
    if told.not_begun {
        Attempt::NotBegun(error)
    } else if error.kind() == ErrorKind::NotLeader {
        Attempt::Lost(error)
    } else {
        Attempt::Answered(Err(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::status::to_wire;

    #[test]
    fn errors_keep_kind_text_number_and_retryability() {
        let told = |error: &Error, not_begun| v1::ForwardError {
            error: Some(to_wire(error)),
            number: u32::from(error.number()),
            not_begun,
        };
        let exists = coffer_fe_meta::error::database_exists("d");
        let Attempt::Answered(Err(error)) = refusal(told(&exists, false)) else { panic!("an answer") };
        assert_eq!(error, exists);
        assert!(matches!(refusal(told(&Error::not_leader("x"), true)), Attempt::NotBegun(_)));
        assert!(matches!(refusal(told(&Error::not_leader("x"), false)), Attempt::Lost(_)));
        assert!(matches!(failed(Error::unavailable("broke")), Attempt::Lost(_)));
        assert!(matches!(failed(Error::denied("dropped")), Attempt::Answered(Err(_))));
    }
}

//! The leader's Raft messages for a frontend that it cannot call, until that frontend fetches them (`fetch`).

use bytes::Bytes;
use coffer_fe_meta::error::{Error, Result};
use coffer_proto::v1;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// How long a fetch waits. Heartbeats are much more frequent.
pub(super) const FETCH_WAIT: Duration = Duration::from_secs(1);
/// How long after a fetch the frontend is expected to fetch again.
const IN_USE_FOR: Duration = Duration::from_secs(3);
const QUEUED_MESSAGES: usize = 4;

type Message = (Vec<v1::RaftChunk>, oneshot::Sender<Bytes>);

pub(super) struct Mailbox {
    sender: mpsc::Sender<Message>,
    receiver: tokio::sync::Mutex<mpsc::Receiver<Message>>,
    last: Mutex<LastFetch>,
}

struct LastFetch {
    at: Instant,
    /// The id of the fetch, and who waits for the reply to its message.
    awaited: Option<(u64, oneshot::Sender<Bytes>)>,
}

impl Default for Mailbox {
    fn default() -> Mailbox {
        let (sender, receiver) = mpsc::channel(QUEUED_MESSAGES);
        Mailbox { sender, receiver: receiver.into(), last: Mutex::new(LastFetch { at: Instant::now(), awaited: None }) }
    }
}

impl Mailbox {
    fn last(&self) -> MutexGuard<'_, LastFetch> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.last().at.elapsed() < IN_USE_FOR
    }

    /// Posts a message, and waits up to `limit` for its reply.
    pub(super) async fn send(&self, chunks: Vec<v1::RaftChunk>, limit: Duration) -> Result<Bytes> {
        let (sender, reply) = oneshot::channel();
        let exchange = async {
            self.sender.send((chunks, sender)).await.ok()?;
            reply.await.ok()
        };
        timeout(limit, exchange)
            .await
            .ok()
            .flatten()
            .ok_or_else(|| Error::timeout("no answer from a frontend that fetches its messages"))
    }

    /// Delivers the request's reply, and waits for the next message.
    pub(super) async fn fetch(&self, request: v1::FetchRaftMessage) -> Option<Vec<v1::RaftChunk>> {
        self.last().at = Instant::now();
        // A reply to any other message could acknowledge entries that the frontend never got.
        if let Some(((_, sender), reply)) =
            self.last().awaited.take_if(|(id, _)| *id == request.replied_id).zip(request.reply)
        {
            let _ = sender.send(reply.body);
        }
        let next = async {
            let mut receiver = self.receiver.lock().await;
            loop {
                let (chunks, sender) = receiver.recv().await?;
                if !sender.is_closed() {
                    self.last().awaited = Some((request.id, sender));
                    return Some(chunks);
                }
            }
        };
        timeout(FETCH_WAIT, next).await.ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_reply_is_not_taken_for_that_of_the_next_message() {
        let mailbox = Mailbox::default();
        let leader = async {
            let send = async || mailbox.send(Vec::new(), 5 * FETCH_WAIT).await.ok();
            [send().await, send().await]
        };
        let follower = async {
            for (id, replied_id, pause_s) in [(1, 0, 6), (2, 0, 0), (3, 1, 0), (4, 2, 0)] {
                let mut request = v1::FetchRaftMessage::default();
                (request.id, request.replied_id) = (id, replied_id);
                request.reply = Some(v1::RaftReply { body: format!("to {replied_id}").into() });
                mailbox.fetch(request).await;
                tokio::time::sleep(Duration::from_secs(pause_s)).await;
            }
        };
        assert_eq!(tokio::join!(leader, follower).0, [None, Some("to 2".into())]);
    }
}

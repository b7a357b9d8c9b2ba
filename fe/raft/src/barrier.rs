//! The read barrier: a read sees every write acknowledged before it began.
//!
//! A read gets the commit index from the leader, which first confirms its leadership, and then waits until that index
//! is applied locally. Concurrent reads share one request. Each read has its own deadline, which also runs while
//! earlier reads are being served.

use crate::core::Core;
use coffer_fe_meta::error::{Error, Reason, Result};
use coffer_fe_meta::limits;
use coffer_proto::messages::CATALOG_NOT_READY;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

/// Maximum reads queued for the next read index request.
const MAX_WAITING: usize = 4_096;

type Waiter = oneshot::Sender<Result<()>>;

/// The queue of waiting reads, shared by all clones.
#[derive(Clone)]
pub(super) struct Barrier {
    waiters: mpsc::Sender<Waiter>,
    /// Why the last read index request failed.
    last_error: watch::Receiver<Option<Error>>,
}

impl Barrier {
    pub(super) fn start(core: Core) -> Barrier {
        let (asks, waiting) = mpsc::channel(MAX_WAITING);
        let (trouble, seen) = watch::channel(None);
        tokio::spawn(run(core, waiting, trouble));
        Barrier { waiters: asks, last_error: seen }
    }

    /// Waits until the local state includes every write acknowledged before this call.
    pub(super) async fn pass(&self, deadline: Instant) -> Result<()> {
        let passing = async {
            let gone = || Error::unavailable("the metadata log has stopped");
            let (ask, answer) = oneshot::channel();
            self.waiters.send(ask).await.map_err(|_| gone())?;
            answer.await.map_err(|_| gone())?
        };
        tokio::time::timeout_at(deadline, passing).await.unwrap_or_else(|_| {
            let trouble = self.last_error.borrow().clone();
            Err(no_leader(&trouble.unwrap_or_else(|| Error::timeout("the leader does not answer in time"))))
        })
    }
}

async fn run(core: Core, mut waiting: mpsc::Receiver<Waiter>, trouble: watch::Sender<Option<Error>>) {
    let mut asks = Vec::new();
    while waiting.recv_many(&mut asks, MAX_WAITING).await > 0 {
        let answer = sync_with_leader(&core, &trouble).await;
        for ask in asks.drain(..) {
            // Ignore the send error: the reader may have timed out.
            let _ = ask.send(answer.clone());
        }
    }
}

async fn sync_with_leader(core: &Core, trouble: &watch::Sender<Option<Error>>) -> Result<()> {
    let deadline = Instant::now() + limits::LEADER_WAIT;
    loop {
        let error = match core.read_index().await {
            Ok(index) => {
                trouble.send_replace(None);
                return core.wait_applied(index, deadline).await;
            }
            Err(error) => error,
        };
        if !error.kind().is_transient() {
            return Err(error);
        }
        if Instant::now() >= deadline {
            return Err(no_leader(&error));
        }
        trouble.send_replace(Some(error));
        tokio::time::sleep(limits::LEADER_RETRY_INTERVAL).await;
    }
}

fn no_leader(cause: &Error) -> Error {
    Error::unavailable(format!(
        "{CATALOG_NOT_READY} No leader answered within {} s: {cause}",
        limits::LEADER_WAIT.as_secs()
    ))
    .with_reason(Reason::NoLeader)
}

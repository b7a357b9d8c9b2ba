//! One control stream: passes the leader's tasks to the queue, and sends back results, progress, heartbeats and
//! reports.

use crate::agent::queue::TaskQueue;
use crate::agent::report;
use crate::cluster::Cluster;
use crate::limits::PROGRESS_INTERVAL;
use crate::tablet::TabletStore;
use crate::task::blocking;
use coffer_proto::status;
use coffer_proto::v1::backend_message::Kind;
use coffer_proto::v1::{self, leader_message};
use coffer_stdx::{Error, Result};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tonic::{Status, Streaming};

#[derive(Debug)]
pub(super) struct Session {
    pub(super) store: Arc<TabletStore>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) queue: Arc<TaskQueue>,
    pub(super) to_leader: mpsc::Sender<Result<v1::BackendMessage, Status>>,
    pub(super) heartbeat: Duration,
}

impl Session {
    /// Runs until the stream breaks, and returns the cause.
    pub(super) async fn run(self, down: Streaming<v1::LeaderMessage>) -> Error {
        let talk = async {
            tokio::select! {
                ended = self.listen(down) => ended,
                ended = self.send_heartbeats() => ended,
                ended = self.send_results() => ended,
                ended = self.report() => ended,
            }
        };
        match talk.await {
            Err(error) => error,
            Ok(never) => match never {},
        }
    }

    async fn send(&self, kind: Kind) -> Result<()> {
        let message = v1::BackendMessage { kind: Some(kind) };
        self.to_leader.send(Ok(message)).await.map_err(|_| Error::unavailable("leading frontend: closed the stream"))
    }

    async fn listen(&self, mut down: Streaming<v1::LeaderMessage>) -> Result<!> {
        loop {
            let message = down.message().await.map_err(|error| status::from_status(&error, "leading frontend"))?;
            let message = message.ok_or_else(|| Error::unavailable("leading frontend: closed the stream"))?;
            match message.kind {
                Some(leader_message::Kind::Hello(hello)) => {
                    let cluster = self.cluster.clone();
                    let greeted = blocking(move || cluster.greet(&hello)).await;
                    if let Err(error) = greeted {
                        // Send the error to the leader as the stream's final status.
                        let _ = self.to_leader.send(Err(status::to_status(&error))).await;
                        return Err(error);
                    }
                }
                Some(leader_message::Kind::Task(task)) => self.queue.accept(task),
                Some(leader_message::Kind::Cancel(cancel)) => self.queue.cancel(&cancel.id),
                None => tracing::warn!("message of an unknown kind from the leading frontend ignored"),
            }
        }
    }

    async fn send_heartbeats(&self) -> Result<!> {
        let mut ticks = interval(self.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let (store, running) = (self.store.clone(), self.queue.running());
            let heartbeat = blocking(move || Ok(report::heartbeat(&store, running))).await?;
            let loads = Some(v1::CoordinatedLoads { transaction_ids: self.cluster.coordinated_loads().ids() });
            self.send(Kind::Heartbeat(v1::BackendHeartbeat { loads, ..heartbeat })).await?;
        }
    }

    async fn send_results(&self) -> Result<!> {
        let mut ticks = interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while let Some(result) = self.queue.peek_result() {
                let id = result.id.clone();
                self.send(Kind::Result(result)).await?;
                self.queue.delivered(&id);
            }
            tokio::select! {
                () = self.queue.wait_for_result() => {}
                _ = ticks.tick() => {
                    for progress in self.queue.progress() {
                        self.send(Kind::Progress(progress)).await?;
                    }
                }
            }
        }
    }

    async fn report(&self) -> Result<!> {
        loop {
            let store = self.store.clone();
            let parts = blocking(move || Ok(report::tablets(&store))).await?;
            for part in parts {
                self.send(Kind::Tablets(part)).await?;
            }
            report::until_due(&self.store, self.store.count()).await;
        }
    }
}

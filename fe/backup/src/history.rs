//! The leader's side of history: logs the time, expires journal entries, and serves the `History` service to backends.

use crate::attachment::locate::Locator;
use crate::context::Context;
use coffer_fe_meta::catalog::clock::Step;
use coffer_fe_meta::command::{Command, UndoChange};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::ids::{PartitionId, TableId};
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::history_server::{History, HistoryServer};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Minimum time between two expiries. A busy journal expires its entries as it grows.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// How often the leader looks at its clock. An idle leader's log has too few readings to show a small step.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Journal {
    context: Context,
    /// A step whose proposal has failed. Logging it twice only widens its lag.
    unlogged: Arc<Mutex<Option<Step>>>,
}

impl Journal {
    pub(crate) fn new(context: Context) -> Journal {
        Journal { context, unlogged: Arc::default() }
    }

    async fn propose(&self, change: UndoChange) -> Result<()> {
        self.context.meta.propose(Command::Undo(change)).await.map(drop)
    }

    async fn log_next_step(&self) -> Result<()> {
        let mut unlogged = self.unlogged.lock().await;
        let step = match *unlogged {
            Some(step) => step,
            None => *unlogged.insert(next_step().await),
        };
        self.propose(UndoChange::ClockStepped(step)).await?;
        *unlogged = None;
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Chore {
    LogTime,
    Expire,
    WatchClock,
}

impl Duty for Journal {
    type Key = Chore;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Chore>) {
        let (clock, has_clock) = (state.history.clock(), state.rules >= feature_version::RECOVERY_POINTS);
        let has_lag = state.rules >= feature_version::COMPARISONS && clock.has_unknown_lag(plan.now_ms());
        if state.rules >= feature_version::COMPARISONS {
            plan.start(Chore::WatchClock);
        }
        if plan.has_waited(&Chore::Expire, EXPIRY_INTERVAL) && state.needs_expiry(plan.now_ms()) {
            plan.start(Chore::Expire);
        } else if has_lag || has_clock && (plan.has_reached(clock.next_tick_ms()) || clock.needs_tick(plan.now_ms())) {
            plan.start(Chore::LogTime);
        }
    }

    async fn run(self, chore: Chore, _: u64) -> Result<()> {
        match chore {
            Chore::LogTime | Chore::Expire => self.propose(UndoChange::Expire).await,
            Chore::WatchClock => self.log_next_step().await,
        }
    }
}

async fn next_step() -> Step {
    let (mut began, mut before_ms) = (Instant::now(), now_ms());
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let (ended, after_ms) = (Instant::now(), now_ms());
        if let Some(step) = Step::between(before_ms, (ended - began).as_millis() as u64, after_ms) {
            return step;
        }
        (began, before_ms) = (ended, after_ms);
    }
}

pub fn service(context: Context) -> HistoryServer<impl History> {
    HistoryServer::new(Service { context, locator: Locator::default() }).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

struct Service {
    context: Context,
    locator: Locator,
}

impl Service {
    async fn find_floors(&self, request: v1::FloorsRequest) -> Result<v1::FloorsReply> {
        let meta = &self.context.meta;
        meta.barrier().await?;
        let tables: BTreeSet<TableId> = request.crowded_table_ids.into_iter().map(TableId).collect();
        if !tables.is_empty() && meta.view(|state| state.rules >= feature_version::UNDO) {
            tracing::warn!(tables = tables.len(), "shortening the history of tables, because a disk is filling up");
            meta.propose(Command::Undo(UndoChange::GiveWay { tables, is_urgent: request.urgent, now_ms: now_ms() }))
                .await?;
        }
        let (state, wanted) = (meta.view(State::clone), request.partition_ids.into_iter().map(PartitionId).collect());
        let floors = tokio::task::spawn_blocking(move || state.floors(&wanted, now_ms())).await;
        let floors = floors.map_err(|error| Error::bug(format!("compute the floors: {error}")))?;
        Ok(v1::FloorsReply { floors: floors.into_iter().map(|(partition, version)| (partition.0, version)).collect() })
    }

    async fn locate(&self, request: v1::AttachedTablet) -> Result<v1::DownloadTablets> {
        self.context.meta.barrier().await?;
        self.context.meta.mark()?;
        self.locator.locate(&self.context, request).boxed().await
    }
}

#[tonic::async_trait]
impl History for Service {
    async fn floors(&self, request: Request<v1::FloorsRequest>) -> Result<Response<v1::FloorsReply>, Status> {
        self.find_floors(request.into_inner()).await.map(Response::new).map_err(|error| to_status(&error))
    }

    async fn locate_attached(
        &self,
        request: Request<v1::AttachedTablet>,
    ) -> Result<Response<v1::DownloadTablets>, Status> {
        self.locate(request.into_inner()).await.map(Response::new).map_err(|error| to_status(&error))
    }
}

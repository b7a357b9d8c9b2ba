//! The leader's side of history: logs the time, expires journal entries, and serves the `History` service to backends.

use crate::attachment::locate::Locator;
use crate::context::Context;
use coffer_fe_meta::command::{Command, UndoChange};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::ids::{PartitionId, TableId};
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::history_server::{History, HistoryServer};
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tonic::{Request, Response, Status};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two expiries. A busy journal expires its entries as it grows.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) async fn run(context: Context, shutdown: Shutdown) {
    let expire = || async {
        let mut next_expiry = Instant::now();
        loop {
            let (needs_tick, needs_expiry) = context.meta.view(|state| {
                let has_clock = state.rules >= feature_version::RECOVERY_POINTS;
                let may_expire = Instant::now() >= next_expiry;
                (has_clock && state.history.clock().needs_tick(now_ms()), may_expire && state.needs_expiry(now_ms()))
            });
            let is_done =
                (needs_tick || needs_expiry) && context.meta.propose(Command::Undo(UndoChange::Expire)).await.is_ok();
            if is_done && needs_expiry {
                next_expiry = Instant::now() + EXPIRY_INTERVAL;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    context.meta.while_leading(&shutdown, expire).await;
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

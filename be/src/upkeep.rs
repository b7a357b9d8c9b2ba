//! The `Upkeep` service: compacts, inspects, rebuilds and sets aside replicas when the leader asks.

use crate::compact::{Compaction, full};
use crate::repair::rebuild;
use crate::scan::deleted;
use crate::tablet::TabletStore;
use crate::task::blocking;
use coffer_proto::v1::upkeep_server::Upkeep;
use coffer_proto::{status, v1};
use coffer_stdx::Result;
use std::sync::Arc;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};

pub(crate) struct UpkeepService {
    compaction: Compaction,
    /// Held while a tablet is compacted or read, so that the memory does not grow with the number of statements.
    turn: Arc<Mutex<()>>,
}

impl UpkeepService {
    pub(crate) fn new(compaction: Compaction) -> UpkeepService {
        UpkeepService { compaction, turn: Arc::default() }
    }

    pub(crate) fn store(&self) -> Arc<TabletStore> {
        Arc::clone(&self.compaction.store)
    }

    /// Stops after the current tablet if the caller disconnects.
    async fn find(&self, request: v1::UpkeepTablets, compacts: bool) -> Response<v1::DeletedRowsFound> {
        let (mut reply, counts_rows) = (v1::DeletedRowsFound::default(), request.counts_rows);
        for wanted in request.tablets {
            let turn = if compacts || counts_rows { Some(Arc::clone(&self.turn).lock_owned().await) } else { None };
            let compaction = self.compaction.clone();
            let found = blocking(move || {
                let _turn = turn;
                if compacts {
                    full::compact(&compaction, wanted)?;
                }
                deleted::find(&compaction.store, wanted, counts_rows)
            });
            reply.tablets.push(found.await.unwrap_or_else(|error| {
                let mut failed = v1::DeletedRows::default();
                (failed.tablet_id, failed.error) = (wanted.tablet_id, Some(error.to_string()));
                failed
            }));
        }
        Response::new(reply)
    }
}

fn done(outcome: Result<()>) -> Result<Response<v1::UpkeepDone>, Status> {
    outcome.map(|()| Response::new(v1::UpkeepDone::default())).map_err(|error| status::to_status(&error))
}

#[tonic::async_trait]
impl Upkeep for UpkeepService {
    async fn compact(&self, request: Request<v1::UpkeepTablets>) -> Result<Response<v1::DeletedRowsFound>, Status> {
        Ok(self.find(request.into_inner(), true).await)
    }

    async fn find_deleted_rows(
        &self,
        request: Request<v1::UpkeepTablets>,
    ) -> Result<Response<v1::DeletedRowsFound>, Status> {
        Ok(self.find(request.into_inner(), false).await)
    }

    async fn rebuild(&self, request: Request<v1::RebuildTablets>) -> Result<Response<v1::UpkeepDone>, Status> {
        let (store, work) = (Arc::clone(&self.compaction.store), request.into_inner());
        done(blocking(move || rebuild::run(&store, &work)).await)
    }

    async fn set_aside_replaced(
        &self,
        request: Request<v1::SetAsideReplaced>,
    ) -> Result<Response<v1::UpkeepDone>, Status> {
        let (store, work) = (Arc::clone(&self.compaction.store), request.into_inner());
        let set_aside = move || {
            let mut usable = store.disks().iter().filter(|disk| disk.usable());
            usable.try_for_each(|disk| store.set_aside(disk, work.folder, &work.tablet_ids))
        };
        done(blocking(set_aside).await)
    }
}

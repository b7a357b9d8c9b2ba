//! The catalogs with which a frontend's running queries began, so that the leader does not erase what they may read.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::map::Map;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::limits::STATUS_TIMEOUT;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{DbId, PartitionId, TableId};
use coffer_proto::v1::queries_client::QueriesClient;
use coffer_proto::v1::queries_server::{Queries, QueriesServer};
use coffer_proto::{status, v1};
use coffer_stdx::{Error, Result};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A frontend that does not answer counts as running a query for this long: the default `query_timeout`.
const MAX_SILENCE: Duration = Duration::from_secs(900);

type Catalog = Map<DbId, Database>;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RunningQueries(Arc<Mutex<Vec<Weak<Catalog>>>>);

impl RunningQueries {
    /// The query counts as running until the result is dropped.
    pub fn begin(&self, state: &State) -> impl Send + use<> {
        let (catalog, mut all) =
            (Arc::new(state.databases.clone()), self.0.lock().unwrap_or_else(PoisonError::into_inner));
        all.retain(|one| one.strong_count() > 0);
        all.push(Arc::downgrade(&catalog));
        catalog
    }

    fn may_read(&self, wanted: &v1::FindReaders) -> bool {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        all.iter().filter_map(Weak::upgrade).any(|catalog| {
            wanted.tables_by_partition.iter().any(|(partition, table)| {
                let table = catalog.get(&DbId(wanted.database_id)).and_then(|found| found.tables.get(&TableId(*table)));
                table.is_some_and(|table| table.partitions.contains_key(&PartitionId(*partition)))
            })
        })
    }

    /// Waits until no frontend runs a query that began while the catalog had a partition of the `removed` tables.
    pub async fn wait_for_readers(&self, meta: &Meta, db: DbId, removed: &[Table]) {
        let mut request = v1::FindReaders::default();
        request.database_id = db.0;
        for table in removed {
            request.tables_by_partition.extend(table.partitions.keys().map(|partition| (partition.0, table.id.0)));
        }
        while self.may_read(&request) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let others = meta.view(|state| Vec::from_iter(state.frontends.keys().copied()));
        for id in others.into_iter().filter(|id| *id != meta.node_id()) {
            let mut heard = Instant::now();
            while heard.elapsed() < MAX_SILENCE {
                match ask(meta, id, request.clone()).await {
                    Ok(false) => break,
                    Ok(true) => heard = Instant::now(),
                    Err(error) => tracing::debug!(frontend = id, %error, "cannot ask for running queries"),
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// The gRPC service through which the leader asks this frontend.
    pub fn service(&self, meta: Meta) -> QueriesServer<impl Queries + use<>> {
        QueriesServer::new(Service(self.clone(), meta))
            .max_decoding_message_size(coffer_proto::channel::MAX_FILE_LIST_BYTES)
    }
}

async fn ask(meta: &Meta, id: u64, mut request: v1::FindReaders) -> Result<bool> {
    let address = meta.view(|state| state.frontends.get(&id).map(|frontend| frontend.address()));
    let Some((peers, address)) = meta.peers().zip(address) else { return Ok(false) };
    request.peer = Some(peers.head(id));
    let mut client = QueriesClient::new(peers.channel(&address)?);
    Ok(peers.await_reply(&address, STATUS_TIMEOUT, client.find(request)).await?.has_readers)
}

struct Service(RunningQueries, Meta);

#[tonic::async_trait]
impl Queries for Service {
    async fn find(&self, request: Request<v1::FindReaders>) -> Result<Response<v1::ReadersFound>, Status> {
        let checked = coffer_fe_raft::service::check(&self.1, request.get_ref().peer.as_ref());
        checked.map_err(|error: Error| status::to_status(&error))?;
        let mut reply = v1::ReadersFound::default();
        reply.has_readers = self.0.may_read(request.get_ref());
        Ok(Response::new(reply))
    }
}

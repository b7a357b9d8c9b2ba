//! The gRPC service through which an open load gets new partitions and AUTO_INCREMENT ids.
//!
//! Neither is undone when the load aborts: empty partitions stay, and ids have a gap.

use super::{Loads, table_dropped, unknown};
use crate::placement::{living, place};
use coffer_fe_meta::command::write::Write;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::state::State;
use coffer_fe_schema::auto_partition;
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::ids::TransactionId;
use coffer_proto::status::to_status;
use coffer_proto::v1;
use coffer_proto::v1::open_loads_server::{OpenLoads, OpenLoadsServer};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use coffer_table::ListValue;
use tonic::{Request, Response, Status};

/// Loads create partitions only until the table has this many.
const MAX_AUTO_PARTITIONS: usize = 4_096;

pub fn service(loads: Loads) -> OpenLoadsServer<Loads> {
    OpenLoadsServer::new(loads)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

impl Loads {
    async fn add_partitions(&self, id: TransactionId, keys: &str) -> Result<v1::LoadPlan> {
        let keys: Vec<Vec<ListValue>> =
            serde_json::from_str(keys).map_err(|error| Error::invalid(format!("partition keys: {error}")))?;
        let _one_at_a_time = self.shared.adding_partitions.lock().await;
        self.newest().await?;
        let state = self.shared.meta.view(State::clone);
        let load = state.transactions.get(&id).ok_or_else(|| unknown(id))?;
        if !load.state.is_open() {
            return Err(Error::conflict(format!("transaction {id} is {}", load.state.name())));
        }
        let (database, table) = state.table_by_id(load.db, load.table).ok_or_else(|| table_dropped(id))?;
        let missing = auto_partition::missing(table, &keys)?;
        if missing.is_empty() {
            return self.plan_of(id);
        }
        if table.partitions.len() + missing.len() > MAX_AUTO_PARTITIONS {
            return Err(Error::limit(format!(
                "table '{}' would have more than {MAX_AUTO_PARTITIONS} automatic partitions: check the values of its \
                 partition column, or partition it by a longer period",
                table.name
            )));
        }
        let buckets = table.new_buckets().unwrap_or(self.shared.config.default_buckets.get_u32());
        let replicas = table.new_replicas().unwrap_or(1);
        let partitions =
            place(database, table, missing, buckets, replicas, &mut living(&self.shared.backends, &state))?;
        let definition = Definition::AddPartitions { db: database.id, table: table.id, partitions, now_ms: now_ms() };
        self.shared.meta.propose(Command::Define(definition)).await?;
        self.plan_of(id)
    }

    async fn reserve(&self, request: v1::ReserveIdsRequest) -> Result<i64> {
        let v1::ReserveIdsRequest { transaction_id, count, above } = request;
        let write = Write::ReserveIds { transaction: TransactionId(transaction_id), count, above };
        match self.shared.meta.propose(Command::Write(write)).await? {
            // `first` can exceed `i64::MAX` only if no ids were requested, so clamping it is harmless.
            Outcome::Created(first) => Ok(i64::try_from(first).unwrap_or(i64::MAX)),
            other => Err(Error::bug(format!("a reservation of ids answered {other:?}"))),
        }
    }
}

#[tonic::async_trait]
impl OpenLoads for Loads {
    async fn add_load_partitions(
        &self,
        request: Request<v1::AddLoadPartitionsRequest>,
    ) -> Result<Response<v1::LoadPlan>, Status> {
        let request = request.into_inner();
        let plan = self.add_partitions(TransactionId(request.transaction_id), &request.keys).await;
        plan.map(Response::new).map_err(|error| to_status(&error))
    }

    async fn reserve_ids(
        &self,
        request: Request<v1::ReserveIdsRequest>,
    ) -> Result<Response<v1::ReserveIdsReply>, Status> {
        let first = self.reserve(request.into_inner()).await.map_err(|error| to_status(&error))?;
        Ok(Response::new(v1::ReserveIdsReply { first }))
    }
}

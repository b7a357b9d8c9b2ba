//! Calls that a load makes to the leader while it routes rows: creating partitions and reserving AUTO_INCREMENT ids.

use crate::cluster::Cluster;
use crate::limits::FRONTEND_CALL_TIMEOUT;
use crate::tablet::rowset::from_arrow;
use arrow::array::{Array, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::{Int64Type, SchemaRef};
use coffer_proto::channel::MAX_MESSAGE_BYTES;
use coffer_proto::v1::open_loads_client::OpenLoadsClient;
use coffer_proto::{status, v1};
use coffer_rowset::tombstone;
use coffer_stdx::retry::Policy;
use coffer_stdx::{Error, Result};
use coffer_table::{ListValue, Model, Schema, auto_increment};
use std::collections::BTreeSet;
use std::sync::Arc;
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Retries long enough to outlast an election. Both calls are safe to repeat: a lost reservation only leaves a gap.
const RETRY: Policy = Policy { attempts: 12, first_ms: 200, max_ms: 5_000 };
/// Cap on reserving ahead. A load reserves as many ids as it has used so far, or more if one batch needs them.
const MAX_RESERVATION: u64 = 1 << 20;

/// Asks the leader to create partitions for `keys`, if the table's partitioning allows, and returns the new load plan.
pub(super) async fn add_partitions(
    cluster: &Cluster,
    transaction_id: u64,
    keys: &BTreeSet<Vec<ListValue>>,
) -> Result<v1::LoadPlan> {
    let keys = serde_json::to_string(keys).map_err(|error| Error::bug(format!("partition keys: {error}")))?;
    let request = &v1::AddLoadPartitionsRequest { transaction_id, keys };
    call(cluster, |mut client| async move { client.add_load_partitions(request.clone()).await }).await
}

async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
    cluster: &Cluster,
    ask: impl Fn(OpenLoadsClient<Channel>) -> F,
) -> Result<T> {
    let once = || async {
        let address = cluster.leader()?.frontend;
        let client = OpenLoadsClient::new(cluster.channel(&address)?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let peer = format!("frontend {address}");
        let late = |_| Error::timeout(format!("{peer}: no answer within {} s", FRONTEND_CALL_TIMEOUT.as_secs()));
        let reply = tokio::time::timeout(FRONTEND_CALL_TIMEOUT, ask(client)).await.map_err(late)?;
        reply.map(Response::into_inner).map_err(|error| status::from_status(&error, &peer))
    };
    RETRY.run(once).await
}

/// Fills the AUTO_INCREMENT column of one load.
#[derive(Debug)]
pub(super) struct Ids {
    transaction_id: u64,
    column: usize,
    table: SchemaRef,
    /// The next reserved id, and how many are left.
    next: i64,
    left: u64,
    used: u64,
    /// The largest id that the input rows supplied, and whether it has yet to be reported to the leader.
    max_supplied: i64,
    unreported: bool,
    /// Whether rows with equal ids would be merged. `generated` and `supplied` are tracked only in that case.
    merges: bool,
    pub(super) generated: Option<v1::IdSpan>,
    pub(super) supplied: Option<v1::IdSpan>,
}

fn widened(span: Option<v1::IdSpan>, first: i64, last: i64) -> v1::IdSpan {
    span.map_or(v1::IdSpan { first, last }, |span| v1::IdSpan {
        first: span.first.min(first),
        last: span.last.max(last),
    })
}

impl Ids {
    /// `None` if the table has no AUTO_INCREMENT column.
    pub(super) fn new(transaction_id: u64, schema: &Schema) -> Option<Ids> {
        let (column, table) = (schema.auto_increment()?, schema.arrow());
        let merges = schema.columns[column].key && schema.model != Model::Duplicate;
        Some(Ids {
            transaction_id,
            column,
            table,
            next: 0,
            left: 0,
            used: 0,
            max_supplied: -1,
            unreported: false,
            merges,
            generated: None,
            supplied: None,
        })
    }

    /// Converts rows of [`Schema::for_input`] to table rows, generating the missing ids.
    pub(super) async fn assign(&mut self, cluster: &Cluster, batch: RecordBatch) -> Result<RecordBatch> {
        let schema = tombstone::schema_for(&batch, &self.table);
        let (_, mut columns, _) = batch.into_parts();
        let values = columns[self.column].as_primitive::<Int64Type>();
        if self.merges
            && let Some(deletes) = columns.get(self.table.fields().len())
            && deletes.as_boolean().values().set_indices().any(|row| values.is_null(row))
        {
            return Err(Error::invalid(
                "a delete has NULL in its AUTO_INCREMENT key; send the id of the row to delete",
            ));
        }
        if let Some(largest) = arrow::compute::max(values).filter(|largest| *largest > self.max_supplied) {
            (self.max_supplied, self.unreported) = (largest, true);
        }
        self.check_supplied(values)?;
        let needed = values.null_count() as u64;
        if needed > 0 {
            if needed > self.left || self.next <= self.max_supplied {
                self.reserve(cluster, needed.max(self.used.min(MAX_RESERVATION))).await?;
            }
            columns[self.column] = Arc::new(auto_increment::fill(values, self.next));
            let last = self.next.saturating_add_unsigned(needed - 1);
            self.generated = self.merges.then(|| widened(self.generated, self.next, last));
            self.next = last.saturating_add(1);
            (self.left, self.used) = (self.left - needed, self.used + needed);
        }
        RecordBatch::try_new(schema, columns).map_err(from_arrow)
    }

    fn check_supplied(&mut self, values: &Int64Array) -> Result<()> {
        let bounds = arrow::compute::min(values).zip(arrow::compute::max(values));
        let Some((first, last)) = bounds.filter(|_| self.merges) else { return Ok(()) };
        self.supplied = Some(widened(self.supplied, first, last));
        let collides = |span: v1::IdSpan| values.iter().flatten().any(|id| (span.first..=span.last).contains(&id));
        if self.generated.is_some_and(collides) { Err(auto_increment::collision()) } else { Ok(()) }
    }

    /// Moves the table's AUTO_INCREMENT counter past the ids in the input, so that later ids cannot repeat them.
    pub(super) async fn finish(&mut self, cluster: &Cluster) -> Result<()> {
        if self.unreported { self.reserve(cluster, 0).await } else { Ok(()) }
    }

    async fn reserve(&mut self, cluster: &Cluster, count: u64) -> Result<()> {
        let request = v1::ReserveIdsRequest { transaction_id: self.transaction_id, count, above: self.max_supplied };
        let reply = call(cluster, |mut client| async move { client.reserve_ids(request).await }).await?;
        (self.next, self.left, self.unreported) = (reply.first, count, false);
        Ok(())
    }
}

//! Row counts by partition: from the backends for a running backup, or from the manifests of a snapshot without counts.

use crate::context::Context;
use coffer_fe_meta::catalog::table::{Partition, Tablet};
use coffer_proto::ids::BackendId;
use coffer_proto::v1;
use coffer_proto::v1::row_counts_client::RowCountsClient;
use coffer_repo::{Repository, SnapshotId, SnapshotInfo, TabletRecord};
use coffer_stdx::Result;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest that counting delays a backup. It is shorter than the silence after which a job is stalled.
pub(super) const COUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// Partitions are counted in batches of about this many tablets. A timeout loses only the current batch.
const BATCH_TABLETS: usize = 256;
/// How many replicas of a tablet are asked.
const ATTEMPTS: usize = 3;

/// By partition id.
pub(crate) type Rows = BTreeMap<u64, u64>;

/// Counts the rows of `partitions` at their visible versions, the last ones first. Leaves out those that cannot be counted in time.
pub(crate) async fn count(context: &Context, mut partitions: Vec<Partition>, limit: Duration) -> Rows {
    let mut rows = Rows::new();
    let counting = async {
        let mut failed = BTreeSet::new();
        while !partitions.is_empty() {
            let (mut batch, mut tablets) = (Vec::new(), 0);
            while let Some(partition) = partitions.pop_if(|_| tablets < BATCH_TABLETS) {
                tablets += partition.tablets.len();
                batch.push(partition);
            }
            for _ in 0..ATTEMPTS {
                rows.extend(count_batch(context, &batch, &mut failed).await);
                batch.retain(|partition| !rows.contains_key(&partition.id.0));
            }
        }
    };
    if tokio::time::timeout(limit, counting).await.is_err() {
        tracing::info!(?limit, "counting rows timed out; some partitions have no count");
    }
    rows
}

/// Asks one replica of each tablet, preferably not on the backends that have `failed`.
async fn count_batch(context: &Context, batch: &[Partition], failed: &mut BTreeSet<BackendId>) -> Rows {
    let (mut rows, mut work) = (Rows::new(), BTreeMap::<BackendId, BTreeMap<u64, v1::ScanTicket>>::new());
    for partition in batch {
        let choose = |tablet: &Tablet| {
            let alive = tablet.replicas.iter().copied().filter(|backend| context.backends.alive(*backend));
            alive.min_by_key(|backend| failed.contains(backend))
        };
        let Some(backends) = partition.tablets.iter().map(choose).collect::<Option<Vec<_>>>() else { continue };
        rows.insert(partition.id.0, 0);
        for (tablet, backend) in partition.tablets.iter().zip(backends) {
            let ticket = work.entry(backend).or_default().entry(partition.id.0).or_default();
            ticket.tablets.push(v1::TabletVersion { tablet_id: tablet.id.0, version: partition.visible_version });
        }
    }
    let replies = join_all(work.iter().map(|(backend, tickets)| ask(context, *backend, tickets))).await;
    for ((backend, tickets), reply) in work.iter().zip(replies) {
        let reply =
            reply.inspect_err(|error| tracing::info!(%backend, %error, "cannot count rows")).unwrap_or_default();
        for (position, partition) in (0..).zip(tickets.keys()) {
            if let Some(more) = reply.rows.get(&position) {
                rows.entry(*partition).and_modify(|sum| *sum += more);
            } else {
                rows.remove(partition);
                failed.insert(*backend);
            }
        }
    }
    rows
}

async fn ask(
    context: &Context,
    backend: BackendId,
    tickets: &BTreeMap<u64, v1::ScanTicket>,
) -> Result<v1::RowsCounted> {
    let mut request = v1::CountRows::default();
    request.partitions.extend(tickets.values().cloned());
    let call = async |channel| RowCountsClient::new(channel).count(request).await;
    context.backends.call(&context.backend(backend)?, call).await.map(tonic::Response::into_inner)
}

/// Estimates a snapshot's rows, ignoring DELETEs. Where keys are merged, only a tablet's largest rowset counts.
pub(super) async fn estimate(open: &Repository, info: &SnapshotInfo) -> Result<Rows> {
    let tables = open.read_meta(info).await?.tables;
    let merged: BTreeSet<u64> =
        tables.iter().filter(|table| !table.schema.model.is_duplicate()).map(|table| table.id).collect();
    sum_tablets(open, info, |tablet| match merged.contains(&tablet.table_id) {
        true => tablet.rowsets.iter().map(|rowset| rowset.rows).max().unwrap_or(0),
        false => tablet.rows,
    })
    .await
}

/// Whether a snapshot restores any row; `None` if it has no counts, and DELETEs may have removed all that it stores.
pub(crate) async fn has_rows(open: &Repository, id: &SnapshotId) -> Result<Option<bool>> {
    let (info, tally) = open.read_tallied(id).await?;
    let has_any = tally.rows.iter().any(|rows| *rows > Some(0));
    if has_any || (!tally.rows.is_empty() && !tally.rows.contains(&None)) {
        return Ok(Some(has_any));
    }
    let undeleted = sum_tablets(open, &info, |tablet| {
        let deleted = tablet.deletes.last().map_or(0, |delete| delete.version);
        u64::from(tablet.rowsets.iter().any(|rowset| rowset.rows > 0 && rowset.end_version >= deleted))
    });
    Ok(undeleted.await?.values().any(|tablets| *tablets > 0).then_some(true))
}

async fn sum_tablets(open: &Repository, info: &SnapshotInfo, measure: impl Fn(&TabletRecord) -> u64) -> Result<Rows> {
    let (id, mut sums) = (info.id()?, Rows::new());
    for part in &info.manifests {
        let mut reader = open.manifest(&id, &part.name).await?;
        while let Some(tablet) = reader.next().await? {
            let sum = sums.entry(tablet.partition_id).or_default();
            *sum = sum.saturating_add(measure(&tablet));
        }
    }
    Ok(sums)
}

//! Spares the upload of partitions that RESTORE or RECOVER brings, where the segment already has their rows.

use super::batch::{Batch, Span};
use crate::context::Context;
use crate::restore::submit::donors::cluster_hash;
use coffer_fe_meta::catalog::history::Previous;
use coffer_fe_meta::catalog::table::Partition;
use coffer_fe_meta::catalog::transaction::TransactionState;
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_proto::channel::MAX_FILE_LIST_BYTES;
use coffer_proto::ids::{BackendId, DbId, PartitionId};
use coffer_proto::v1;
use coffer_proto::v1::origins_client::OriginsClient;
use coffer_repo::{OriginClaim, Repository};
use coffer_stdx::Result;
use futures::FutureExt;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;

/// The search reads the segment. Uploading is cheaper below this size plus so much for each of its records.
const MIN_BYTES: u64 = 256 << 10;
const MIN_BYTES_PER_RECORD: u64 = 8 << 10;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(120);

/// Fills in `batch.present`. Fails only in an outage: in any other doubt, the partitions are uploaded.
pub(super) async fn find(context: &Context, state: &State, repository: &Repository, batch: &mut Batch) -> Result<()> {
    // What a pass brings comes from another cluster.
    let is_pass = state.databases.get(&DbId(batch.record.segment.database_id)).is_some_and(|found| found.is_standby());
    if state.rules < feature_version::RECOVERY_POINTS || is_pass || !batch.predecessors.is_empty() {
        return Ok(());
    }
    let tablets = describe(context, state, batch).await;
    if tablets.values().map(|tablet| tablet.bytes).sum::<u64>() < MIN_BYTES + batch.record.number * MIN_BYTES_PER_RECORD
    {
        return Ok(());
    }
    let cluster = cluster_hash(&state.cluster_id);
    let restored = |tablet: &v1::TabletOrigin| {
        let digest = tablet.digest.as_ref()?.parse().ok()?;
        Some(OriginClaim::restored(tablet.tablet_id, tablet.source_key? ^ cluster, digest))
    };
    let mut claims: Vec<_> = tablets.keys().map(|id| OriginClaim::copied(*id, *id)).collect();
    claims.extend(overwritten(state, batch));
    claims.extend(tablets.values().filter_map(restored));
    match tokio::time::timeout(SEARCH_TIMEOUT, repository.add_origins(&mut batch.record, &claims).boxed()).await {
        Ok(Ok(present)) => batch.present = present,
        Ok(Err(error)) if error.kind().is_transient() => return Err(error),
        outcome => tracing::info!(?outcome, "cannot search the archive for restored rows; uploading them"),
    }
    Ok(())
}

/// What the live replicas know about the tablets of whole partitions, by tablet id.
async fn describe(context: &Context, state: &State, batch: &Batch) -> BTreeMap<u64, v1::TabletOrigin> {
    let mut wanted: BTreeMap<BackendId, Vec<u64>> = BTreeMap::new();
    for tablet in batch.spans.values().filter(|span| span.is_whole).flat_map(|span| &span.tablets) {
        tablet.replicas.iter().for_each(|backend| wanted.entry(*backend).or_default().push(tablet.id.0));
    }
    let ask = |(backend, tablet_ids): (BackendId, Vec<u64>)| async move {
        let mut request = v1::ListOrigins::default();
        request.tablet_ids = tablet_ids;
        let call = async |channel| {
            OriginsClient::new(channel).max_decoding_message_size(MAX_FILE_LIST_BYTES).list(request).await
        };
        context.backends.call(state.backends.get(&backend)?, call).await.ok()
    };
    let replies = join_all(wanted.into_iter().map(ask)).await;
    let mut all: Vec<_> = replies.into_iter().flatten().flat_map(|reply| reply.into_inner().tablets).collect();
    // The last replica of a tablet wins.
    all.sort_by_key(|tablet| tablet.digest.is_some());
    all.into_iter().map(|tablet| (tablet.tablet_id, tablet)).collect()
}

/// Claims for the partitions that still are what an INSERT OVERWRITE put into the recycle bin.
fn overwritten(state: &State, batch: &Batch) -> Vec<OriginClaim> {
    let db = DbId(batch.record.segment.database_id);
    let mut copies: BTreeMap<PartitionId, Vec<&Span>> = BTreeMap::new();
    for load in state.transactions.values().filter(|load| load.db == db) {
        let TransactionState::Visible { versions, .. } = &load.state else { continue };
        for (partition, version) in versions {
            let copy = state.history.recycled_copy(load.id, *partition).and_then(|copy| batch.spans.get(&copy));
            if let Some(copy) = copy.filter(|copy| copy.is_whole && copy.first + 1 == *version) {
                copies.entry(*partition).or_default().push(copy);
            }
        }
    }
    let entries = state.history.journal(db).into_iter().flat_map(|journal| journal.entries_from(0));
    let dropped = entries.flat_map(|(_, entry)| &entry.previous).filter_map(definition);
    let mut claims = Vec::new();
    for source in state.all_partitions().map(|placed| placed.partition).chain(dropped) {
        for copy in copies.remove(&source.id).unwrap_or_default() {
            let pairs = copy.tablets.iter().zip(&source.tablets);
            claims.extend(pairs.map(|(tablet, source)| OriginClaim::copied(tablet.id.0, source.id.0)));
        }
    }
    claims
}

fn definition(previous: &Previous) -> Option<&Partition> {
    let Previous::Partition { definition, .. } = previous else { return None };
    definition.as_deref()
}

//! The PublishVersion task: makes a load's staged rows visible. `tablet::publish` describes the file operations.

use super::{blocking, changed_tablets, stat};
use crate::limits::REPORT_TABLETS;
use crate::tablet::{Histories, Publish, PublishTablet, RecycledCopy};
use crate::task::TaskContext;
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::{Error, Result};
use coffer_table::Schema;
use coffer_table::condition::Removal;

/// Publish one load; tablets that fail are named in the output.
pub async fn run(ctx: &TaskContext, work: v1::PublishVersion) -> Result<Output> {
    let schema: Schema = serde_json::from_str(&work.schema)
        .map_err(|error| Error::invalid(format!("schema of table {}: {error}", work.table_id)))?;
    let delete = match work.delete.as_str() {
        "" => None,
        text => match serde_json::from_str(text) {
            Ok(Removal::Delete(predicate) | Removal::Replace { replace: predicate }) => Some(predicate),
            Err(error) => return Err(Error::bug(format!("conditions of DELETE: {error}"))),
        },
    };
    let tablet = |tablet: &v1::PublishTablet| PublishTablet {
        tablet_id: tablet.tablet_id,
        partition_id: tablet.partition_id,
        version: tablet.version,
        rows_expected: tablet.rows_expected,
    };
    let publish = Publish {
        transaction_id: work.transaction_id,
        table_id: work.table_id,
        schema,
        delete,
        tablets: work.tablets.iter().map(tablet).collect(),
    };
    let boundaries = work.boundaries.into_iter().map(|(partition, found)| (partition, found.versions)).collect();
    let pairs = |found: v1::Lineage| found.branches.iter().map(|branch| (branch.epoch, branch.first_version)).collect();
    let lineages = work.lineages.into_iter().map(|(partition, found)| (partition, pairs(found))).collect();
    let copy = |copy: v1::RecycledTablet| RecycledCopy { tablet_id: copy.tablet_id, partition_id: copy.partition_id };
    let recycled = work.recycled.into_iter().map(|(tablet, found)| (tablet, copy(found))).collect();
    let histories = Histories { boundaries, lineages, recycled };
    let store = ctx.store.clone();
    let (failures, stats) = blocking(move || {
        let failures = store.publish_with(&publish, &histories);
        if work.missed_transaction != 0
            && let Err(error) = store.discard(&[work.missed_transaction])
        {
            // The discard fails if an abandoned stream is still writing the load. Its leftover rows are reported to the
            // leader when this backend registers again.
            tracing::info!(transaction = work.missed_transaction, %error, "cannot discard the staged rows of a load \
                 that continued without this backend");
        }
        // Send at most one report message's worth of statistics; the next tablet report covers the rest.
        let copies = histories.recycled.values().map(|copy| copy.tablet_id);
        let published =
            publish.tablets.iter().map(|tablet| tablet.tablet_id).chain(copies).filter_map(|id| store.tablet(id));
        let stats = published.take(REPORT_TABLETS).map(|tablet| stat(&tablet)).collect();
        Ok((failures, stats))
    })
    .await?;
    if let Some((tablet, error)) = failures.first() {
        // Log only the first failure: a failed disk can cause thousands on every attempt.
        let transaction = work.transaction_id.max(work.missed_transaction);
        tracing::warn!(transaction, tablets = failures.len(), tablet, %error, "publish failed");
    }
    Ok(changed_tablets(failures, stats))
}

//! Plans an upload without running it, for EXPLAIN BACKUP.

use crate::task::context::TaskContext;
use crate::transfer::base::Bases;
use crate::transfer::{blocking, open, or_cancelled, source};
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::Result;
use std::sync::Arc;

pub async fn run(ctx: &TaskContext, work: v1::EstimateUpload) -> Result<Output> {
    let read = async {
        let repository = open(ctx, work.storage.as_ref(), &work.repository).await?;
        Bases::read(&ctx.store, &repository, work.reuse.as_ref()).await
    };
    let (bases, store) = (or_cancelled(ctx, read).await?, Arc::clone(&ctx.store));
    let estimate = move |tablet: &v1::TabletVersion| {
        let (meta, _pin) = store.find(tablet.tablet_id)?.pinned(tablet.version, |_| true)?;
        let record = source::plan(&meta, bases.as_deref())?;
        let new_bytes = source::new_size(&record).bytes;
        Ok(v1::TabletEstimate { partition_id: meta.partition_id, new_bytes, reused_bytes: record.bytes() - new_bytes })
    };
    let tablets = blocking("upload estimate", move || work.tablets.iter().map(estimate).collect()).await?;
    Ok(Output::Estimated(v1::Estimated { tablets }))
}

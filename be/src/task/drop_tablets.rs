//! DropTablets: tablets move to the trash, and are erased from there if asked.

use super::{blocking, tablets_done};
use crate::task::TaskContext;
use coffer_proto::v1;
use coffer_proto::v1::task_result::Output;
use coffer_stdx::Result;

/// Drop tablets; unknown ids are ignored.
pub async fn run(ctx: &TaskContext, work: v1::DropTablets) -> Result<Output> {
    let store = ctx.store.clone();
    let failures = blocking(move || {
        let failures = store.drop_tablets(&work.tablet_ids);
        if work.erase {
            store.erase_trashed(&work.tablet_ids)?;
        }
        Ok(failures)
    });
    Ok(tablets_done(failures.await?))
}

//! Background task of the leader that erases expired entries from the recycle bin.

use crate::exec::context::Context;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::Result;
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum entries erased per command; the next check handles the rest.
const MAX_ERASED: usize = 1_000;

/// Purges the recycle bin while this frontend is the leader, until `shutdown`.
pub(crate) async fn run(context: Context, shutdown: Shutdown) {
    context.meta.while_leading(&shutdown, || purge_loop(context.clone())).await;
}

async fn purge_loop(context: Context) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Err(error) = sweep(&context).await {
            tracing::warn!(%error, "cannot purge expired entries from the recycle bin");
        }
    }
}

async fn sweep(context: &Context) -> Result<()> {
    let keep_ms = context.config.catalog_trash_expire_second.get().saturating_mul(1_000);
    let upto_ms = context.meta.view(|state| state.history.clock().cutoff_ms(now_ms(), keep_ms));
    let entries = context.meta.view(|state| {
        // A metadata recovery restarts the expiry period, because the lost log entries may have recovered the object.
        let since_ms = state.recovery.started_ms();
        let old = state.bin.iter().filter(|(_, entry)| entry.dropped_ms.max(since_ms) <= upto_ms);
        old.map(|(id, _)| *id).take(MAX_ERASED).collect::<Vec<u64>>()
    });
    if entries.is_empty() {
        return Ok(());
    }
    context.meta.propose(Command::Define(Definition::Erase { entries, upto_ms: Some(upto_ms) })).await.map(|_| ())
}

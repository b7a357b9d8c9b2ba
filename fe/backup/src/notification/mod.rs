//! Webhooks. The state machine queues events in each notification's replicated outbox, and the leader delivers them.

mod delivery;
mod endpoint;
mod http;
pub mod manage;
mod message;
mod transitions;

use crate::context::Context;
use crate::status::health::Monitor;
use coffer_stdx::shutdown::Shutdown;

/// Watches the health of backups and delivers events whenever this frontend is the leader, until `shutdown`.
pub(crate) async fn run(context: Context, monitor: Monitor, shutdown: Shutdown) {
    let lead = || async {
        tokio::join!(delivery::lead(&context), transitions::lead(&context, &monitor));
    };
    context.meta.while_leading(&shutdown, lead).await;
}

//! Restore drills. An ordinary restore job brings a batch of partitions into a hidden database, queries read them and
//! their live counterparts, and the database is erased. A new leader erases it and repeats that batch.

mod batch;
mod compare;
mod hidden;
mod runner;
mod scheduled;

use crate::context::Context;
use crate::supervisor::supervise;
use coffer_fe_meta::catalog::drill;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_stdx::shutdown::Shutdown;
use futures::FutureExt;

pub use compare::Query;

/// Runs drills whenever this frontend is the leader, until `shutdown`.
pub async fn run(context: Context, query: Query, shutdown: Shutdown) {
    let due = |state: &State, now_ms| Vec::from_iter(scheduled::next(state, now_ms, 0).map(drop));
    let lead = || async {
        futures::join!(
            supervise(&context, unfinished, |context, job| runner::run(context, query.clone(), job).boxed()),
            supervise(&context, due, |context, ()| scheduled::start(context).boxed())
        );
    };
    context.meta.while_leading(&shutdown, lead).await;
}

/// The drills that are running, or whose database is still there.
fn unfinished(state: &State, _now_ms: u64) -> Vec<JobId> {
    scheduled::running(state)
        .chain(state.databases.values().filter_map(|database| drill::job_of(&database.name)))
        .collect()
}

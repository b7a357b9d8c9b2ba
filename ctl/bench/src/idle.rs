//! Waits for a cluster's background work, by watching its CPU time.

use crate::cpu::Cpu;
use coffer_ctl::cluster::state::State;
use coffer_ctl::screen;
use coffer_stdx::{Error, Result};
use std::time::{Duration, Instant};

/// The cluster is idle when it uses at most a tenth of a core during this time.
const IDLE_SAMPLE: Duration = Duration::from_millis(200);
const MAX_IDLE_SAMPLES: u32 = 50;
/// Longer than the pauses of a rate-limited compaction.
const COMPACTION_SAMPLE: Duration = Duration::from_secs(3);

/// Waits for work in the background, such as the deletion of dropped tablets, which would count as the next job's.
pub(crate) async fn wait(state: &State) {
    for _ in 0..MAX_IDLE_SAMPLES {
        if is_idle_for(state, IDLE_SAMPLE).await {
            return;
        }
    }
    screen::stderr_line("warning: the cluster is still busy, so the next job's CPU time may be too high");
}

/// Waits until the backends have merged what was loaded, so that all tools transfer the same files.
pub(crate) async fn wait_for_compaction(state: &State, limit_s: u64) -> Result<()> {
    let begun = Instant::now();
    while !is_idle_for(state, COMPACTION_SAMPLE).await {
        if begun.elapsed().as_secs() > limit_s {
            return Err(Error::timeout(format!("the cluster is still busy {limit_s} s after the load (--limit)")));
        }
    }
    Ok(())
}

async fn is_idle_for(state: &State, sample: Duration) -> bool {
    let before = Cpu::now(&state.processes);
    tokio::time::sleep(sample).await;
    Cpu::now(&state.processes).since(&before).cluster() <= sample / 10
}

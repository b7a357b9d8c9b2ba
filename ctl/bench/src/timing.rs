//! Times a transfer, the same way for Coffer and for other tools.

use crate::common::{run, settle};
use crate::cpu::Cpu;
use coffer_ctl::cluster::state::Node;
use coffer_stdx::Result;
use std::path::Path;
use std::time::{Duration, Instant};

#[derive(Debug)]
pub(crate) struct Timing {
    /// Until the transfer returned.
    pub(crate) unsynced: Duration,
    /// Until its files were durable.
    pub(crate) synced: Duration,
    /// The CPU time used until then.
    pub(crate) cpu: Cpu,
}

impl Timing {
    /// Times `work` and then a sync of the file system that holds `written`. Earlier writes are synced first, untimed.
    /// `written` is `None` for work that makes its own result durable.
    pub(crate) async fn of<T>(
        cluster: &[Node],
        written: Option<&Path>,
        work: impl Future<Output = Result<T>>,
    ) -> Result<(T, Timing)> {
        settle().await?;
        let (before, begun) = (Cpu::now(cluster), Instant::now());
        let done = work.await?;
        let unsynced = begun.elapsed();
        if let Some(dir) = written {
            // One sync of the file system, as in RESTORE, is cheaper than one per file.
            run("sync", &[Path::new("-f"), dir]).await?;
        }
        let synced = begun.elapsed();
        Ok((done, Timing { unsynced, synced, cpu: Cpu::now(cluster).since(&before) }))
    }
}

pub(crate) fn synced(rounds: &[Timing]) -> Vec<Duration> {
    rounds.iter().map(|round| round.synced).collect()
}

pub(crate) fn unsynced(rounds: &[Timing]) -> Vec<Duration> {
    rounds.iter().map(|round| round.unsynced).collect()
}

pub(crate) fn cpu_times(rounds: &[Timing], part: fn(&Cpu) -> Duration) -> Vec<Duration> {
    rounds.iter().map(|round| part(&round.cpu)).collect()
}

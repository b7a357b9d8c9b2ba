//! Flushes the disks' write caches during a download, so that the final sync has less to wait for. A virtual disk may
//! cache even direct writes until it is flushed. Durability depends on the final sync alone.

use crate::task::context::ProgressSink;
use crate::transfer::blocking;
use crate::transfer::limits::{FLUSH_POLL, MIN_FLUSH_BYTES};
use coffer_stdx::{Result, fsx};
use futures::future::try_join_all;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

/// Runs `work`, which adds `bytes` to `progress`, and meanwhile flushes the disks that hold `dirs`.
pub(super) async fn during<T>(
    work: impl Future<Output = Result<T>>,
    progress: &ProgressSink,
    bytes: u64,
    dirs: &BTreeSet<PathBuf>,
) -> Result<T> {
    let (start, ended) = (progress.get().bytes_done, CancellationToken::new());
    let left = || bytes.saturating_sub(progress.get().bytes_done.saturating_sub(start));
    let flushes = async {
        let mut left_before = bytes;
        while ended.run_until_cancelled(tokio::time::sleep(FLUSH_POLL)).await.is_some() {
            if is_due(left_before, left()) {
                left_before = left();
                // Syncing the file system would also consume write errors that another task's sync must report.
                try_join_all(dirs.iter().cloned().map(flush)).await?;
            }
        }
        Ok(())
    };
    let work = async {
        let _ends = ended.clone().drop_guard();
        work.await
    };
    let (outcome, flushed): (_, Result<()>) = futures::join!(work, flushes);
    flushed.and(outcome)
}

async fn flush(dir: PathBuf) -> Result<()> {
    blocking("disk cache", move || fsx::sync_dir(&dir)).await
}

/// Whether a quarter of what was left at the last flush has arrived. This keeps the number of flushes logarithmic.
fn is_due(left_before: u64, left: u64) -> bool {
    left_before.saturating_sub(left) >= (left_before / 4).max(MIN_FLUSH_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_downloads_are_not_flushed_and_large_ones_rarely() {
        let flushes = |mib: u64| {
            let step = |(before, count), left| if is_due(before, left) { (left, count + 1) } else { (before, count) };
            (0..mib).rev().map(|left| left << 20).fold((mib << 20, 0), step).1
        };
        assert_eq!(flushes(3), 0);
        assert!((10..30).contains(&flushes(8_192)));
    }
}

//! Reports how far a starting backend has read a data directory.

use crate::limits::START_PROGRESS_INTERVAL;
use coffer_stdx::notify;
use std::path::Path;
use tokio::time::Instant;

/// Yields `items`, and reports a line such as "read 70 of 900 tablets in /data" every few seconds.
pub(super) fn reported<T>(items: Vec<T>, what: &str, dir: &Path) -> impl Iterator<Item = T> {
    let (count, mut last) = (items.len(), Instant::now());
    items.into_iter().enumerate().map(move |(done, item)| {
        if last.elapsed() >= START_PROGRESS_INTERVAL {
            notify::starting(&format!("read {done} of {count} {what} in {}", dir.display()));
            last = Instant::now();
        }
        item
    })
}

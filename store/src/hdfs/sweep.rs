//! Removes temporary files left by crashed puts. They are hidden from listings but use space.
//!
//! A successful put starts a sweep of its location if none ran in the last day. A sweep removes old temporary files,
//! examining a bounded number of entries at a time (see `sweep_schedule`). Entries that cannot be listed or removed are
//! skipped and logged. Sweep errors never affect the put.

use super::walk::Walk;
use super::{HdfsLocation, names, pool};
use crate::Child;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Age at which a temporary file counts as abandoned. It is long because the largest puts may take days, and HDFS does
/// not update the modification time of an open file.
const ABANDONED_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
/// Entries examined per sweep step, about 100 NameNode calls.
const ENTRIES_PER_STEP: u64 = 100_000;

#[derive(Debug, Default)]
pub(super) struct SweepResult {
    pub(super) removed: u64,
    /// Number of entries skipped because of errors. `first_error` holds the first error.
    skipped: u64,
    first_error: Option<Error>,
    /// The folder to resume at.
    pub(super) next: Option<String>,
}

impl SweepResult {
    fn skip(&mut self, error: Error) -> Result<()> {
        // A transient error would affect the remaining entries too, so stop.
        if error.kind().is_transient() {
            return Err(error);
        }
        self.skipped += 1;
        self.first_error.get_or_insert(error);
        Ok(())
    }

    fn log(&self, location: &str) {
        let (removed, passed) = (self.removed, self.skipped);
        if removed > 0 {
            tracing::info!(removed, location, "removed temporary files that were left behind");
        }
        if let Some(error) = &self.first_error {
            tracing::warn!(passed, location, %error, "this user may not remove leftover temporary files");
        }
    }
}

impl HdfsLocation {
    /// Starts a background sweep if one is due.
    pub(super) fn sweep_if_due(self: &Arc<Self>) {
        let Some(from) = self.cluster.rounds().due(&self.folder, Instant::now()) else { return };
        let Ok(io) = pool::io() else { return };
        let place = Arc::clone(self);
        io.spawn(async move {
            let next = match place.sweep(ABANDONED_AFTER, from.clone(), ENTRIES_PER_STEP).await {
                Ok(swept) => {
                    swept.log(&place.folder);
                    swept.next
                }
                Err(error) => {
                    tracing::debug!(%error, "looking for temporary files that were left behind");
                    Some(from)
                }
            };
            if let Some(next) = next {
                place.cluster.rounds().resume_at(&place.folder, next);
            }
        });
    }

    /// Removes temporary files older than `older` by this host's clock, starting at the folder `from`. Once `entries`
    /// entries have been examined, stops before the next folder.
    pub(super) async fn sweep(self: &Arc<Self>, older: Duration, from: String, entries: u64) -> Result<SweepResult> {
        let before = now_ms().saturating_sub(older.as_millis() as u64);
        let mut walk = Walk::of_temporary(Arc::clone(self), from, entries);
        let mut swept = SweepResult::default();
        loop {
            match walk.next().await {
                Ok(None) => break,
                Ok(Some(Child::Object(left))) if left.modified_ms <= before => {
                    let path = format!("{}/{}", self.folder, names::encoded(&left.path));
                    match self.remove_file(&path).await {
                        Ok(()) => {
                            self.prune(&path, None).await;
                            swept.removed += 1;
                        }
                        Err(error) => swept.skip(error)?,
                    }
                }
                Ok(Some(_)) => {}
                Err(error) => swept.skip(error)?,
            }
        }
        swept.next = walk.stopped();
        Ok(swept)
    }
}

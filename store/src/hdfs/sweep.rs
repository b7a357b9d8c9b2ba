//! Temporary files of puts that a crash ended: no listing of objects shows them, and they take room.
//!
//! The first put into a location that ends well, and then one a day, looks through the location for those that began long
//! before and removes them, a bounded number of files at a time (`rounds`). What may not be removed, or looked at, is passed
//! over and told; whatever goes wrong there is no matter of the put.

use super::walk::Walk;
use super::{Place, names, pool};
use crate::Child;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What began so long ago has no process any more. A file has the time of its beginning until it is closed, and a put of the
/// largest object there is may take days.
const ABANDONED_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
/// Files and folders looked at in one go: a hundred questions to the NameNode.
const ENTRIES_AT_ONCE: u64 = 100_000;

/// What a look through a part of a location came to.
#[derive(Debug, Default)]
pub(super) struct Swept {
    pub(super) removed: u64,
    /// What was passed over, and why the first of it was.
    passed: u64,
    why: Option<Error>,
    /// The folder to go on with.
    pub(super) next: Option<String>,
}

impl Swept {
    fn pass(&mut self, error: Error) -> Result<()> {
        // The others would meet it as well.
        if error.kind().is_transient() {
            return Err(error);
        }
        self.passed += 1;
        self.why.get_or_insert(error);
        Ok(())
    }

    fn tell(&self, location: &str) {
        let (removed, passed) = (self.removed, self.passed);
        if removed > 0 {
            tracing::info!(removed, location, "removed temporary files that were left behind");
        }
        if let Some(error) = &self.why {
            tracing::warn!(passed, location, %error, "this user may not remove leftover temporary files");
        }
    }
}

impl Place {
    /// Sweep in the background, when it is time again.
    pub(super) fn sweep_at_times(self: &Arc<Self>) {
        let Some(from) = self.cluster.rounds().due(&self.folder, Instant::now()) else { return };
        let Ok(io) = pool::io() else { return };
        let place = Arc::clone(self);
        io.spawn(async move {
            let next = match place.sweep(ABANDONED_AFTER, from.clone(), ENTRIES_AT_ONCE).await {
                Ok(swept) => {
                    swept.tell(&place.folder);
                    swept.next
                }
                Err(error) => {
                    tracing::debug!(%error, "looking for temporary files that were left behind");
                    Some(from)
                }
            };
            if let Some(next) = next {
                place.cluster.rounds().stopped(&place.folder, next);
            }
        });
    }

    /// Remove temporary files that began more than `older` ago, by the clock of this host, from the folder `from` on. Ends
    /// with the first folder after so many `entries`.
    pub(super) async fn sweep(self: &Arc<Self>, older: Duration, from: String, entries: u64) -> Result<Swept> {
        let before = now_ms().saturating_sub(older.as_millis() as u64);
        let mut walk = Walk::of_temporary(Arc::clone(self), from, entries);
        let mut swept = Swept::default();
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
                        Err(error) => swept.pass(error)?,
                    }
                }
                Ok(Some(_)) => {}
                Err(error) => swept.pass(error)?,
            }
        }
        swept.next = walk.stopped();
        Ok(swept)
    }
}

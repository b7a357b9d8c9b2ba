//! Background compaction, which merges many small rowsets into one.
//!
//! Small rowsets are merged first, and rows are rewritten only a few times (see [`policy`]). The output has the same
//! rows in the same order as a read of the inputs (see `tablet::rows`), so replicas that merged differently still
//! agree.
//!
//! Up to `compaction_workers` merges run at once, plus one small merge. Each uses one thread, up to `compaction_mib_s`
//! MiB/s of reads and writes, and memory for [`crate::limits::MERGE_BYTES`] of rows and one row group. The extra small
//! merge is allowed because a 1 GiB merge takes a minute, during which small loads would reach the rowset limit.
//!
//! A crash leaves either the old rowsets and an unreferenced file, or the merged rowset; see [`merge`].

pub(crate) mod expiry;
pub(crate) mod full;
mod merge;
pub(crate) mod policy;
mod queues;
mod segment;

use crate::config::Config;
use crate::limits::COMPACTION_SCAN_INTERVAL;
use crate::metrics::Metrics;
use crate::sync;
use crate::tablet::TabletStore;
use crate::task::blocking;

use coffer_stdx::shutdown::Shutdown;
use policy::Size;
use queues::MergeQueues;
use std::sync::{Arc, Mutex};

use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// The background compactor and its dependencies.
#[derive(Debug, Clone)]
pub struct Compaction {
    pub store: Arc<TabletStore>,
    pub config: Arc<Config>,
    pub metrics: Arc<Metrics>,
    pub shutdown: Shutdown,
    /// The version ranges that are being merged.
    pub merging: Arc<Mutex<Vec<Claimed>>>,
}

/// The tablet id, first version and last version of a running merge.
pub type Claimed = (u64, u64, u64);

impl Compaction {
    pub async fn run(self) {
        let mut looks = tokio::time::interval(COMPACTION_SCAN_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut lines = MergeQueues::default();
        let mut running: JoinSet<(u64, Size, bool)> = JoinSet::new();
        loop {
            while let Some((tablet, size)) = lines.next(self.config.compaction_workers) {
                let work = self.clone();
                running.spawn(async move { work.merge(tablet, size).await });
            }
            let found: Vec<u64> = tokio::select! {
                () = self.shutdown.begun() => return,
                Some(ended) = running.join_next() => {
                    let Ok((tablet, size, well)) = ended else { continue };
                    lines.ended(tablet, size);
                    // Check the tablet again, since more may need merging. After a failure, wait for the next scan.
                    if well { vec![tablet] } else { Vec::new() }
                }
                grown = self.store.wait_for_new_versions() => grown.into_iter().collect(),
                _ = looks.tick() => self.store.tablets().into_iter().map(|tablet| tablet.id()).collect(),
            };
            for tablet in found {
                self.needed_merges(tablet).for_each(|size| lines.add(tablet, size));
            }
        }
    }

    /// The sizes (small, large) of the merges that a tablet currently needs.
    fn needed_merges(&self, id: u64) -> impl Iterator<Item = Size> + use<> {
        let tablet = self.store.tablet(id).filter(|_| self.config.compaction_workers > 0);
        let merging = merge::versions(&sync::lock(&self.merging), id);
        let meta = tablet.map(|tablet| tablet.meta());
        let wants =
            move |size: &Size| meta.as_ref().is_some_and(|meta| policy::choose(meta, &merging, *size).is_some());
        [Size::Small, Size::Large].into_iter().filter(wants)
    }

    /// Runs one merge in a tablet. The returned flag says whether it merged anything.
    async fn merge(self, id: u64, size: Size) -> (u64, Size, bool) {
        let done = blocking(move || merge::once(&self, id, size)).await;
        if let Err(error) = &done {
            tracing::warn!(tablet = id, %error, "compaction failed");
        }
        (id, size, done.unwrap_or(false))
    }
}

#[cfg(test)]
mod backup_tests;
#[cfg(test)]
mod changed_tests;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tombstone_tests;

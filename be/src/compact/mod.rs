//! Compaction: many small rowsets become one, in the background.
//!
//! Small rowsets go first and rows are rewritten a few times at most (see [`policy`]). What comes out is what a read of the
//! same rowsets gives, in the same order (see `tablet::rows`), so replicas that were merged differently have the same rows.
//! At work at a time: `compaction_workers` merges and a small one, one thread each, `compaction_mib_s` MiB per second of files
//! read and written by each, [`crate::limits::MERGE_BYTES`] of rows and a row group in memory. A merge of a gibibyte takes a
//! minute, in which small loads would reach the limit of rowsets if their merges had to wait for it.
//!
//! A crash leaves the rowsets as they were and a file that no meta names, or the merged rowset; see [`merge`].

mod lines;
mod merge;
pub(crate) mod policy;
mod segment;

use crate::config::Config;
use crate::limits::COMPACTION_LOOK_EVERY;
use crate::metrics::Metrics;
use crate::sync;
use crate::tablet::TabletStore;
use crate::task::blocking;
use coffer_stdx::Result;
use coffer_stdx::shutdown::Shutdown;
use lines::Lines;
use policy::Size;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// What compaction needs from outside.
#[derive(Debug, Clone)]
pub struct Compaction {
    /// Tablets.
    pub store: Arc<TabletStore>,
    /// Configuration.
    pub config: Arc<Config>,
    /// Counters.
    pub metrics: Arc<Metrics>,
    /// Ends it.
    pub shutdown: Shutdown,
    /// What is being merged.
    pub merging: Arc<Mutex<Vec<Claimed>>>,
}

/// A tablet, and the first and the last version of a merge in it.
pub type Claimed = (u64, u64, u64);

impl Compaction {
    /// Compact until the process stops.
    pub async fn run(self) {
        let mut looks = tokio::time::interval(COMPACTION_LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut lines = Lines::default();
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
                    // There may be more to merge, or versions may have come meanwhile. Failures wait for the next look.
                    if well { vec![tablet] } else { Vec::new() }
                }
                grown = self.store.wait_for_growth() => grown.into_iter().collect(),
                _ = looks.tick() => {
                    self.forget_replaced().await;
                    self.store.tablets().into_iter().map(|tablet| tablet.id()).collect()
                }
            };
            for tablet in found {
                self.wanted(tablet).for_each(|size| lines.add(tablet, size));
            }
        }
    }

    /// The merges that a tablet needs.
    fn wanted(&self, id: u64) -> impl Iterator<Item = Size> + use<> {
        let tablet = self.store.tablet(id).filter(|_| self.config.compaction_workers > 0);
        let merging = merge::versions(&sync::lock(&self.merging), id);
        let meta = tablet.map(|tablet| tablet.meta());
        let wants =
            move |size: &Size| meta.as_ref().is_some_and(|meta| policy::choose(meta, &merging, *size).is_some());
        [Size::Small, Size::Large].into_iter().filter(wants)
    }

    /// Merge once in a tablet.
    async fn merge(self, id: u64, size: Size) -> (u64, Size, bool) {
        let done = blocking(move || merge::once(&self, id, size)).await;
        if let Err(error) = &done {
            tracing::warn!(tablet = id, %error, "compaction failed");
        }
        (id, size, done.unwrap_or(false))
    }

    /// Remove what was replaced long enough ago.
    async fn forget_replaced(&self) {
        let (store, keep) = (self.store.clone(), Duration::from_secs(self.config.replaced_keep_s.get()));
        let forget = move || -> Result<()> {
            for tablet in store.tablets().into_iter().filter(|tablet| tablet.has_replaced()) {
                let _nobody_replaces = sync::lock(store.publishing());
                if let Err(error) = tablet.forget_replaced(keep) {
                    tracing::warn!(tablet = tablet.id(), %error, "replaced rowsets stay");
                }
            }
            Ok(())
        };
        if let Err(error) = blocking(forget).await {
            tracing::warn!(%error, "replaced rowsets stay");
        }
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

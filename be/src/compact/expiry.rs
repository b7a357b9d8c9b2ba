//! Deletes replaced rowsets once their grace period is over and the leader says that no past version needs them.

use super::{Compaction, merge};
use crate::cluster::Cluster;
use crate::limits::{COMPACTION_SCAN_INTERVAL, DISK_CHECK_INTERVAL};
use crate::sync;
use crate::tablet::{Disk, Tablet, TabletStore};
use crate::task::blocking;
use coffer_proto::v1;
use coffer_stdx::Result;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pressure {
    None,
    /// The history must shrink.
    Crowded,
    /// The history must go, whatever the leader says.
    Urgent,
}

/// History gives way only if it is larger than the free space, so a disk that is full of other data keeps a small one.
fn pressure(total: u64, room: u64, history: u64) -> Pressure {
    match room {
        _ if room >= history || room >= total / 5 => Pressure::None,
        _ if room >= total / 20 => Pressure::Crowded,
        _ => Pressure::Urgent,
    }
}

/// A tablet with rowsets whose grace period is over.
struct Candidate {
    tablet: Arc<Tablet>,
    /// At first its version before the leader was asked, because the answer does not account for later commits.
    floor: u64,
    pressure: Pressure,
}

pub(crate) async fn run(compaction: Compaction, cluster: Arc<Cluster>) {
    let mut expiry = Expiry { compaction, cluster, last: Instant::now(), merges: None };
    loop {
        tokio::select! {
            () = expiry.compaction.shutdown.begun() => return,
            () = tokio::time::sleep(DISK_CHECK_INTERVAL) => {}
        }
        if let Some(Err(error)) = expiry.compaction.shutdown.token().run_until_cancelled(expiry.pass()).await {
            tracing::warn!(%error, "cannot expire replaced rowsets");
        }
    }
}

struct Expiry {
    compaction: Compaction,
    cluster: Arc<Cluster>,
    last: Instant,
    merges: Option<JoinHandle<Result<()>>>,
}

impl Expiry {
    async fn pass(&mut self) -> Result<()> {
        let (store, keep) =
            (Arc::clone(&self.compaction.store), Duration::from_secs(self.compaction.config.replaced_keep_s.get()));
        let mut found = blocking(move || Ok(candidates(&store, keep))).await?;
        let is_pressed = found.iter().any(|one| one.pressure != Pressure::None);
        if found.is_empty() || !is_pressed && self.last.elapsed() < COMPACTION_SCAN_INTERVAL.min(keep) {
            return Ok(());
        }
        self.last = Instant::now();
        let floors = self.floors(&found).await;
        found.retain(|one| floors.is_ok() || one.pressure == Pressure::Urgent);
        for one in found.iter_mut().filter(|one| one.pressure != Pressure::Urgent) {
            let given = floors.as_ref().ok().and_then(|floors| floors.get(&one.tablet.meta().partition_id));
            one.floor = given.map_or(one.floor, |given| one.floor.min(*given));
        }
        let compaction = self.compaction.clone();
        let found = blocking(move || {
            found.iter().for_each(|one| forget(&compaction.store, one, keep));
            Ok(found)
        });
        let (found, compaction) = (found.await?, self.compaction.clone());
        // Merges run in the background, so that a long one does not delay giving way.
        if compaction.config.compaction_workers > 0 && self.merges.as_ref().is_none_or(JoinHandle::is_finished) {
            self.merges = Some(self.compaction.shutdown.spawn(blocking(move || {
                found.iter().for_each(|one| merge_floor(&compaction, one, keep));
                Ok(())
            })));
        }
        floors.map(drop)
    }

    async fn floors(&self, found: &[Candidate]) -> Result<HashMap<u64, u64>> {
        let urgent = found.iter().any(|one| one.pressure == Pressure::Urgent);
        let crowded =
            found.iter().filter(|one| one.pressure == if urgent { Pressure::Urgent } else { Pressure::Crowded });
        let partitions: BTreeSet<u64> = found.iter().map(|one| one.tablet.meta().partition_id).collect();
        let request = v1::FloorsRequest {
            partition_ids: partitions.into_iter().collect(),
            crowded_table_ids: crowded.map(|one| one.tablet.meta().table_id).collect(),
            urgent,
        };
        self.cluster.floors(request).await
    }
}

fn candidates(store: &TabletStore, keep: Duration) -> Vec<Candidate> {
    let all: Vec<_> =
        store.tablets().into_iter().filter_map(|tablet| Some((tablet.history_bytes(keep)?, tablet))).collect();
    let of_disk = |disk: &Arc<Disk>| {
        let here = all.iter().filter(|(_, tablet)| Arc::ptr_eq(tablet.disk(), disk));
        let history = here.clone().map(|(bytes, _)| bytes).sum();
        let pressure = pressure(disk.space().0, disk.room_beside(history), history);
        here.map(|(_, tablet)| Candidate { tablet: Arc::clone(tablet), floor: tablet.meta().version, pressure })
            .collect::<Vec<_>>()
    };
    store.usable_disks().flat_map(of_disk).collect()
}

fn forget(store: &TabletStore, Candidate { tablet, floor, .. }: &Candidate, keep: Duration) {
    let _nobody_replaces = sync::lock(store.publishing());
    // A clone that has replaced the tablet has the same directory and file names.
    let is_active = store.tablet(tablet.id()).is_some_and(|now| Arc::ptr_eq(&now, tablet));
    let erase = |forgotten| if forgotten > 0 { tablet.erase_spent_deletes() } else { Ok(()) };
    if is_active && let Err(error) = tablet.forget_replaced(keep, *floor).and_then(erase) {
        tracing::warn!(tablet = tablet.id(), %error, "cannot delete replaced rowsets");
    }
}

fn merge_floor(compaction: &Compaction, candidate: &Candidate, keep: Duration) {
    while candidate.pressure == Pressure::None && !compaction.shutdown.is_begun() {
        match merge::of_history(compaction, &candidate.tablet, candidate.floor) {
            Ok(true) => forget(&compaction.store, candidate, keep),
            Ok(false) => return,
            Err(error) => return tracing::warn!(tablet = candidate.tablet.id(), %error, "cannot compact the history"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_gives_way_only_where_that_helps() {
        assert_eq!(pressure(1_000, 200, 700), Pressure::None);
        assert_eq!(pressure(1_000, 199, 700), Pressure::Crowded);
        assert_eq!(pressure(1_000, 49, 700), Pressure::Urgent);
        assert_eq!(pressure(1_000, 49, 10), Pressure::None);
        assert_eq!(pressure(1_000, 0, 1), Pressure::Urgent);
    }
}

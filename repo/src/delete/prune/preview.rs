//! Tells which segments a prune would delete after some snapshots have expired. Writes nothing.

use super::archive::batches;
use super::report::{Problems, Tally};
use crate::delete::collector::Collector;
use crate::format::head::CompactHead;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::protect::lease::Remover;
use crate::repository::Repository;
use crate::repository::objects::Packs;
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use futures::future::BoxFuture;
use std::collections::BTreeSet;

/// The segments that nothing in the archive needs any more.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SegmentExpiry {
    /// Those that a prune would delete.
    pub deleted: BTreeSet<PackPrefix>,
    /// Those that an Object Lock keeps.
    pub locked: BTreeSet<PackPrefix>,
    /// Those that another cluster may still be writing. They may be locked too.
    pub maybe_open: BTreeSet<PackPrefix>,
}

impl Repository {
    /// Applies the rules of [`Repository::prune`] as if the `expiring` snapshots were gone. `adjust` may give the segments
    /// another retention.
    pub fn preview_segment_expiry<'a>(
        &'a self,
        remover: &'a Remover,
        expiring: &'a BTreeSet<SnapshotId>,
        adjust: &'a (dyn Fn(&mut CompactHead) + Sync),
    ) -> BoxFuture<'a, Result<SegmentExpiry>> {
        Box::pin(async move {
            let repository = self.lock_aware().await?;
            let mut segments = repository.list_segments(Source::Known).await?;
            segments.newest_heads().for_each(adjust);
            let segments = repository.with_promises(segments);
            let mut collector = Collector::new(&repository, remover);
            (collector.salvages, collector.clock, collector.source) = (false, Some(remover.now_ms), Source::Known);
            let mut scan = collector.scan().await?;
            scan.strays.extend(repository.stray_holds(&scan.top).await?);
            scan.snapshots.retain(|id, _| !expiring.contains(id));
            let expired =
                repository.expired_segments(&segments, &scan, &Packs::new(), &mut Problems::default()).await?;
            let (mut deleted, foreign_ends) = (BTreeSet::new(), repository.foreign_ends(&segments));
            for batch in &batches(&segments, &expired) {
                let deletable = repository
                    .tally_segments(batch, &foreign_ends, &mut collector.clock, &mut Tally::default())
                    .await?;
                deleted.extend(deletable.iter().map(|segment| segment.id));
            }
            let kept = expired.into_iter().filter(|id| !deleted.contains(id));
            let (maybe_open, locked) = kept.partition(|id| foreign_ends.contains(id));
            Ok(SegmentExpiry { deleted, locked, maybe_open })
        })
    }
}

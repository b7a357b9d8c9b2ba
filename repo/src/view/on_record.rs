//! Tells whether a repository records any damage that is still there, whoever has found it.

use crate::format::layout::{Layout, PackPrefix, SnapshotId};
use crate::format::stray::Stray;
use crate::read::health::Health;
use crate::repository::Repository;
use crate::verdict::Depth;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

const RESULTS_NAME: &str = "(verification results)";

/// Up to this many snapshots are looked up one by one. For more, a listing of all labels first rules out the dropped ones.
const MAX_LOOKED_UP: usize = 4;

/// What the health record calls damaged. An entry outlives its snapshot or segment until the next verification.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct OnRecord {
    snapshots: BTreeSet<SnapshotId>,
    segments: BTreeSet<PackPrefix>,
    unreadable: Option<Error>,
}

/// Why a repository cannot be called free of known damage.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum KnownDamage {
    /// The newest of the damaged snapshots.
    Snapshot(SnapshotId),
    /// One of the damaged segments of the archive.
    Segment(PackPrefix),
    /// The health record is unreadable, so any damage that it had is forgotten.
    Forgotten(Error),
}

impl OnRecord {
    pub(super) fn of(health: Health) -> OnRecord {
        OnRecord { snapshots: health.damaged, segments: health.segments, unreadable: health.unreadable }
    }

    /// The labels of the snapshots that it calls damaged, newest first. Some may have been dropped since.
    pub fn labels(&self) -> Vec<String> {
        let mut snapshots = Vec::from_iter(&self.snapshots);
        snapshots.sort_by_key(|id| std::cmp::Reverse(id.timestamp()));
        snapshots.into_iter().map(|id| id.label().to_owned()).collect()
    }

    /// The row of a listing that says that the health record cannot be read. Its name is no valid label.
    pub(super) fn unreadable_entry(self, layout: &Layout) -> Option<Stray> {
        self.unreadable.map(|error| Stray {
            path: layout.health_records(),
            name: RESULTS_NAME.to_owned(),
            problem: format!(
                "{error}. A snapshot that is listed as OK may have damage that was found earlier. Hold the snapshots that you \
                 need, then run VERIFY REPOSITORY"
            ),
        })
    }
}

impl Stray {
    /// Whether this entry of a listing stands for the verification results, and so concerns every snapshot.
    pub fn is_verification_results(&self) -> bool {
        self.name == RESULTS_NAME
    }
}

impl Repository {
    /// One piece of recorded damage whose snapshot or segment still exists. Makes no request if nothing is recorded.
    pub async fn known_damage(&self, on_record: &OnRecord) -> Result<Option<KnownDamage>> {
        let mut snapshots = Vec::from_iter(&on_record.snapshots);
        if snapshots.len() > MAX_LOOKED_UP {
            let labels = self.labels().await?;
            snapshots.retain(|id| labels.binary_search_by(|label| label.as_str().cmp(id.label())).is_ok());
        }
        snapshots.sort_by_key(|id| id.timestamp());
        while let Some(id) = snapshots.pop() {
            if !self.verdict(id, Depth::Folder).await?.is_removed() {
                return Ok(Some(KnownDamage::Snapshot(id.clone())));
            }
        }
        for id in &on_record.segments {
            if !self.entries_in(&self.layout.segment(*id), false).await?.is_empty() {
                return Ok(Some(KnownDamage::Segment(*id)));
            }
        }
        if on_record.snapshots.len() + on_record.segments.len() > 0 {
            // An unmounted file system lists as empty.
            self.check_there().await?;
        }
        Ok(on_record.unreadable.clone().map(KnownDamage::Forgotten))
    }
}

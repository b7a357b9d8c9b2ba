//! What a process knows about the segments of its repositories. Pure.
//!
//! The heads have no limit of their own. A listing of the archive has them all in memory anyway and shares them with this
//! cache, which forgets those that are no longer listed. A segment and its copy share one head.

use super::shelf::Source;
use crate::format::head::{CompactHead, Series};
use crate::format::layout::PackPrefix;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum records of one repository whose renames are kept, and maximum renames of each.
const MAX_RENAME_RECORDS: usize = 10_000;
const MAX_RENAMES_PER_RECORD: usize = 16;

/// The times at which a database was renamed, with its new names.
pub(crate) type Renames = Vec<(u64, String)>;

#[derive(Default)]
pub(crate) struct KnownSegments {
    /// Each with the least [`Source`] that accepts it.
    heads: BTreeMap<PackPrefix, (Arc<CompactHead>, Source)>,
    /// What those heads share.
    series: BTreeSet<Arc<Series>>,
    /// By segment and record number.
    pub(crate) renames: BTreeMap<(PackPrefix, u64), Renames>,
    /// The number of files and DELETEs in closed segments.
    pub(crate) items: BTreeMap<PackPrefix, u64>,
    /// The segments in which this process has found damage, until a verification finds them intact.
    pub(crate) suspects: BTreeSet<PackPrefix>,
}

impl KnownSegments {
    pub(crate) fn head(&self, id: PackPrefix, source: Source) -> Option<Arc<CompactHead>> {
        self.heads.get(&id).filter(|(_, needed)| source >= *needed).map(|(head, _)| Arc::clone(head))
    }

    pub(super) fn share_series(&mut self, mut head: CompactHead) -> Arc<CompactHead> {
        match self.series.get(&head.series) {
            Some(known) => head.series = Arc::clone(known),
            None => _ = self.series.insert(Arc::clone(&head.series)),
        }
        Arc::new(head)
    }

    /// A head from the index replaces none.
    pub(super) fn record_head(&mut self, head: Arc<CompactHead>, source: Source) {
        if source < Source::Index || !self.heads.contains_key(&head.id) {
            self.heads.insert(head.id, (head, source));
        }
    }

    pub(crate) fn forget_head(&mut self, id: PackPrefix) {
        self.heads.remove(&id);
    }

    pub(crate) fn record_renames(&mut self, id: PackPrefix, record: u64, found: &Renames) {
        if self.renames.len() < MAX_RENAME_RECORDS && found.len() <= MAX_RENAMES_PER_RECORD {
            self.renames.insert((id, record), found.clone());
        }
    }

    /// Forgets the segments that are no longer listed.
    pub(crate) fn retain(&mut self, listed: &BTreeSet<PackPrefix>) {
        self.heads.retain(|id, _| listed.contains(id));
        self.series.retain(|series| Arc::strong_count(series) > 1);
        self.renames.retain(|(id, _), _| listed.contains(id));
        self.items.retain(|id, _| listed.contains(id));
        self.suspects.retain(|id| listed.contains(id));
    }
}

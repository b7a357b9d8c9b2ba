//! Compares what the snapshots need with the listings that a prune has made anyway.

use crate::delete::collector::{Collector, Scan};
use crate::format::layout::{PackId, SnapshotId, SnapshotObject};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, unless_transient};
use crate::verdict::is_damage;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};

/// Snapshots with their packs that were not listed. Without packs, a snapshot lacks some of its metadata.
/// The listings are not atomic, so this includes snapshots that were written or dropped meanwhile.
type Absent = BTreeMap<SnapshotId, BTreeSet<PackId>>;

/// The damage that a prune has come across.
#[derive(Default)]
pub(crate) struct Lacking {
    pub(crate) snapshots: Absent,
    /// The snapshots that the prune's problems name already.
    pub(crate) reported: BTreeSet<SnapshotId>,
}

impl Repository {
    pub(super) async fn lacking(&self, collector: &Collector<'_>, scan: &Scan) -> Result<Absent> {
        let (mut found, mut unread) = (Absent::new(), Vec::new());
        let Some(stored) = &collector.stored else { return Ok(found) };
        let stat = |id: &SnapshotId, name: &str| SnapshotObject::parse(name).and_then(|object| scan.stat(id, &object));
        for ((id, info), root) in &collector.roots {
            found.extend(root.as_ref().is_err_and(is_damage).then(|| (id.clone(), BTreeSet::new())));
            let (Ok(root), Some(_)) = (root, scan.stat(id, info)) else { continue };
            found.extend(stat(id, &root.meta).is_none().then(|| (id.clone(), BTreeSet::new())));
            let parts = root.parts.iter().filter(|part| !collector.whole_parts.contains(*part));
            unread.extend(parts.map(|part| (id.clone(), part.clone())));
        }
        let source = collector.source;
        let read = |(id, part): (SnapshotId, String)| {
            async move {
                Ok(match unless_transient(self.packs_named_by(&id, &part, stat(&id, &part), source).await)? {
                    Ok(named) => {
                        let absent = Vec::from_iter(named.packs().copied().filter(|pack| !stored.contains(pack)));
                        (!absent.is_empty()).then_some((id, absent))
                    }
                    Err(error) => is_damage(&error).then_some((id, Vec::new())),
                })
            }
            .boxed()
        };
        for (id, packs) in concurrently(unread, read).await?.into_iter().flatten() {
            found.entry(id).or_default().extend(packs);
        }
        Ok(found)
    }
}

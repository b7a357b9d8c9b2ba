//! Chooses the snapshots whose metadata a job of a scheduled verification reads. It only lists the others.

use super::baseline::Baseline;
use super::metadata::{Reading, SnapshotHead};
use super::request::Selection;
use crate::format::fingerprint::Fingerprint;
use crate::format::layout::PackId;
use crate::read::health::Health;
use crate::repository::Repository;
use crate::repository::objects::{Stat, concurrently_small, unless_transient};
use crate::repository::shelf::Source;
use crate::write::references::Listing;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeSet;

pub(super) fn fingerprint(pack: &PackId, stat: &Stat) -> Fingerprint {
    let mut found = Fingerprint::default();
    found.add(pack.as_bytes(), stat.bytes, stat.modified_ms);
    found
}

impl Repository {
    /// Sets how much is read of each of the sorted `heads`. Returns the packs that it has listed.
    pub(super) async fn choose_readings(
        &self,
        heads: &mut [SnapshotHead],
        selection: Selection,
        baseline: &Baseline,
        health: &Health,
    ) -> Result<Listing> {
        let may_wait = |at: &usize| {
            let head = &heads[*at];
            let is_newest = heads.get(at + 1).is_none_or(|next| next.source != head.source);
            let is_suspect = !head.damage.is_empty()
                || self.suspect_labels.contains_key(head.id.label())
                || health.snapshots.get(&head.id).is_some_and(|known| known.damage().is_some());
            baseline.has(head.folder) && !is_newest && !is_suspect && !selection.has_snapshot(&head.id)
        };
        let all = &*heads;
        let find = |at: usize| {
            async move {
                let (head, mut uses) = (&all[at], Vec::with_capacity(all[at].parts.len()));
                for (name, stat) in &head.parts {
                    let Ok(found) = unless_transient(self.packs_named_by(&head.id, name, *stat, Source::Known).await)?
                    else {
                        return Ok(None);
                    };
                    uses.push(found);
                }
                Ok(Some((at, uses)))
            }
            .boxed()
        };
        let waiting = Vec::from_iter((0..heads.len()).filter(may_wait));
        let found = concurrently_small(waiting, find).await?;
        for (at, uses) in found.into_iter().flatten() {
            (heads[at].reading, heads[at].uses) = (Reading::Nothing, uses);
        }
        let jobs = heads.iter().flat_map(SnapshotHead::pack_uses).map(|(pack, _)| pack.prefix()).collect();
        let listing = self.extend_listing(Listing::default(), &jobs).await?;
        let unchanged = listing
            .packs
            .iter()
            .filter(|(pack, stat)| baseline.has(fingerprint(pack, stat)) && !health.packs.contains_key(pack));
        let unchanged = BTreeSet::from_iter(unchanged.map(|(pack, _)| *pack));
        let selected = BTreeSet::from_iter(listing.packs.keys().filter(|pack| selection.has_pack(pack)));
        for database in heads.chunk_by_mut(|left, right| left.source == right.source) {
            // A selected pack is compared with every manifest, but those that expect the same blobs in it count as one.
            let mut compared = BTreeSet::new();
            for head in database.iter_mut().filter(|head| head.reading == Reading::Nothing) {
                let before = compared.len();
                compared.extend(head.pack_uses().filter(|(pack, _)| selected.contains(pack)).copied());
                if !head.pack_uses().all(|(pack, _)| unchanged.contains(pack)) {
                    head.reading = Reading::All;
                } else if compared.len() > before {
                    head.reading = Reading::Manifests;
                }
            }
        }
        Ok(listing)
    }
}

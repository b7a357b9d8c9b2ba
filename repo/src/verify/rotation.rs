//! Chooses the snapshots whose metadata a job of a scheduled verification reads. It only lists the others.

use super::baseline::{Baseline, fingerprint};
use super::metadata::{Reading, SnapshotHead};
use super::request::Selection;
use crate::format::part_summary::{AllPacks, Visited};
use crate::read::health::Health;
use crate::repository::Repository;
use crate::repository::objects::{concurrently_small, unless_transient};
use crate::repository::pack_listing::Listing;
use crate::repository::shelf::Source;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeSet;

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
        let (mut visited, mut jobs) = (Visited::default(), BTreeSet::new());
        for part in heads.iter().flat_map(|head| &head.uses) {
            jobs.extend(visited.new_uses(part).map(|one| one.pack.prefix()));
        }
        let listing = self.extend_listing(Listing::default(), &jobs).await?;
        let unchanged = listing
            .packs
            .iter()
            .filter(|(pack, stat)| baseline.has(fingerprint(pack, stat)) && !health.packs.contains_key(pack));
        let unchanged = BTreeSet::from_iter(unchanged.map(|(pack, _)| *pack));
        let selected = BTreeSet::from_iter(listing.packs.keys().filter(|pack| selection.has_pack(pack)));
        let mut are_unchanged = AllPacks::new(|pack| unchanged.contains(pack));
        for database in heads.chunk_by_mut(|left, right| left.source == right.source) {
            // A selected pack is compared with every manifest part, but those that expect the same blobs in it count as one.
            let (mut visited, mut compared) = (Visited::default(), BTreeSet::new());
            for head in database.iter_mut().rev().filter(|head| head.reading == Reading::Nothing) {
                let mut unneeded = BTreeSet::new();
                for (at, part) in head.uses.iter().enumerate() {
                    let before = compared.len();
                    let wanted = visited.new_uses(part).filter(|one| selected.contains(&one.pack));
                    compared.extend(wanted.map(|one| (one.pack, one.blobs)));
                    unneeded.extend((compared.len() == before).then_some(at));
                }
                if !head.uses.iter().all(|part| are_unchanged.holds_for(part)) {
                    head.reading = Reading::All;
                } else if unneeded.len() < head.uses.len() {
                    (head.reading, head.unneeded_parts) = (Reading::Manifests, unneeded);
                }
            }
        }
        Ok(listing)
    }
}

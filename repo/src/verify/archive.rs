//! Rechecks the segments of the archive that seem damaged, and keeps what is found in each segment's `damage` object.

use super::check::{Examiner, PackContents};
use super::inventory::Inventory;
use super::metadata::Source;
use super::report::{Finding, MAX_FINDINGS, NOT_STORED, Report};
use crate::archive::ends::Hole;
use crate::archive::segment::{Damage, Segment, Segments};
use crate::format::layout::{PackId, PackPrefix};
use crate::repository::Repository;
use crate::repository::objects::{concurrently_small, unless_transient};
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};

/// What is damaged in the archive after a verification.
#[derive(Default)]
pub(super) struct DamagedArchive {
    /// All that are known to be damaged, oldest first. Those without a readable record come last.
    pub(super) segments: Vec<PackPrefix>,
    /// The databases in whose segments this verification has found damage.
    pub(super) databases: BTreeSet<Source>,
    /// Whether the repository refused to store a result.
    pub(super) was_refused: bool,
}

impl Repository {
    /// Rechecks the doubtful segments and the `suspects`, and adds what is damaged to `report`.
    pub(super) async fn conclude_archive(
        &self,
        inventory: &Inventory,
        suspects: &BTreeSet<PackId>,
        examiner: &dyn Examiner,
        may_write: bool,
        report: &mut Report,
    ) -> Result<DamagedArchive> {
        let (doubtful, mut damaged) = (&inventory.archive.doubtful, DamagedArchive::default());
        self.known_segments(|known| doubtful.iter().for_each(|id| known.forget_head(*id)));
        let (segments, mut findings) = (self.list_segments(inventory.trust()).await?, Vec::new());
        let examined = BTreeSet::from_iter(suspects.iter().map(PackId::prefix).chain(doubtful.iter().copied()));
        let mut recorded = self.recorded_damage(inventory, &segments, examined).await?;
        for segment in &segments.readable {
            let id = segment.head.id;
            let Some(known) = recorded.remove(&id) else { continue };
            let mut packs: BTreeSet<PackId> = suspects.iter().filter(|pack| pack.prefix() == id).copied().collect();
            if packs.is_empty() && !doubtful.contains(&id) {
                damaged.segments.extend(known.map(|_| id));
                continue;
            }
            packs.extend(known.iter().flat_map(|known| &known.packs));
            let (damage, found) = self.examine_segment(segment, packs, examiner).await?;
            self.known_segments(
                |known| if damage.is_some() { known.suspects.insert(id) } else { known.suspects.remove(&id) },
            );
            if self.was_pruned(id, segment.marked_end).await? && !self.open_segments.contains_key(&id) {
                continue;
            }
            damaged.segments.extend(damage.as_ref().map(|_| id));
            damaged
                .databases
                .extend(damage.as_ref().map(|_| (segment.head.cluster_id.clone(), segment.head.database_id)));
            findings.extend(found);
            if may_write
                && damage != known
                && let Err(error) = unless_transient(self.set_segment_damage(id, damage.as_ref()).await)?
            {
                report.warnings.push(format!("{NOT_STORED}, so SHOW ARCHIVE does not know it: {error}"));
                damaged.was_refused = true;
            }
        }
        for id in &segments.unreadable {
            if !self.was_pruned(*id, None).await? {
                damaged.segments.push(*id);
                let problem = format!(
                    "no record of this part of the archive is readable; put it back, or delete the folder and any marker named {id}*"
                );
                findings.extend(doubtful.contains(id).then(|| Finding {
                    object: self.layout.segment(*id),
                    problem,
                    ..Finding::default()
                }));
            }
        }
        if may_write {
            self.advance_ends(self.loose_ends(&segments)).await?;
        }
        report.warnings.extend(self.warning_of_holes(&segments).await?);
        report.damaged_snapshots += damaged.segments.len() as u64;
        report.damaged_objects += findings.len() as u64;
        report.findings.extend(findings);
        report.findings.truncate(MAX_FINDINGS);
        Ok(damaged)
    }

    /// The content of the `damage` object, for the `wanted` segments and for all that may have one.
    async fn recorded_damage(
        &self,
        inventory: &Inventory,
        segments: &Segments,
        mut wanted: BTreeSet<PackPrefix>,
    ) -> Result<BTreeMap<PackPrefix, Option<Damage>>> {
        match &inventory.archive.with_damage {
            // A restore or another verification may have recorded more since the inventory's listing.
            Some(listed) => wanted.extend(listed | &self.suspect_segments()),
            None if self.store.has_folders() => wanted.extend(segments.ids()),
            None => {
                let listing = self.list_archive(&Vec::from_iter(&segments.readable)).await?;
                wanted.extend(listing.into_iter().filter(|(_, one)| one.may_have_damage).map(|(id, _)| id));
            }
        }
        let read = |id| async move { Ok((id, self.segment_damage(id).await?)) }.boxed();
        Ok(concurrently_small(Vec::from_iter(wanted), read).await?.into_iter().collect())
    }

    async fn warning_of_holes(&self, segments: &Segments) -> Result<Option<String>> {
        let mut gaps = Vec::new();
        for hole in self.holes(segments) {
            // A prune deletes several segments at once.
            if !self.was_pruned(hole.before.id, None).await? {
                gaps.push(hole);
            }
        }
        Ok(gaps.first().map(|Hole { id, after, .. }| {
            format!(
                "The archive has {} gap(s) where a whole folder is absent, such as '{}' with the changes to database '{}' \
                 before snapshot {}; see SHOW ARCHIVE",
                gaps.len(), self.layout.segment(*id), after.database, after.snapshot
            )
        }))
    }

    async fn examine_segment(
        &self,
        segment: &Segment,
        mut packs: BTreeSet<PackId>,
        examiner: &dyn Examiner,
    ) -> Result<(Option<Damage>, Vec<Finding>)> {
        let (head, contents) =
            (&segment.head, self.segment_contents(segment.head.id, self.last_record(segment).await?).await?);
        let expected = |id: &PackId| {
            let mut blobs = contents.packs.get(id)?.1.clone();
            blobs.sort_by_key(|blob| blob.offset);
            blobs.dedup_by_key(|blob| blob.offset);
            Some(PackContents { id: *id, bytes: 0, blobs })
        };
        let examined: Vec<PackContents> = packs.iter().filter_map(expected).collect();
        // Packs behind an unreadable record stay suspect.
        packs.retain(|pack| !contents.packs.contains_key(pack));
        let mut faults =
            Vec::from_iter(contents.unreadable.map(|(number, why)| (number, self.layout.record(head.id, number), why)));
        for found in if examined.is_empty() { Vec::new() } else { examiner.examine(examined).await? } {
            let number = contents.packs.get(&found.pack).map_or(0, |(number, _)| *number);
            packs.insert(found.pack);
            faults.push((number, self.layout.pack(&found.pack), found.problem));
        }
        faults.sort();
        let damage = faults.first().map(|(record, object, why)| Damage {
            record: *record,
            problem: format!("'{object}' is damaged: {why}"),
            packs,
        });
        let finding = |(_, object, why)| Finding {
            object,
            problem: format!(
                "{why}. It holds changes to database '{}' after snapshot {}; see SHOW ARCHIVE",
                head.database, head.snapshot
            ),
            ..Finding::default()
        };
        Ok((damage, faults.into_iter().map(finding).collect()))
    }
}

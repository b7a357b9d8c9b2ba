//! Verifies the records of the archive, and keeps what is found in each segment's `damage` object. The packs are read
//! with those of the snapshots.

use super::check::{Examiner, PackContents};
use super::metadata::Source;
use super::report::{Finding, MAX_FINDINGS, NOT_STORED, Report};
use crate::archive::ends::Hole;
use crate::archive::segment::{Damage, Segment, Segments, unless_outage};
use crate::format::layout::{PackId, PackPrefix};
use crate::format::pack::BlobEntry;
use crate::repository::Repository;
use crate::repository::objects::unless_transient;
use coffer_stdx::Result;
use futures::StreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// What the readable start of a segment references.
#[derive(Default)]
pub(super) struct SegmentContents {
    /// Each pack's record and blobs.
    pub(super) packs: BTreeMap<PackId, (u64, Vec<BlobEntry>)>,
    /// The first unreadable record, and why.
    pub(super) unreadable: Option<(u64, String)>,
}

impl Repository {
    pub(super) async fn segment_contents(&self, segment: &Segment) -> Result<SegmentContents> {
        let mut records = self.read_records(vec![(segment.head.id, self.last_record(segment).await?)]).enumerate();
        let mut contents = SegmentContents::default();
        while let Some((number, read)) = records.next().await {
            let record = match unless_outage(read)? {
                Ok((record, _)) => record,
                Err(error) => {
                    return Ok(SegmentContents { unreadable: Some((number as u64, error.to_string())), ..contents });
                }
            };
            for file in record.tablets.iter().flat_map(|tablet| tablet.files()) {
                let blob = BlobEntry { checksum: file.checksum()?, offset: file.offset, length: file.length };
                contents.packs.entry(file.pack_id()?).or_insert((record.number, Vec::new())).1.push(blob);
            }
        }
        Ok(contents)
    }

    /// Rechecks the `doubtful` segments and the `suspects`, and adds what is damaged to `report`. Returns whether the
    /// repository refused to store a result, and the databases whose archives are damaged.
    pub(super) async fn conclude_archive(
        &self,
        doubtful: &BTreeSet<PackPrefix>,
        suspects: &BTreeSet<PackId>,
        examiner: &dyn Examiner,
        may_write: bool,
        report: &mut Report,
    ) -> Result<(bool, BTreeSet<Source>)> {
        let mut damaged = BTreeSet::new();
        let (segments, mut findings, mut was_refused) = (self.segments().await?, Vec::new(), false);
        for segment in &segments.readable {
            let id = segment.head.id;
            let known = self.segment_damage(id).await?;
            let mut packs: BTreeSet<PackId> = suspects.iter().filter(|pack| pack.prefix() == id).copied().collect();
            if packs.is_empty() && !doubtful.contains(&id) {
                report.damaged_snapshots += u64::from(known.is_some());
                continue;
            }
            packs.extend(known.iter().flat_map(|known| &known.packs));
            let (damage, found) = self.examine_segment(segment, packs, examiner).await?;
            if self.was_pruned(id, segment.marked_end).await?
                && self.open_segments.iter().all(|(head, _)| head.id != id)
            {
                continue;
            }
            report.damaged_snapshots += u64::from(damage.is_some());
            damaged.extend(damage.as_ref().map(|_| (segment.head.cluster_id.clone(), segment.head.database_id)));
            findings.extend(found);
            if may_write
                && damage != known
                && let Err(error) = unless_transient(self.set_segment_damage(id, damage.as_ref()).await)?
            {
                report.warnings.push(format!("{NOT_STORED}, so SHOW ARCHIVE does not know it: {error}"));
                was_refused = true;
            }
        }
        for id in &segments.unreadable {
            if !self.was_pruned(*id, None).await? {
                report.damaged_snapshots += 1;
                let problem =
                    "no record of this part of the archive is readable; put it back, or delete the folder".to_owned();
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
        report.damaged_objects += findings.len() as u64;
        report.findings.extend(findings);
        report.findings.truncate(MAX_FINDINGS);
        Ok((was_refused, damaged))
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
        let (head, contents) = (&segment.head, self.segment_contents(segment).await?);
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

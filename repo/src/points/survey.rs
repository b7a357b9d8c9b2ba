//! Reads the facts from which recovery points are computed. No data file is read, and few records.

use super::database::RecoveryPoints;
use super::misdated::Correction;
use super::model::{DamageAfter, Mark, Marks, RecoveryPoint, Stored, Surveyed};
use super::{bases, compute};
use crate::archive::segment::{Segment, Segments, unless_outage};
use crate::format::layout::PackPrefix;
use crate::format::record::{Record, SegmentHead};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, if_present};
use crate::repository::summary_cache::Renames;
use crate::view;
use crate::view::list::Listed;
use coffer_stdx::Result;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};

/// The databases whose points are wanted.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Scope<'a> {
    /// All of them.
    All,
    /// Those that ever had this name. Of other databases, only the snapshots are included.
    Named(&'a str),
    /// Only the segments that start at the listed snapshots.
    Listed,
    /// Like [`Scope::Named`], for all databases of a listing's scope. Their segments of all times are read, because
    /// later ones can show that earlier ones are misdated.
    Of(&'a view::Scope),
}

type RenamesBySegment = BTreeMap<PackPrefix, Renames>;

impl Repository {
    /// The recovery points of the `listed` snapshots and of the archive.
    ///
    /// With a [summary cache](Repository::with_summary_cache), a repeated call reads no segment outside `scope`.
    pub async fn recovery_points(&self, listed: &[Listed], scope: Scope<'_>) -> Result<RecoveryPoints> {
        self.corrected_points(listed, scope, &|| None).await
    }

    /// Like [`Repository::recovery_points`], but also treats as misdated what the clock of `correction` has dated. It
    /// writes nothing: [`RecoveryPoints::new_markers`] has what the repository does not know yet. `correction` is called
    /// once the archive has been read.
    pub fn corrected_points<'a>(
        &'a self,
        listed: &'a [Listed],
        scope: Scope<'a>,
        correction: &'a (dyn Fn() -> Option<Correction> + Sync),
    ) -> BoxFuture<'a, Result<RecoveryPoints>> {
        Box::pin(async move {
            let all = self.cached_segments().await?;
            let mut surveyed = self.survey_segments(&all, listed, scope).await?;
            let mut marks = if all.has_misdated { self.marks().await? } else { Marks::new() };
            self.apply_marks(&mut surveyed, &marks).await?;
            let points = |surveyed, marks: &Marks| RecoveryPoints::new(listed, surveyed, all.unreadable.clone(), marks);
            let new = correction().map(|known| known.markers(&points(surveyed.clone(), &marks))).unwrap_or_default();
            if !new.0.is_empty() {
                new.0.iter().for_each(|(one, mark)| marks.entry(one.clone()).or_default().add(*mark));
                self.apply_marks(&mut surveyed, &marks).await?;
            }
            // An unmounted file system would look like the end of the archive.
            self.check_there().await?;
            Ok(RecoveryPoints { new_markers: new, ..points(surveyed, &marks) })
        })
    }

    /// Like [`Repository::corrected_points`], for the `listed` snapshots without the archive.
    pub async fn snapshot_points(&self, listed: &[Listed], correction: Option<Correction>) -> Result<RecoveryPoints> {
        let (mut marks, points) =
            (self.marks().await?, |marks: &Marks| RecoveryPoints::new(listed, Vec::new(), BTreeSet::new(), marks));
        let new_markers = correction.map(|known| known.markers(&points(&marks))).unwrap_or_default();
        marks.extend(new_markers.0.clone());
        Ok(RecoveryPoints { new_markers, ..points(&marks) })
    }

    /// The segments in `scope`, grouped by database.
    async fn survey_segments(&self, all: &Segments, listed: &[Listed], scope: Scope<'_>) -> Result<Vec<Surveyed>> {
        let mut renames = if all.has_renames { self.marked_renames().await? } else { RenamesBySegment::new() };
        let is_wanted = selection(scope, listed, &all.readable, &renames);
        let wanted = all.readable.iter().filter(|segment| is_wanted(&segment.head)).cloned().collect();
        let surveyed = concurrently(wanted, |segment| self.survey_segment(segment).boxed()).await?;
        let mut surveyed: Vec<Surveyed> = surveyed.into_iter().flatten().collect();
        surveyed.iter_mut().for_each(|one| one.renames = renames.remove(&one.segment.head.id).unwrap_or_default());
        surveyed.sort_by(|left, right| left.segment.head.source().cmp(&right.segment.head.source()));
        Ok(surveyed)
    }

    /// Gives each segment its mark, and then reads all records of the segments that need it.
    async fn apply_marks(&self, surveyed: &mut [Surveyed], marks: &Marks) -> Result<()> {
        for one in surveyed.iter_mut() {
            one.mark = marks.get(&Stored::Segment(one.segment.head.id)).copied().unwrap_or_default();
        }
        for at in self.in_need_of_scan(surveyed) {
            self.scan_segment(&mut surveyed[at]).await?;
        }
        Ok(())
    }

    /// For each point that has only part of its database, the names of its tables and views. One read for each.
    pub async fn covered_tables(&self, points: &[&RecoveryPoint]) -> Result<Vec<Option<Vec<String>>>> {
        let partial = points.iter().map(|point| point.partial.then(|| point.snapshot.clone())).collect();
        let read = |snapshot| {
            async move {
                let Some(snapshot) = snapshot else { return Ok(None) };
                let Some(info) = if_present(self.read_info(&snapshot).await)? else { return Ok(Some(Vec::new())) };
                let views = info.views.into_iter().map(|view| view.name);
                Ok(Some(info.tables.into_iter().map(|table| table.name).chain(views).collect()))
            }
            .boxed()
        };
        concurrently(partial, read).await
    }

    /// The cluster and database ids of the databases that had a name of `scope` at some time in the archive.
    pub(crate) async fn archived_in(&self, scope: &view::Scope) -> Result<BTreeSet<(String, u64)>> {
        let (segments, renames) = futures::try_join!(self.cached_segments(), self.marked_renames())?;
        Ok(sources_named(scope, &segments.readable, &renames).map(|(cluster, id)| (cluster.to_owned(), id)).collect())
    }

    async fn marked_renames(&self) -> Result<RenamesBySegment> {
        let markers = self.list_small(&self.layout.renames()).await?;
        let marked: BTreeSet<_> =
            markers.iter().filter_map(|marker| self.layout.parse_rename_marker(&marker.path)).collect();
        let read = |(id, number)| async move { Ok((id, self.renames_of(id, number).await?)) }.boxed();
        let mut all = RenamesBySegment::new();
        for (id, renames) in concurrently(Vec::from_iter(marked), read).await? {
            all.entry(id).or_default().extend(renames);
        }
        Ok(all)
    }

    /// The renames in a record; none if it is unreadable.
    async fn renames_of(&self, segment: PackPrefix, number: u64) -> Result<Renames> {
        let cache = self.summary_cache.as_ref();
        if let Some(known) = cache.and_then(|cache| cache.renames(segment, number)) {
            return Ok(known);
        }
        let Ok((record, _)) = unless_outage(self.read_record(segment, number).await)? else { return Ok(Vec::new()) };
        let found = renames_in(&record);
        cache.inspect(|cache| cache.record_renames(segment, number, &found));
        Ok(found)
    }

    /// `None` if a PRUNE has deleted the segment.
    pub(super) async fn survey_segment(&self, segment: Segment) -> Result<Option<Surveyed>> {
        let (id, start_ms) = (segment.head.id, segment.head.start_ms);
        let numbers = self.record_numbers(id).await?;
        // Records after the one that the next segment continues were written by a copy of the cluster.
        let last = numbers.last().filter(|_| !segment.is_closed).copied().unwrap_or(0).max(segment.known_last);
        let records = (0..=last).take_while(|number| numbers.contains(number)).count() as u64;
        let mut one = Surveyed {
            segment,
            is_open: self.open_segments.iter().any(|(head, _)| head.id == id),
            records,
            unreadable: (records <= last).then(|| format!("'{}' is missing", self.layout.record(id, records))),
            damage: None,
            renames: Vec::new(),
            mark: Mark::default(),
            times: vec![start_ms],
        };
        if records > 1 {
            self.end_of_record(&mut one, 0).await?;
        }
        if let Some(known) = self.segment_damage(id).await?.filter(|known| known.record < one.records) {
            self.end_of_record(&mut one, known.record).await?;
            one.damage = Some(DamageAfter {
                intact_until_ms: self.end_of_records(&mut one, known.record).await?,
                problem: known.problem,
            });
        }
        let end_ms = self.end_of_records(&mut one, records).await?;
        one.times.push(end_ms);
        let is_pruned = one.unreadable.is_some() && !one.is_open && self.was_pruned(id, one.segment.marked_end).await?;
        Ok((!is_pruned).then_some(one))
    }

    /// The time that the readable ones among the first `count` records reach.
    async fn end_of_records(&self, one: &mut Surveyed, count: u64) -> Result<u64> {
        for number in (0..count.min(one.records)).rev() {
            if let Some(end_ms) = self.end_of_record(one, number).await? {
                return Ok(end_ms);
            }
        }
        Ok(one.segment.head.start_ms)
    }

    /// The time that a record reaches. If it is unreadable, the segment ends before it.
    async fn end_of_record(&self, one: &mut Surveyed, number: u64) -> Result<Option<u64>> {
        let read = unless_outage(self.read_record(one.segment.head.id, number).await)?;
        if let Err(error) = &read {
            (one.records, one.unreadable) = (number, Some(error.to_string()));
        }
        Ok(read.ok().map(|(record, _)| record.until_ms()))
    }

    /// The segments with a rename that no marker names, with a clock step, or with a pack that a job could not read.
    fn in_need_of_scan(&self, all: &[Surveyed]) -> BTreeSet<usize> {
        let links = bases::predecessors(all.iter().map(|one| &one.segment)).into_iter().zip(all);
        let mut found: BTreeSet<usize> = links
            .filter_map(|(link, next)| link.filter(|at| all[*at].name_at(u64::MAX) != next.segment.head.database))
            .collect();
        let suspects: BTreeSet<_> =
            self.suspect_packs.iter().filter(|pack| pack.is_archived()).map(|pack| pack.prefix()).collect();
        let mut indexes = 0..;
        for database in all.chunk_by(|left, right| left.segment.head.source() == right.segment.head.source()) {
            let steps = compute::date_segments(database).steps;
            for (one, at) in database.iter().zip(&mut indexes) {
                let has_step = steps.iter().any(|ms| (one.segment.head.start_ms..one.last_change_ms()).contains(ms));
                found.extend((has_step || suspects.contains(&one.segment.head.id)).then_some(at));
            }
        }
        found
    }

    /// Completes the survey by reading every record.
    async fn scan_segment(&self, one: &mut Surveyed) -> Result<()> {
        let Some(last) = one.records.checked_sub(1) else { return Ok(()) };
        let mut records = self.read_records(vec![(one.segment.head.id, last)]);
        (one.records, one.renames) = (0, Vec::new());
        one.times.truncate(1);
        while let Some(read) = records.next().await {
            let record = match unless_outage(read)? {
                Ok((record, _)) => record,
                Err(error) => {
                    one.unreadable = Some(error.to_string());
                    break;
                }
            };
            let mut packs = record.tablets.iter().flat_map(|tablet| tablet.files()).flat_map(|file| file.pack_id());
            if let Some(pack) = packs.find(|pack| self.suspect_packs.contains(pack)) {
                let problem = format!("a job could not read '{}'", self.layout.pack(&pack));
                let found = DamageAfter { intact_until_ms: one.last_change_ms(), problem };
                one.damage = one.damage.take().into_iter().chain([found]).min();
            }
            one.records += 1;
            one.renames.extend(renames_in(&record));
            one.times.extend(record.changes.iter().map(|change| change.at_ms));
        }
        Ok(())
    }
}

fn renames_in(record: &Record) -> Vec<(u64, String)> {
    record.changes.iter().filter_map(|change| Some((change.at_ms, change.database.clone()?))).collect()
}

fn sources_named<'a>(
    scope: &view::Scope,
    segments: &'a [Segment],
    renames: &RenamesBySegment,
) -> impl Iterator<Item = (&'a str, u64)> {
    let has_name = move |head: &&SegmentHead| {
        scope.has_name(&head.database)
            || renames.get(&head.id).into_iter().flatten().any(|(_, new)| scope.has_name(new))
    };
    segments.iter().map(|one| &one.head).filter(has_name).map(SegmentHead::source)
}

/// Tells whether a segment is in `scope`.
fn selection<'a>(
    scope: Scope<'_>,
    listed: &'a [Listed],
    segments: &'a [Segment],
    renames: &RenamesBySegment,
) -> Box<dyn Fn(&SegmentHead) -> bool + Send + Sync + 'a> {
    let summaries = listed.iter().filter_map(|one| one.summary.as_ref());
    match scope {
        Scope::All => Box::new(|_| true),
        Scope::Listed => {
            let snapshots: BTreeSet<_> = summaries.map(|one| &one.id).collect();
            Box::new(move |head| snapshots.contains(&head.snapshot))
        }
        Scope::Named(name) => selection(Scope::Of(&view::Scope::databases([name])), listed, segments, renames),
        Scope::Of(scope) => {
            let mut sources: BTreeSet<_> = sources_named(scope, segments, renames).collect();
            sources.extend(
                summaries
                    .filter(|one| scope.has_name(&one.database))
                    .map(|one| (one.cluster_id.as_str(), one.database_id)),
            );
            Box::new(move |head| sources.contains(&head.source()))
        }
    }
}

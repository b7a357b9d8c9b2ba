//! Reads the facts from which recovery points are computed. No data file is read, and few records.

use super::bases::{self, Base};
use super::corrections::{self, Correction};
use super::database::RecoveryPoints;
use super::misdated::{self, marks_in};
use super::model::{Marks, Read, RecoveryPoint, Stored, Surveyed};
use super::segment::renames_in;
use super::{compute, lags, route};
use crate::archive::segment::{Segment, Segments, unless_outage};
use crate::format::head::CompactHead;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::format::record::{Link, SegmentHead};
use crate::repository::Repository;
use crate::repository::objects::{concurrently, if_present};
use crate::repository::segment_cache::Renames;
use crate::repository::shelf::Source;
use crate::view;
use crate::view::list::Listed;
use coffer_stdx::Result;
use coffer_stdx::simulation::is_planted;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Databases that are surveyed at once, each with up to 32 requests.
const DATABASES_AT_ONCE: usize = 8;
/// How many segments [`Repository::points_leading_to`] tries for a snapshot.
const MAX_STEPS_BACK: usize = 4;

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
    /// later ones can show that earlier ones are misdated, unless the scope has a [time](view::Scope::best_at).
    Of(&'a view::Scope),
}

type RenamesBySegment = BTreeMap<PackPrefix, Renames>;

impl Repository {
    /// The recovery points of the `listed` snapshots and of the archive, under the [stored corrections](Repository::store_correction).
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
            let names = if all.has_misdated { self.marker_names().await? } else { Vec::new() };
            let (mut marks, unreadable) = (marks_in(&names), all.unreadable.clone());
            let best_at_ms = if let Scope::Of(scope) = scope { scope.best_at_ms } else { None };
            let survey = async |databases, marks: &Marks| {
                let surveyed = self.survey_databases(databases, marks, best_at_ms).await;
                surveyed.map(|surveyed| RecoveryPoints::new(listed, surveyed, unreadable.clone(), marks))
            };
            let mut points = survey(self.databases_in(all, listed, scope).await?, &marks).await?;
            let new_markers = misdated::new_markers(&corrections::known(&names, correction()), &points);
            if !new_markers.is_empty() {
                new_markers.add_to(&mut marks);
                points = survey(points.into_segments(), &marks).await?;
            }
            // An unmounted file system would look like the end of the archive.
            self.check_there().await?;
            Ok(RecoveryPoints { new_markers, ..points }.with_lags(lags::parse(&names)))
        })
    }

    /// Like [`Repository::corrected_points`], for the `listed` snapshots without the archive.
    pub async fn snapshot_points(&self, listed: &[Listed], correction: Option<Correction>) -> Result<RecoveryPoints> {
        let names = self.marker_names().await?;
        let (mut marks, points) =
            (marks_in(&names), |marks: &Marks| RecoveryPoints::new(listed, Vec::new(), BTreeSet::new(), marks));
        let as_marked = points(&marks);
        let new_markers = misdated::new_markers(&corrections::known(&names, correction), &as_marked);
        if new_markers.is_empty() {
            return Ok(as_marked);
        }
        new_markers.add_to(&mut marks);
        Ok(RecoveryPoints { new_markers, ..points(&marks) })
    }

    /// The points that lead to the last records of these segments, from the nearest intact snapshot among the last few. It does
    /// not list the archive, and knows nothing about earlier points, other names or wrong clocks.
    pub fn points_leading_to(&self, ends: Vec<(SegmentHead, Link)>) -> BoxFuture<'_, Result<RecoveryPoints>> {
        Box::pin(async move {
            let mut next = Vec::from_iter(
                ends.into_iter().map(|(head, last)| Segment { known_last: last.number, ..Segment::new(head, None) }),
            );
            let (mut listed, mut readable) = (Vec::new(), Vec::new());
            for _ in 0..MAX_STEPS_BACK {
                listed.extend(self.poll_snapshots(next.iter().map(|one| one.head.snapshot.clone()).collect()).await?);
                let intact = &intact_snapshots(&listed);
                let step = |mut one: Segment| {
                    async move {
                        if !intact.contains(&one.head.snapshot) {
                            let link =
                                self.read_head(one.head.id, Source::Known).await?.and_then(|found| found.previous());
                            (Arc::make_mut(&mut one.head).stored_link, one.is_unlinked) = (link, false);
                        }
                        let Some(link) = one.previous() else { return Ok((one, None)) };
                        let before = self.read_head(link.segment, Source::Known).await?;
                        Ok((
                            one,
                            before.map(|found| Segment {
                                known_last: link.number,
                                is_closed: true,
                                is_unlinked: true,
                                ..found
                            }),
                        ))
                    }
                    .boxed()
                };
                for (one, before) in concurrently(std::mem::take(&mut next), step).await? {
                    readable.push(one);
                    next.extend(before);
                }
            }
            readable.sort_by_key(|one| (one.head.job, one.head.start_ms));
            let databases =
                self.databases_in(Segments { readable, ..Segments::default() }, &listed, Scope::All).await?;
            let surveyed = self.survey_databases(databases, &Marks::new(), None).await?;
            self.check_there().await.map(|()| RecoveryPoints::new(&listed, surveyed, BTreeSet::new(), &Marks::new()))
        })
    }

    /// The segments in `scope`, still unread, grouped by database.
    async fn databases_in(&self, all: Segments, listed: &[Listed], scope: Scope<'_>) -> Result<Vec<Vec<Surveyed>>> {
        let mut renames = if all.has_renames { self.marked_renames().await? } else { RenamesBySegment::new() };
        let (is_wanted, intact) = (selection(scope, listed, &all.readable, &renames), intact_snapshots(listed));
        let mut databases = BTreeMap::<_, Vec<&Segment>>::new();
        all.readable
            .iter()
            .filter(|one| is_wanted(&one.head))
            .for_each(|one| databases.entry(one.head.source()).or_default().push(one));
        let mut unread = |one: &Segment| {
            let base = if intact.contains(&one.head.snapshot) { Base::Intact } else { Base::Doubtful };
            Surveyed {
                renames: renames.remove(&one.head.id).unwrap_or_default(),
                ..Surveyed::unread(one.clone(), self.open_segments.contains_key(&one.head.id), base)
            }
        };
        Ok(databases.into_values().map(|own| own.into_iter().map(&mut unread).collect()).collect())
    }

    /// Gives each segment its mark, and reads what has not been read: everything, or what decides the best point for a time.
    async fn survey_databases(
        &self,
        all: Vec<Vec<Surveyed>>,
        marks: &Marks,
        best_at_ms: Option<u64>,
    ) -> Result<Vec<Vec<Surveyed>>> {
        let survey = |mut own: Vec<Surveyed>| {
            async move {
                own.iter_mut().for_each(|one| {
                    one.mark = marks.get(&Stored::Segment(one.segment.head.id)).copied().unwrap_or_default()
                });
                if let Some(at_ms) = best_at_ms {
                    let (count, needed) = (
                        own.len(),
                        if is_planted("survey-reads-nothing") { BTreeSet::new() } else { route::needed(&own, at_ms) },
                    );
                    self.read_ends(&mut own, needed).await?;
                    if own.len() == count && route::is_regular(&own) && self.in_need_of_scan(&own).is_empty() {
                        return Ok(own);
                    }
                }
                self.survey_rest(&mut own).await.map(|()| own)
            }
            .boxed()
        };
        stream::iter(all).map(survey).buffered(DATABASES_AT_ONCE).boxed().try_collect().await
    }

    /// Completes the survey of one database's segments.
    pub(super) async fn survey_rest(&self, own: &mut Vec<Surveyed>) -> Result<()> {
        self.read_ends(own, (0..own.len()).collect()).await?;
        let mut due = self.in_need_of_scan(own);
        loop {
            due.extend(route::past_limit(own));
            due.retain(|at| own[*at].read != Read::All);
            if due.is_empty() {
                return Ok(());
            }
            for at in &due {
                self.scan_segment(&mut own[*at]).await?;
            }
        }
    }

    /// Surveys the unread segments at these positions, and removes those that a prune has deleted.
    async fn read_ends(&self, own: &mut Vec<Surveyed>, mut wanted: BTreeSet<usize>) -> Result<()> {
        wanted.retain(|at| own[*at].read == Read::Nothing);
        let unread = Vec::from_iter(wanted.iter().map(|at| own[*at].clone()));
        let read = concurrently(unread, |one| self.survey_segment(one).boxed()).await?;
        for (at, found) in wanted.into_iter().zip(read).rev() {
            match found {
                Some(found) => own[at] = found,
                None => drop(own.remove(at)),
            }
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
        if let Some(known) = self.known_segments(|known| known.renames.get(&(segment, number)).cloned()).flatten() {
            return Ok(known);
        }
        let Ok((record, _)) = unless_outage(self.read_record(segment, number).await)? else { return Ok(Vec::new()) };
        let found = renames_in(&record);
        self.known_segments(|known| known.record_renames(segment, number, &found));
        Ok(found)
    }

    /// Of one database, the segments with a rename that no marker names, with a clock step, or with a pack that a job could not read.
    fn in_need_of_scan(&self, all: &[Surveyed]) -> BTreeSet<usize> {
        let links = bases::predecessors(all.iter().map(|one| &one.segment)).into_iter().zip(all);
        let mut found: BTreeSet<usize> = links
            .filter_map(|(link, next)| link.filter(|at| all[*at].name_at(u64::MAX) != next.segment.head.database))
            .collect();
        let suspects: BTreeSet<_> =
            self.suspect_packs.iter().filter(|pack| pack.is_archived()).map(|pack| pack.prefix()).collect();
        let steps = compute::date_segments(all).steps;
        for (at, one) in all.iter().enumerate() {
            let has_step = steps.iter().any(|ms| (one.segment.head.start_ms..one.last_change_ms()).contains(ms));
            found.extend((has_step || suspects.contains(&one.segment.head.id)).then_some(at));
        }
        found
    }
}

fn intact_snapshots(listed: &[Listed]) -> BTreeSet<&SnapshotId> {
    listed
        .iter()
        .filter(|one| one.health.damage().is_none())
        .filter_map(|one| Some(&one.summary.as_ref()?.id))
        .collect()
}

fn sources_named<'a>(
    scope: &view::Scope,
    segments: &'a [Segment],
    renames: &RenamesBySegment,
) -> impl Iterator<Item = (&'a str, u64)> {
    let has_name = move |head: &&CompactHead| {
        scope.has_name(&head.database)
            || renames.get(&head.id).into_iter().flatten().any(|(_, new)| scope.has_name(new))
    };
    segments.iter().map(|one| &*one.head).filter(has_name).map(CompactHead::source)
}

/// Tells whether a segment is in `scope`.
fn selection<'a>(
    scope: Scope<'_>,
    listed: &'a [Listed],
    segments: &'a [Segment],
    renames: &RenamesBySegment,
) -> Box<dyn Fn(&CompactHead) -> bool + Send + Sync + 'a> {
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
            let named = BTreeSet::from_iter(scope.sources.iter().map(|(cluster, id)| (cluster.as_str(), *id)));
            sources.extend(segments.iter().map(|one| one.head.source()).filter(|source| named.contains(source)));
            Box::new(move |head| sources.contains(&head.source()))
        }
    }
}

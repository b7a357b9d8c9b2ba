//! The recovery points of a repository, by database. Pure.

use super::compute;
use super::model::{Markers, Marks, RecoveryPoint, Stored, Surveyed};
use crate::archive::Ending;
use crate::archive::segment::Damage;
use crate::format::layout::{PackPrefix, SnapshotId};
use crate::verdict::{DamageKind, stored};
use crate::view::list::Listed;
use coffer_stdx::time::Lag;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a repository can restore.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RecoveryPoints {
    /// By cluster id and database id.
    pub(super) databases: BTreeMap<(String, u64), DatabasePoints>,
    pub(super) new_markers: Markers,
    /// The time of a correction. Neither it nor an earlier one may mark each of these again.
    pub(super) dismissed: BTreeMap<Stored, u64>,
}

/// The points of one database under all its names, or the global snapshots of one cluster.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct DatabasePoints {
    points: Arc<Vec<RecoveryPoint>>,
    /// In the order of the log.
    pub(super) segments: Arc<Vec<Surveyed>>,
    /// The repository's segments without a readable record. Any of them may be this database's.
    pub(super) nameless: Arc<BTreeSet<PackPrefix>>,
    /// The lags of its cluster that have markers. An idle or dropped database has no record of the latest ones.
    cluster_lags: Arc<BTreeSet<Lag>>,
    /// Corrupt or missing records that the repository may not list as damage yet.
    pub(super) discovered: Vec<(PackPrefix, Damage)>,
    /// Snapshots whose metadata only a restore has found unreadable, with the error.
    pub(super) unreadable_bases: BTreeMap<SnapshotId, String>,
}

impl RecoveryPoints {
    /// The points of these snapshots, without the archive.
    pub fn of_snapshots(listed: &[Listed]) -> RecoveryPoints {
        RecoveryPoints::new(listed, Vec::new(), BTreeSet::new(), &Marks::new())
    }

    /// `segments` has those of each database, in the order of the log.
    pub(super) fn new<'a>(
        listed: impl IntoIterator<Item = &'a Listed>,
        segments: Vec<Vec<Surveyed>>,
        nameless: BTreeSet<PackPrefix>,
        marks: &Marks,
    ) -> RecoveryPoints {
        let (mut databases, nameless) = (BTreeMap::<_, DatabasePoints>::new(), Arc::new(nameless));
        for mut point in listed.into_iter().filter_map(compute::instant) {
            point.corrected_ms =
                marks.get(&Stored::Snapshot(point.snapshot.clone())).and_then(|mark| mark.ahead.or(mark.behind));
            Arc::make_mut(&mut databases.entry((point.cluster_id.clone(), point.database_id)).or_default().points)
                .push(point);
        }
        for own in segments {
            let Some(head) = own.first().map(|one| Arc::clone(&one.segment.head)) else { continue };
            databases.entry((head.cluster_id.clone(), head.database_id)).or_default().segments = Arc::new(own);
        }
        for database in databases.values_mut() {
            database.nameless = Arc::clone(&nameless);
            database.compute();
        }
        let dismissed = marks.iter().filter_map(|(one, mark)| Some((one.clone(), mark.dismissed?))).collect();
        RecoveryPoints { databases, new_markers: Markers::default(), dismissed }
    }

    /// The segments of each database that has any.
    pub(super) fn into_segments(self) -> Vec<Vec<Surveyed>> {
        let all = self.databases.into_values().map(|database| Arc::unwrap_or_clone(database.segments));
        all.filter(|own| !own.is_empty()).collect()
    }

    /// Adds the lags that have markers, by cluster id.
    pub(super) fn with_lags(mut self, all: BTreeMap<String, BTreeSet<Lag>>) -> RecoveryPoints {
        let all = BTreeMap::from_iter(all.into_iter().map(|(cluster_id, lags)| (cluster_id, Arc::new(lags))));
        for ((cluster_id, _), database) in &mut self.databases {
            database.cluster_lags = all.get(cluster_id).cloned().unwrap_or_default();
        }
        self
    }

    /// The markers that these points take into account, but that the repository does not have yet.
    pub fn new_markers(&self) -> &Markers {
        &self.new_markers
    }

    pub(super) fn of_cluster(&self, cluster_id: &str) -> impl Iterator<Item = &DatabasePoints> {
        self.databases.iter().filter(move |((cluster, _), _)| cluster == cluster_id).map(|(_, database)| database)
    }

    /// All points, by cluster, database id and start. Global snapshots are included.
    pub fn iter(&self) -> impl Iterator<Item = &RecoveryPoint> {
        self.databases().flat_map(DatabasePoints::points)
    }

    /// Each database that has a snapshot or a segment.
    pub fn databases(&self) -> impl Iterator<Item = &DatabasePoints> {
        self.databases.values()
    }

    /// The last whole snapshot of the same name and cluster that was taken after the snapshot of `point`, but has an earlier
    /// date. So the clock went back between the two, and no marker says which date is wrong.
    pub fn later_but_dated_earlier(&self, point: &RecoveryPoint) -> Option<&RecoveryPoint> {
        let named = self.of_cluster(&point.cluster_id).flat_map(DatabasePoints::points);
        let later = named.filter(|one| one.log_id > point.log_id && one.database == point.database);
        let whole = later.filter(|one| !one.is_range() && !one.partial && !one.misdated && !point.misdated);
        whole.filter(|one| one.snapshot.timestamp() < point.snapshot.timestamp()).max_by_key(|one| one.log_id)
    }

    /// The database with this id in this cluster.
    pub fn database(&self, cluster_id: &str, database_id: u64) -> Option<&DatabasePoints> {
        self.databases.get(&(cluster_id.to_owned(), database_id))
    }
}

impl DatabasePoints {
    /// Whether reading its points has found a corrupt or missing record, or an unreadable snapshot.
    pub fn has_discovered_damage(&self) -> bool {
        !self.discovered.is_empty() || !self.unreadable_bases.is_empty()
    }

    /// Whether [`crate::Repository::confirm_lost_records`] has anything to check.
    pub fn has_unreadable_records(&self) -> bool {
        self.shortened_segments().next().is_some()
    }

    /// The segments that end at an unreadable record. One that this cluster is writing is reported as a gap instead, unless
    /// the schedule's next snapshot already exists: the archive then has no gap, although its next segment is not open yet.
    pub(super) fn shortened_segments(&self) -> impl Iterator<Item = &Surveyed> {
        let is_superseded = |one: &Surveyed| {
            let head = &one.segment.head;
            let mut later = self.points.iter().filter(|point| !point.is_range() && point.start_ms > head.start_ms);
            later.any(|point| point.schedule.as_ref().is_some_and(|tag| tag.id == head.schedule_id))
        };
        self.segments.iter().filter(move |one| one.unreadable.is_some() && (!one.is_open || is_superseded(one)))
    }

    /// The periods in which the source cluster's clock may have been wrong, as far as the repository has recorded them.
    pub fn lags(&self) -> impl Iterator<Item = &Lag> {
        self.segments.iter().flat_map(|one| &one.lags).chain(&*self.cluster_lags)
    }

    /// Whether a drill has found wrong rows in any of its snapshots.
    pub fn has_wrong_rows(&self) -> bool {
        self.points.iter().flat_map(|point| &point.damage).any(|damage| stored::decode(damage) == DamageKind::WrongRows)
    }

    /// The snapshots that a replay could not read.
    pub fn unreadable_snapshots(&self) -> impl Iterator<Item = &SnapshotId> {
        self.unreadable_bases.keys()
    }

    /// The points, by start.
    pub fn points(&self) -> &[RecoveryPoint] {
        &self.points
    }

    /// The cluster id and the database id, if any of its segments were read.
    pub fn archived_source(&self) -> Option<(&str, u64)> {
        self.segments.first().map(|one| one.segment.head.source())
    }

    /// The last time up to `until_ms` that the archive has, and what follows it. `None` if it had not begun by then.
    pub fn archive_end(&self, until_ms: u64) -> Option<(u64, Ending)> {
        let ranges = self.points.iter().filter(|point| point.is_range());
        if let Some(best) = RecoveryPoint::ranked(ranges, until_ms).first() {
            return Some((
                best.end_ms.min(until_ms),
                best.ending.clone().filter(|_| best.end_ms <= until_ms).unwrap_or(Ending::Exact),
            ));
        }
        let orphan = self.segments.iter().map(|one| &one.segment.head).rfind(|head| head.start_ms <= until_ms)?;
        Some((
            orphan.start_ms,
            Ending::Damage(format!("its snapshot {} was dropped or is unfinished", orphan.snapshot)),
        ))
    }

    /// Why the last record of `segment` cannot be restored; `None` if it can.
    pub fn problem_at_end_of(&self, segment: PackPrefix) -> Option<String> {
        let Some(range) = self.points.iter().rfind(|point| point.segments().any(|id| id == segment)) else {
            return Some("no intact snapshot leads to its latest changes".to_owned());
        };
        match &range.ending {
            Some(Ending::Damage(why)) => Some(why.clone()),
            _ => range.damage.clone(),
        }
    }

    /// Takes into account that a snapshot's metadata cannot be read. Ranges then start from an earlier snapshot, if possible.
    pub fn add_unreadable_snapshot(&mut self, id: SnapshotId, problem: &str) {
        self.unreadable_bases.insert(id, problem.to_owned());
        self.compute();
    }

    pub(super) fn compute(&mut self) {
        let mut instants = Arc::unwrap_or_clone(std::mem::take(&mut self.points));
        instants.retain(|point| !point.is_range());
        for point in instants.iter_mut().filter(|point| point.damage.is_none()) {
            point.damage = self.unreadable_bases.get(&point.snapshot).cloned();
        }
        self.points = Arc::new(compute::points(instants, &self.segments));
    }
}

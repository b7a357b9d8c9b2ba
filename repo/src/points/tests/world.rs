//! Writes a history into a repository as clusters would, and remembers what really happened.
//!
//! Every change adds one view, so the views of a restored state tell which changes it has.

use crate::archive::{Change, Link, Record, SegmentHead};
use crate::format::layout::timestamp_text;
use crate::{
    Content, Draft, Origin, PackPrefix, Repository, ScheduleTag, SnapshotId, SnapshotInfo, SnapshotMeta, SummaryCache,
    Totals, ViewMeta, ViewSummary,
};
use coffer_store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const HOUR: u64 = 3_600_000;
pub(super) const RETENTION: u64 = 10 * HOUR;

/// A database at one time.
#[derive(Debug, Clone)]
pub(super) struct Moment {
    pub(super) true_ms: u64,
    pub(super) clock_ms: u64,
    pub(super) name: String,
    pub(super) changes: u64,
}

/// A record of the archive, with the snapshot that it starts from or the changes in it.
pub(super) struct Written {
    pub(super) link: Link,
    pub(super) starts_timeline: bool,
    pub(super) snapshot: Option<SnapshotId>,
    pub(super) moments: Vec<Moment>,
}

#[derive(Default)]
pub(super) struct Schedule {
    pub(super) records: Vec<Written>,
    pub(super) open: Option<(SegmentHead, Link)>,
    pub(super) is_paused: bool,
    pending: Vec<(Change, Moment)>,
}

#[derive(Default)]
pub(super) struct Database {
    pub(super) cluster: String,
    pub(super) id: u64,
    /// Its creation, and each change.
    pub(super) log: Vec<Moment>,
    pub(super) schedules: [Schedule; 2],
    /// The snapshots of the whole database that exist, oldest first.
    pub(super) snapshots: BTreeMap<SnapshotId, Moment>,
}

impl Database {
    pub(super) fn current(&self) -> &Moment {
        self.log.last().unwrap()
    }

    pub(super) fn views(&self, changes: u64) -> Vec<ViewMeta> {
        (0..changes).map(|id| self.view(id)).collect()
    }

    fn view(&self, id: u64) -> ViewMeta {
        let query = format!("{} {}", self.cluster, self.id);
        ViewMeta { id, name: format!("{id:04}"), columns: Vec::new(), query, comment: String::new() }
    }
}

pub(super) struct World {
    pub(super) repository: Repository,
    /// The last two are those of the cluster that is alive.
    pub(super) databases: Vec<Database>,
    pub(super) held: BTreeSet<SnapshotId>,
    pub(super) true_ms: u64,
    pub(super) clock_error_ms: i64,
    pub(super) jobs: u64,
}

impl World {
    pub(super) async fn new(store: Arc<dyn Store>) -> World {
        let repository = Repository::create(store, "r", 1).await.unwrap().0;
        let mut world = World {
            repository: repository.with_summary_cache(&SummaryCache::default(), 1),
            databases: Vec::new(),
            held: BTreeSet::new(),
            true_ms: 1_600_000_000_000,
            clock_error_ms: 0,
            jobs: 0,
        };
        world.replace_cluster();
        world
    }

    pub(super) fn live(&self) -> std::ops::Range<usize> {
        self.databases.len() - 2..self.databases.len()
    }

    /// The new cluster uses the same names, database ids and job ids.
    pub(super) fn replace_cluster(&mut self) {
        self.end_timelines();
        let cluster = format!("c{}", self.databases.len());
        self.jobs = 0;
        for (id, name) in [(1, "a"), (2, "b")] {
            let log = vec![self.moment(name.to_owned(), 0)];
            self.databases.push(Database { cluster: cluster.clone(), id, log, ..Database::default() });
        }
    }

    pub(super) fn end_timelines(&mut self) {
        self.databases.iter_mut().flat_map(|db| &mut db.schedules).for_each(|schedule| schedule.open = None);
    }

    /// The repository as the cluster that is alive sees it.
    pub(super) fn as_writer(&self) -> Repository {
        let open = self.databases.iter().flat_map(|db| &db.schedules).filter_map(|schedule| schedule.open.clone());
        self.repository.clone().with_open_segments(open.collect())
    }

    fn moment(&mut self, name: String, changes: u64) -> Moment {
        self.true_ms += 1;
        Moment {
            true_ms: self.true_ms,
            clock_ms: self.true_ms.saturating_add_signed(self.clock_error_ms),
            name,
            changes,
        }
    }

    pub(super) async fn change(&mut self, db: usize, new_name: Option<String>) {
        let Moment { name, changes, .. } = self.databases[db].current().clone();
        let moment = self.moment(new_name.clone().unwrap_or(name), changes + 1);
        let views = vec![self.databases[db].view(changes)];
        let change = Change { at_ms: moment.clock_ms, database: new_name, views, ..Change::default() };
        for schedule in &mut self.databases[db].schedules {
            schedule.pending.push((change.clone(), moment.clone()));
            if !schedule.is_paused {
                flush(&self.repository, schedule).await;
            }
        }
        self.databases[db].log.push(moment);
    }

    /// Takes a scheduled snapshot, and starts its segment.
    pub(super) async fn run(&mut self, db: usize, number: usize) {
        let id = format!("{}-{number}", self.databases[db].cluster);
        let tag = ScheduleTag { id: id.clone(), name: id.clone(), sequence: self.jobs };
        let (head, moment) = self.back_up(db, Origin { schedule: Some(tag), ..Origin::default() }).await;
        let (head, schedule) = (SegmentHead { schedule_id: id, ..head }, &mut self.databases[db].schedules[number]);
        flush(&self.repository, schedule).await;
        let previous = schedule.open.as_ref().map(|(_, link)| *link);
        let link = self.repository.append_record(Record::after(previous, head.clone())).await.unwrap().1;
        let snapshot = Some(head.snapshot.clone());
        schedule.records.push(Written { link, starts_timeline: previous.is_none(), snapshot, moments: vec![moment] });
        schedule.open = Some((head, link));
    }

    pub(super) async fn back_up(&mut self, db: usize, origin: Origin) -> (SegmentHead, Moment) {
        let Moment { name, changes, .. } = self.databases[db].current().clone();
        let (moment, prefix) = (self.moment(name, changes), PackPrefix::random());
        let id = SnapshotId::new(&format!("s{}", moment.true_ms), &timestamp_text(moment.clock_ms)).unwrap();
        let database = &mut self.databases[db];
        let (format, views) = (crate::SNAPSHOT_VERSION, database.views(if origin.partial { 0 } else { changes }));
        let meta = SnapshotMeta { format, tables: Vec::new(), views, pack_prefix: prefix.to_string() };
        let info = SnapshotInfo {
            format,
            label: id.label().to_owned(),
            timestamp: id.timestamp().to_owned(),
            backup_time_ms: moment.clock_ms,
            database: moment.name.clone(),
            database_id: database.id,
            cluster_id: database.cluster.clone(),
            content: Content::All,
            tables: Vec::new(),
            views: meta.views.iter().map(|view| ViewSummary { id: view.id, name: view.name.clone() }).collect(),
            meta: self.repository.write_meta(&id, &meta).await.unwrap(),
            manifests: Vec::new(),
            totals: Totals::default(),
            pack_prefix: prefix.to_string(),
            shared_prefixes: None,
        };
        database.snapshots.extend((!origin.partial).then(|| (id.clone(), moment.clone())));
        let published = self.repository.publish(Draft::new(info, origin, &[])).await.unwrap();
        self.repository.confirm(published).await.unwrap();
        self.jobs += 1;
        let head = SegmentHead {
            job: self.jobs,
            start_ms: moment.clock_ms,
            database: moment.name.clone(),
            database_id: database.id,
            cluster_id: database.cluster.clone(),
            retention_ms: RETENTION,
            ..SegmentHead::new(prefix, id)
        };
        (head, moment)
    }

    pub(super) async fn drop_unless_held(&mut self, db: usize, id: &SnapshotId) {
        if !self.held.contains(id) {
            self.repository.delete(self.repository.layout.snapshot_folder(id.label()), true).await.unwrap();
            self.databases[db].snapshots.remove(id);
        }
    }

    pub(super) fn path(&self, record: &Written) -> String {
        self.repository.layout.record(record.link.segment, record.link.number)
    }

    /// The schedule's records to which one of the `usable` snapshots leads without a missing record.
    pub(super) async fn reachable<'a>(
        &self,
        schedule: &'a Schedule,
        usable: impl Fn(&SnapshotId) -> bool,
    ) -> Vec<&'a Written> {
        let (mut found, mut is_reached) = (Vec::new(), false);
        for record in &schedule.records {
            is_reached = is_reached && !record.starts_timeline || record.snapshot.as_ref().is_some_and(&usable);
            is_reached &= self.repository.exists(&self.path(record)).await.unwrap();
            found.extend(is_reached.then_some(record));
        }
        found
    }

    /// The states from under a right clock that the repository's files can yield without the `ignored` snapshots.
    pub(super) async fn stored(&self, database: &Database, ignored: &BTreeSet<SnapshotId>) -> Vec<Moment> {
        let mut all: Vec<Moment> = database.snapshots.values().cloned().collect();
        for schedule in &database.schedules {
            let records =
                self.reachable(schedule, |id| database.snapshots.contains_key(id) && !ignored.contains(id)).await;
            all.extend(records.into_iter().flat_map(|record| record.moments.clone()));
        }
        all.retain(|moment| moment.clock_ms == moment.true_ms);
        all
    }
}

async fn flush(repository: &Repository, schedule: &mut Schedule) {
    let (changes, moments): (Vec<_>, Vec<_>) = schedule.pending.drain(..).unzip();
    let Some((head, last)) = schedule.open.as_mut().filter(|_| !changes.is_empty()) else { return };
    *last = repository.append_record(Record { changes, ..Record::after(Some(*last), head.clone()) }).await.unwrap().1;
    schedule.records.push(Written { link: *last, starts_timeline: false, snapshot: None, moments });
}

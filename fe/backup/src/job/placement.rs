//! Assigns a restore's tablets to download tasks and backends. Pure.
//!
//! The result depends only on the job record, so all leaders number the tasks alike. Tablets moved off a lost backend
//! form new tasks at the end; that backend's tasks keep their numbers and are marked `void`.
//!
//! With a `TransferPlan`, one replica of each tablet reads the repository and the others copy from it. The reading
//! tasks are numbered first, and a task waits only for lower numbers, which rules out deadlock.

use coffer_fe_meta::catalog::job::RestoreJob;
use coffer_fe_meta::catalog::lost_tablets::RESTORES_LOST_TABLETS;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Table, Tablet};
use coffer_proto::ids::{BackendId, TabletId};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

const DOWNLOAD_BATCH: usize = 500;
/// Maximum estimated schema bytes per download task. Each tablet in a task carries its table's schema.
pub(crate) const SCHEMA_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    pub backend: BackendId,
    /// The tablets that the task restores, each with its version.
    pub tablets: Vec<(TabletId, u64)>,
    /// Whether the backend was lost and the task's tablets were reassigned.
    pub void: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    /// All download tasks. A task's number is its 1-based position.
    pub(crate) parts: Vec<Part>,
    /// The non-empty tablets, by target backend.
    pub(crate) by_backend: BTreeMap<BackendId, Vec<(TabletId, u64)>>,
    /// Every backend that will hold a replica, with or without files.
    pub(crate) homes: BTreeSet<BackendId>,
    /// The numbers of the non-`void` tasks that restore each tablet. Empty if the job has no `TransferPlan`.
    holders: HashMap<TabletId, Vec<u32>>,
    /// For each task, the distinct `holders` lists of its tablets, so that `waits` need not visit every tablet.
    overlaps: Vec<BTreeSet<Vec<u32>>>,
}

/// A tablet with files: id, version, estimated bytes of its schema.
type TabletWithFiles = (TabletId, u64, usize);

/// A job's download tasks. A task's number is its 1-based position.
pub fn parts(job: &RestoreJob) -> Vec<Part> {
    let mut first: BTreeMap<(bool, BackendId), Vec<TabletWithFiles>> = BTreeMap::new();
    for (position, tablet, filled) in tablets_with_files(job) {
        let reader = job
            .options
            .transfer
            .as_ref()
            .map(|plan| plan.readers.get(position).map_or(position / DOWNLOAD_BATCH, |reader| *reader as usize));
        for (at, backend) in tablet.replicas.iter().enumerate() {
            let copies = reader.is_some_and(|reader| reader % tablet.replicas.len() != at);
            first.entry((copies, *backend)).or_default().push(filled);
        }
    }
    let lost_after = |moves: usize, backend| job.moves[moves..].iter().any(|moved| moved.from == backend);
    let mut parts = Vec::new();
    for ((_, backend), tablets) in first {
        split_into_parts(backend, tablets, lost_after(0, backend), &mut parts);
    }
    if job.moves.is_empty() {
        return parts;
    }
    let known: HashMap<TabletId, TabletWithFiles> =
        tablets_with_files(job).map(|(_, tablet, filled)| (tablet.id, filled)).collect();
    for (at, moved) in job.moves.iter().enumerate() {
        let mut taken: BTreeMap<BackendId, Vec<TabletWithFiles>> = BTreeMap::new();
        for (tablet, backend) in &moved.to {
            taken.entry(*backend).or_default().extend(known.get(tablet));
        }
        taken.retain(|_, tablets| !tablets.is_empty());
        for (backend, tablets) in taken {
            split_into_parts(backend, tablets, lost_after(at + 1, backend), &mut parts);
        }
    }
    parts
}

/// The tablets with files, and their positions among all tablets of the job.
fn tablets_with_files(job: &RestoreJob) -> impl Iterator<Item = (usize, &Tablet, TabletWithFiles)> {
    let all = job.targets.iter().flat_map(|target| {
        let schema = schema_bytes(&target.table);
        target.table.tablets().map(move |(partition, tablet)| (tablet, (tablet.id, partition.visible_version, schema)))
    });
    let numbered = all.enumerate().map(|(position, (tablet, filled))| (position, tablet, filled));
    numbered.filter(|(_, _, (_, version, _))| *version > FIRST_VERSION)
}

fn split_into_parts(backend: BackendId, tablets: Vec<TabletWithFiles>, void: bool, parts: &mut Vec<Part>) {
    let empty = || Part { backend, tablets: Vec::new(), void };
    let (mut part, mut schemas) = (empty(), 0);
    for (tablet, version, schema_bytes) in tablets {
        let full = part.tablets.len() == DOWNLOAD_BATCH || schemas + schema_bytes > SCHEMA_BYTES;
        if full && !part.tablets.is_empty() {
            parts.push(std::mem::replace(&mut part, empty()));
            schemas = 0;
        }
        part.tablets.push((tablet, version));
        schemas += schema_bytes;
    }
    parts.push(part);
}

fn schema_bytes(table: &Table) -> usize {
    let column = |column: &coffer_table::Column| {
        150 + column.name.len() + column.comment.len() + column.default.as_deref().map_or(0, str::len)
    };
    table.schema.columns.iter().map(column).sum()
}

impl Placement {
    /// Computes a job's placement with all replica moves applied.
    pub(crate) fn of(job: &RestoreJob) -> Placement {
        let parts = parts(job);
        let mut by_backend: BTreeMap<BackendId, Vec<(TabletId, u64)>> = BTreeMap::new();
        for part in parts.iter().filter(|part| !part.void) {
            by_backend.entry(part.backend).or_default().extend(&part.tablets);
        }
        let tablets = job.targets.iter().flat_map(|target| target.table.tablets());
        let homes: BTreeSet<BackendId> = if job.moves.is_empty() {
            tablets.flat_map(|(_, tablet)| tablet.replicas.iter().copied()).collect()
        } else {
            tablets.flat_map(|(_, tablet)| job.replicas(tablet)).collect()
        };
        // A lost tablet is rebuilt on its backends even if it gets no files.
        for backend in homes.iter().filter(|_| job.properties.contains_key(RESTORES_LOST_TABLETS)) {
            by_backend.entry(*backend).or_default();
        }
        let mut holders: HashMap<TabletId, Vec<u32>> = HashMap::new();
        for (number, part) in (1..).zip(&parts).filter(|(_, part)| !part.void && job.options.transfer.is_some()) {
            part.tablets.iter().for_each(|(tablet, _)| holders.entry(*tablet).or_default().push(number));
        }
        let overlap =
            |part: &Part| part.tablets.iter().filter_map(|(tablet, _)| holders.get(tablet)).cloned().collect();
        let overlaps = parts.iter().map(overlap).collect();
        Placement { parts, by_backend, homes, holders, overlaps }
    }

    pub(crate) fn backend(&self, task: u32) -> BackendId {
        self.parts[task as usize - 1].backend
    }

    /// Whether the task must wait: for one of its tablets, no task can serve a copy yet (`serves`), but an earlier task
    /// is still fetching it (`bringing`).
    pub(crate) fn waits(&self, task: u32, serves: impl Fn(u32) -> bool, bringing: impl Fn(u32) -> bool) -> bool {
        self.overlaps[task as usize - 1].iter().any(|holders| {
            !holders.iter().any(|other| serves(*other)) && holders.iter().any(|other| *other < task && bringing(*other))
        })
    }

    /// Whether each tablet of the task is also restored by another task that passes `counts`.
    pub(crate) fn is_covered(&self, task: u32, counts: impl Fn(u32) -> bool) -> bool {
        let overlaps = &self.overlaps[task as usize - 1];
        !overlaps.is_empty()
            && overlaps.iter().all(|holders| holders.iter().any(|other| *other != task && counts(*other)))
    }

    /// The tasks that copy `tablet` from the task `reader`. There are none unless that one is the first to restore it.
    pub(crate) fn followers(&self, reader: u32, tablet: TabletId) -> impl Iterator<Item = u32> {
        let holders = self.holders.get(&tablet).filter(|holders| holders.first() == Some(&reader));
        holders.into_iter().flatten().skip(1).copied()
    }

    /// The backend to copy `tablet` from: the backend of the first other task that restores it and passes `serves`.
    pub(crate) fn peer(&self, task: u32, tablet: TabletId, serves: impl Fn(u32) -> bool) -> Option<BackendId> {
        let others = self.holders.get(&tablet)?.iter().filter(|other| **other != task);
        others.copied().find(|other| serves(*other)).map(|other| self.backend(other))
    }
}

/// Caches a job's `Placement`, which every planning pass needs and which changes only when replicas move.
#[derive(Default)]
pub(crate) struct PlacementCache(Arc<Mutex<Option<AfterMoves>>>);

/// A placement, preceded by the number of entries of `RestoreJob::moves` that it reflects.
type AfterMoves = (usize, Arc<Placement>);

impl PlacementCache {
    /// The cached placement. Must always be called with the same job.
    pub(crate) fn of(&self, job: &RestoreJob) -> Arc<Placement> {
        // Poisoning is harmless: no panic can leave the value half updated.
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match &*kept {
            Some((moves, placement)) if *moves == job.moves.len() => Arc::clone(placement),
            // The caller's job record predates a replica move, so do not replace the newer cached placement.
            Some((moves, _)) if *moves > job.moves.len() => Arc::new(Placement::of(job)),
            Some(_) | None => {
                let placement = Arc::new(Placement::of(job));
                *kept = Some((job.moves.len(), Arc::clone(&placement)));
                placement
            }
        }
    }

    /// Another handle to the same cache.
    pub(crate) fn share(&self) -> PlacementCache {
        PlacementCache(Arc::clone(&self.0))
    }

    /// The numbers of a backend's download tasks, as of the last plan.
    pub(crate) fn tasks_of(&self, backend: BackendId) -> Vec<u32> {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let parts = kept.iter().flat_map(|(_, placement)| (1..).zip(&placement.parts));
        parts.filter(|(_, part)| part.backend == backend).map(|(number, _)| number).collect()
    }
}

impl std::fmt::Debug for PlacementCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Kept")
    }
}

/// The placement can be recomputed, so a clone starts empty.
impl Clone for PlacementCache {
    fn clone(&self) -> PlacementCache {
        PlacementCache::default()
    }
}

impl PartialEq for PlacementCache {
    fn eq(&self, _: &PlacementCache) -> bool {
        true
    }
}

//! An index, by tablet, of the manifests of a snapshot that is being restored.
//!
//! A manifest part lists up to four times as many tablets as a download task, so several tasks need each part. The
//! leader reads the parts once, when the first download starts, and sends each task its tablets' records. A backend
//! reads a part itself only for records over the size limits, or if a peer copy fails. A new leader rebuilds the index.
//!
//! The RESTORE statement has just read the same parts for their sizes. It hands the records of a small restore to the job, which
//! saves round trips to the storage.

use coffer_fe_meta::catalog::job::RestoreJob;
use coffer_proto::ids::JobId;
use coffer_proto::v1;
use coffer_repo::verdict::is_damage;
use coffer_repo::{Repository, SnapshotId, TabletRecord};
use coffer_stdx::{Error, Result};
use futures::future::join_all;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OnceCell;
use tokio::sync::Semaphore;

/// Manifest parts that are read at once.
const READS: usize = 16;
/// Maximum bytes of records that the leader caches per job.
const KEPT_RECORD_BYTES: usize = 128 << 20;
/// Maximum bytes of records per task.
const TASK_RECORD_BYTES: usize = 4 << 20;
/// Maximum tablets, and bytes of their records, that a statement keeps for its job.
const EARLY_TABLETS: usize = 20_000;
const EARLY_RECORD_BYTES: usize = 4 << 20;
/// Maximum such indexes that wait for their jobs.
const EARLY_INDEXES: usize = 4;

#[derive(Debug)]
struct Entry {
    /// The position of the part that lists the tablet.
    part: usize,
    /// The tablet's encoded manifest record; empty if it is not cached.
    record: Vec<u8>,
}

/// The tablets listed in a snapshot's manifest parts.
#[derive(Debug, Default)]
pub(crate) struct Index {
    tablets: HashMap<u64, Entry>,
    /// The error from reading a damaged part. It affects only tablets that no other part lists.
    damage: Option<Error>,
}

/// Collects the records that a statement reads, and their bytes, until they exceed the limits.
pub(crate) struct EarlyIndex(Mutex<Option<(Index, usize)>>);

impl EarlyIndex {
    pub(crate) fn new(tablets: usize) -> EarlyIndex {
        EarlyIndex(Mutex::new((tablets <= EARLY_TABLETS).then(Default::default)))
    }

    pub(crate) fn add(&self, part: usize, tablet: &TabletRecord) {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((index, bytes)) = kept.as_mut() else { return };
        let record = tablet.encode_to_vec();
        *bytes += record.len();
        index.tablets.insert(tablet.tablet_id, Entry { part, record });
        kept.take_if(|(_, bytes)| *bytes > EARLY_RECORD_BYTES);
    }

    pub(crate) fn finish(&self) -> Option<Index> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().map(|(index, _)| index)
    }
}

/// The indexes that statements have left for the newest jobs.
#[derive(Debug, Default)]
pub(crate) struct EarlyIndexes(Mutex<BTreeMap<JobId, Arc<Index>>>);

impl EarlyIndexes {
    pub(crate) fn offer(&self, job: JobId, index: Arc<Index>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(job, index);
        if all.len() > EARLY_INDEXES {
            all.pop_first();
        }
    }

    pub(crate) fn take(&self, job: JobId) -> Option<Arc<Index>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&job)
    }
}

/// A lazily read cache of one restore job's manifest `Index`.
#[derive(Debug, Default)]
pub(crate) struct ManifestIndexes(Mutex<Arc<OnceCell<Arc<Index>>>>);

impl ManifestIndexes {
    fn cell(&self) -> Arc<OnceCell<Arc<Index>>> {
        // Poisoning is harmless: nothing panics under the lock.
        Arc::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn adopt(&self, index: Arc<Index>) {
        // This fails only if another download has begun to read the index.
        let _ = self.cell().set(index);
    }

    pub(crate) fn forget(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::default();
    }

    /// The index of a job. `open` is awaited only when the parts must be read.
    pub(crate) async fn index(
        &self,
        job: &RestoreJob,
        snapshot: &SnapshotId,
        open: impl Future<Output = Result<Repository>> + Send,
        readers: &Semaphore,
    ) -> Result<Arc<Index>> {
        let reading = async {
            // The semaphore is never closed.
            let _turn = readers.acquire().await;
            let wanted = job.targets.iter().flat_map(|target| &target.sources).map(|(_, source)| source.0).collect();
            Index::read(open.await?, snapshot, &job.manifests, wanted, KEPT_RECORD_BYTES).await.map(Arc::new)
        };
        self.cell().get_or_try_init(|| reading).await.cloned()
    }
}

struct Reader<'a> {
    repository: Repository,
    snapshot: &'a SnapshotId,
    wanted: HashSet<u64>,
    /// Remaining budget for cached records, in bytes.
    room: AtomicUsize,
}

impl Reader<'_> {
    async fn read(&self, names: &[String]) -> Result<Index> {
        let mut index = Index::default();
        let numbered: Vec<(usize, &String)> = names.iter().enumerate().collect();
        for some in numbered.chunks(READS) {
            if index.tablets.len() == self.wanted.len() {
                break;
            }
            for part in join_all(some.iter().map(|(number, name)| self.read_part(name, *number))).await {
                match part {
                    Err(error) if is_damage(&error) => {
                        index.damage = Some(error);
                    }
                    part => index.tablets.extend(part?),
                }
            }
        }
        if index.damage.is_some() {
            // An unmounted file system also looks like missing parts; fail then, so that no damage is cached.
            self.repository.check_there().await?;
        }
        Ok(index)
    }

    async fn read_part(&self, name: &str, part: usize) -> Result<Vec<(u64, Entry)>> {
        let mut reader = self.repository.tablets(self.snapshot, name).await?.only(&self.wanted);
        let mut entries = Vec::new();
        while let Some((tablet, record)) = reader.next_encoded().await? {
            let take = |room: usize| room.checked_sub(record.len());
            let fits = self.room.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok();
            entries.push((tablet, Entry { part, record: if fits { record } else { Vec::new() } }));
        }
        Ok(entries)
    }
}

impl Index {
    /// Reads the parts with these `names`, and keeps up to `room` bytes of the records of the `wanted` tablets.
    pub(crate) async fn read(
        repository: Repository,
        snapshot: &SnapshotId,
        names: &[String],
        wanted: HashSet<u64>,
        room: usize,
    ) -> Result<Index> {
        Reader { repository, snapshot, wanted, room: room.into() }.read(names).await
    }

    /// Adds to `work` the `names` of the parts that list its tablets, and cached records of tablets without a peer.
    pub(crate) fn fill_task(&self, names: &[String], work: &mut v1::DownloadTablets) -> Result<()> {
        let (mut parts, mut room) = (BTreeSet::new(), TASK_RECORD_BYTES);
        for tablet in &mut work.tablets {
            let source = tablet.source_tablet_id;
            let unlisted = || Error::corrupt(format!("no manifest of the snapshot has tablet {source}"));
            let entry = self.tablets.get(&source).ok_or_else(|| self.damage.clone().unwrap_or_else(unlisted))?;
            parts.insert(entry.part);
            if tablet.peer.is_empty() && entry.record.len() <= room {
                room -= entry.record.len();
                tablet.record = entry.record.clone().into();
            }
        }
        work.manifests = parts.into_iter().filter_map(|part| names.get(part).cloned()).collect();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(sources: &[u64]) -> v1::DownloadTablets {
        let tablet = |source: &u64| v1::RestoreTablet { source_tablet_id: *source, ..Default::default() };
        v1::DownloadTablets { tablets: sources.iter().map(tablet).collect(), ..Default::default() }
    }

    fn has_records(work: &v1::DownloadTablets) -> Vec<bool> {
        work.tablets.iter().map(|tablet| !tablet.record.is_empty()).collect()
    }

    #[test]
    fn a_task_gets_its_parts_and_as_many_records_as_fit() {
        let entry = |part| Entry { part, record: vec![0; TASK_RECORD_BYTES / 2] };
        let index =
            Index { tablets: (1..=4).map(|tablet| (tablet, entry(tablet as usize / 4 * 2))).collect(), damage: None };
        let names = ["m0", "m1", "m2"].map(str::to_owned);
        let mut work = task(&[1, 2, 3, 4]);
        work.tablets[0].peer = "be:1".to_owned();
        index.fill_task(&names, &mut work).unwrap();
        assert_eq!(has_records(&work), [false, true, true, false]);
        assert_eq!(work.manifests, ["m0", "m2"]);
        assert!(index.fill_task(&names, &mut task(&[9])).unwrap_err().message().contains("tablet 9"));
    }

    #[test]
    fn a_statement_keeps_only_small_indexes_for_its_newest_jobs() {
        let kept = |tablets: usize, pack: String| {
            let (early, mut record) = (EarlyIndex::new(tablets), TabletRecord { tablet_id: 7, ..Default::default() });
            record.rowsets.push(Default::default());
            record.rowsets[0].files.push(Default::default());
            record.rowsets[0].files[0].name = pack;
            early.add(1, &record);
            early.finish().map(Arc::new)
        };
        assert!(kept(EARLY_TABLETS + 1, String::new()).is_none() && kept(1, "x".repeat(EARLY_RECORD_BYTES)).is_none());
        let all = EarlyIndexes::default();
        (0..=EARLY_INDEXES as u64).for_each(|job| all.offer(JobId(job), kept(1, String::new()).unwrap()));
        let mut work = task(&[7]);
        all.take(JobId(1)).unwrap().fill_task(&["m0", "m1"].map(str::to_owned), &mut work).unwrap();
        assert_eq!((has_records(&work), &work.manifests[..]), (vec![true], &["m1".to_owned()][..]));
        assert!(all.take(JobId(0)).is_none() && all.take(JobId(1)).is_none());
    }

    /// A repository whose snapshot has `parts` manifest parts; part N lists tablet N.
    async fn repository(snapshot: &SnapshotId, parts: u32) -> (Repository, Vec<String>) {
        let store = Arc::new(coffer_store::memory::MemoryStore::new());
        let (repository, _) = Repository::create(store, "r", 1).await.unwrap();
        let mut names = Vec::new();
        for part in 0..parts {
            let mut writer = coffer_repo::ManifestWriter::new(Vec::new(), snapshot, part).unwrap();
            let tablet = coffer_repo::TabletRecord { tablet_id: u64::from(part), ..Default::default() };
            writer.tablet(tablet).unwrap();
            let (written, bytes) = writer.finish().unwrap();
            let body = coffer_store::from_bytes(bytes);
            repository.put_manifest(snapshot, &written.name, body, written.bytes).await.unwrap();
            names.push(written.name);
        }
        (repository, names)
    }

    #[tokio::test]
    async fn a_snapshot_is_read_once_and_a_failed_read_is_tried_again() {
        let (contents, id) = (ManifestIndexes::default(), SnapshotId::new("s", "2022-04-08-15-52-29").unwrap());
        let (repository, manifests) = repository(&id, 10).await;
        let world = crate::simulation::World::restore(false);
        let mut job = RestoreJob { manifests, ..world.state.restores[&world.job].clone() };
        job.targets[0].sources.iter_mut().zip(5..).for_each(|((_, source), id)| source.0 = id);
        let down = || async { Err(Error::unavailable("down")) };
        assert!(contents.index(&job, &id, down(), &Semaphore::new(1)).await.is_err());
        contents.index(&job, &id, async { Ok(repository) }, &Semaphore::new(1)).await.unwrap();
        let index = contents.index(&job, &id, down(), &Semaphore::new(1)).await.unwrap();
        let mut work = task(&[7, 5]);
        index.fill_task(&job.manifests, &mut work).unwrap();
        assert_eq!(work.manifests, [job.manifests[5].clone(), job.manifests[7].clone()]);
        assert_eq!((has_records(&work), index.tablets.len()), (vec![true, true], 4));
    }

    #[tokio::test]
    async fn records_beyond_the_limit_are_left_to_the_backends() {
        let snapshot = &SnapshotId::new("s", "2022-04-08-15-52-29").unwrap();
        let (repository, names) = repository(snapshot, 3).await;
        let reader = Reader { repository, snapshot, wanted: [1, 2].into(), room: 3.into() };
        let mut work = task(&[1, 2]);
        reader.read(&names).await.unwrap().fill_task(&names, &mut work).unwrap();
        assert_eq!((has_records(&work).iter().filter(|has| **has).count(), work.manifests.len()), (1, 2));
    }
}

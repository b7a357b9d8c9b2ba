//! Finds the snapshots that an incremental backup builds on, and each tablet's counterpart in them. Writes nothing.
//!
//! The backup history names the candidates, so the cost does not depend on the number of snapshots. Only if none of them
//! exists is the repository searched for a snapshot of the same database.

use crate::job::carried::Carried;
use crate::repository_state::foreign_bases::ForeignBases;
use coffer_fe_meta::catalog::backup_history::PastBackup;
use coffer_fe_meta::catalog::job::{BackupJob, RestoreJob, RestoreState};
use coffer_fe_meta::catalog::table::{Partition, Table};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{PartitionId, TabletId};
use coffer_proto::v1;
use coffer_repo::{BaseContents, Content, PackId, PartitionSummary, Repository, SnapshotId, SnapshotInfo, Tally};
use coffer_stdx::Result;
use coffer_stdx::simulation::is_planted;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum ids in a task's list of unusable or sparse packs. If more packs than this are unusable, nothing is reused.
const MAX_LISTED_PACKS: usize = 50_000;
/// Fewer unchanged tablets are linked at once, which is faster than waiting to see whether they can be carried over.
const MIN_CARRIED_TABLETS: usize = 256;
/// Maximum bytes of base records per task. The backend reads the others from the repository.
const TASK_RECORD_BYTES: usize = 2 << 20;
/// For this long, the listing of the bases' packs also serves the commit's preliminary check.
const FRESH_FOR: Duration = Duration::from_secs(2);

/// The possible bases of an incremental backup that the replicated state records, newest first.
#[derive(Debug)]
pub(crate) struct Candidates {
    history: Vec<PastBackup>,
    /// Snapshots that were restored into the database since its last backup.
    restored: Vec<SnapshotId>,
    /// The partitions to carry over if their bases allow it.
    pub(crate) unchanged: HashSet<u64>,
}

/// A snapshot, and the partitions of the job that build on it.
#[derive(Debug, Clone)]
pub(crate) struct Base {
    pub(crate) id: SnapshotId,
    info: SnapshotInfo,
    tally: Tally,
    same_lineage: bool,
    counterparts: BTreeMap<PartitionId, PartitionSummary>,
}

#[derive(Debug, Default)]
pub(crate) struct Bases {
    chosen: Vec<Base>,
    pub(super) contents: BaseContents,
    read_at: Option<Instant>,
    pub(crate) carried: Carried,
    /// Sorted. A million tablets are looked up in order of their ids, which a hash map would scatter over the memory.
    sources: Vec<Source>,
    round: Option<u64>,
}

/// Where a tablet's counterpart is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    tablet: TabletId,
    /// The position of a manifest part in the bases' contents.
    part: usize,
    /// The tablet's id in that part.
    base_tablet_id: u64,
}

/// Maps a permanent error (a missing or damaged base) to `None`. Skipping a base in an outage would cost a full upload.
fn readable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if !error.kind().is_transient() => {
            tracing::info!(%error, "a snapshot cannot serve as a base");
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// The partitions of the job that have no base yet.
type Unmatched<'a> = BTreeMap<PartitionId, (&'a Table, &'a Partition)>;

impl Base {
    async fn read(repository: &Repository, id: SnapshotId) -> Result<Option<Base>> {
        let read = readable(repository.read_tallied(&id).await)?;
        let usable = read.filter(|(info, _)| info.content == Content::All && !info.is_native());
        Ok(usable.map(|(info, tally)| Base { id, info, tally, same_lineage: false, counterparts: BTreeMap::new() }))
    }

    fn match_ids(&mut self, open: &mut Unmatched<'_>) {
        for partition in self.info.tables.iter().flat_map(|table| &table.partitions) {
            if open.remove(&PartitionId(partition.id)).is_some() {
                self.counterparts.insert(PartitionId(partition.id), partition.clone());
            }
        }
    }

    /// Matches partitions by name: a restored partition has new ids, but the same name and files.
    fn match_names(&mut self, open: &mut Unmatched<'_>) {
        let mut by_name = HashMap::new();
        for table in &self.info.tables {
            by_name.extend(table.partitions.iter().map(|partition| ((&table.name, &partition.name), partition)));
        }
        open.retain(|id, (table, partition)| {
            let Some(found) = by_name.get(&(&table.name, &partition.name)) else { return true };
            self.counterparts.insert(*id, (*found).clone());
            false
        });
    }

    fn is_earlier_state(&self, partition: PartitionId) -> bool {
        self.same_lineage && self.counterparts.get(&partition).is_some_and(|found| found.id == partition.0)
    }

    /// Pairs each of the job's tablets that builds on this base with the id of its counterpart in the base.
    async fn tablets(&self, repository: &Repository, job: &BackupJob) -> Result<Vec<(TabletId, u64)>> {
        let mut stored: HashMap<u64, Vec<u64>> = HashMap::new();
        if !self.counterparts.keys().all(|partition| self.is_earlier_state(*partition)) {
            let tables = readable(repository.read_meta(&self.info).await)?.into_iter().flat_map(|meta| meta.tables);
            stored.extend(tables.flat_map(|table| table.partitions).map(|partition| (partition.id, partition.tablets)));
        }
        let mut pairs = Vec::new();
        for (_, partition) in job.loaded_partitions() {
            let ids = partition.tablets.iter().map(|tablet| tablet.id);
            if self.is_earlier_state(partition.id) {
                pairs.extend(ids.map(|id| (id, id.0)));
            } else if let Some(theirs) = self.counterparts.get(&partition.id).and_then(|found| stored.get(&found.id)) {
                pairs.extend(ids.zip(theirs.iter().copied()));
            }
        }
        Ok(pairs)
    }
}

impl Candidates {
    pub(crate) fn of(state: &State, job: &BackupJob) -> Candidates {
        let history =
            state.repositories.get(&job.repository).map(|one| state.past_backups(job.db, one)).unwrap_or_default();
        let is_new = |restore: &&RestoreJob| {
            restore.db == job.db
                && restore.state == RestoreState::Finished
                && history.first().is_none_or(|past| past.job < restore.id)
        };
        let restores = state.restores.values().rev().filter(is_new);
        let restored =
            restores.filter_map(|restore| SnapshotId::new(&restore.label, &restore.timestamp).ok()).collect();
        let is_unchanged = |partition: &&Partition| {
            let has_version = |past: &PastBackup| past.versions.get(&partition.id) == Some(&partition.visible_version);
            history.iter().any(|past| past.same_lineage && has_version(past))
        };
        let mut unchanged: Vec<_> = job.loaded_partitions().map(|found| found.1).filter(is_unchanged).collect();
        let tablets: usize = unchanged.iter().map(|partition| partition.tablets.len()).sum();
        // The simulation's small databases need a lower threshold to carry anything over.
        let min_tablets = if is_planted("carry-few-tablets") { 1 } else { MIN_CARRIED_TABLETS };
        if tablets < min_tablets || state.rules < feature_version::SHARED_METADATA {
            unchanged.clear();
        }
        Candidates { history, restored, unchanged: unchanged.iter().map(|partition| partition.id.0).collect() }
    }

    /// The bases that [`Candidates::choose`] picks unless a snapshot was dropped or restored.
    pub(crate) fn likely(&self, job: &BackupJob) -> Result<Vec<SnapshotId>> {
        let partitions: HashSet<PartitionId> = job.loaded_partitions().map(|(_, partition)| partition.id).collect();
        let newest = self.history.iter().filter(|past| past.versions.keys().any(|id| partitions.contains(id)));
        newest.map(|past| SnapshotId::new(&past.label, &past.timestamp)).collect()
    }

    /// Picks each partition's base: its newest backup that still exists, or else a snapshot with matching names.
    pub(crate) async fn choose(
        &self,
        repository: &Repository,
        job: &BackupJob,
        foreign: &ForeignBases,
    ) -> Result<Vec<Base>> {
        let mut open: Unmatched<'_> = job.loaded_partitions().map(|found| (found.1.id, found)).collect();
        let mut bases: Vec<Base> = Vec::new();
        // Partitions whose newest backup has been visited. If one still has no base, that backup is gone; try an older
        // one.
        let mut expected: BTreeSet<PartitionId> = BTreeSet::new();
        for past in &self.history {
            expected.extend(past.versions.keys());
            if open.keys().any(|partition| bases.is_empty() || expected.contains(partition))
                && let Some(mut base) = Base::read(repository, SnapshotId::new(&past.label, &past.timestamp)?).await?
                && base.info.pack_prefix == past.pack_prefix
            {
                base.same_lineage = past.same_lineage;
                base.match_ids(&mut open);
                bases.push(base);
            }
        }
        let mut others = self.restored.clone();
        if bases.is_empty() && !open.is_empty() {
            others.extend(foreign.newest(repository, job).await?);
        }
        for id in others {
            if !open.is_empty() && bases.iter().all(|base| base.id != id) {
                bases.extend(Base::read(repository, id.clone()).await?);
            }
            bases.iter_mut().filter(|base| base.id == id).for_each(|base| base.match_names(&mut open));
        }
        bases.iter_mut().for_each(|base| base.match_names(&mut open));
        bases.retain(|base| !base.counterparts.is_empty());
        Ok(bases)
    }

    /// Reads the manifests of the `chosen` bases.
    pub(crate) async fn index(&self, repository: &Repository, job: &BackupJob, chosen: Vec<Base>) -> Result<Bases> {
        let infos: Vec<SnapshotInfo> = chosen.iter().map(|base| base.info.clone()).collect();
        let read_at = Some(Instant::now());
        // A cutover's last pass follows the one before at once, and writes are paused until it ends.
        let contents = match super::snapshot::origin(job).is_for_migration() {
            true => repository.read_recent_bases(&infos, &self.unchanged).await?,
            false => repository.read_bases(&infos, &self.unchanged).await?,
        };
        let index = contents.index();
        if index.unusable.len() > MAX_LISTED_PACKS {
            return Ok(Bases::default());
        }
        let mut sources = Vec::new();
        for base in &chosen {
            let tablets = base.tablets(repository, job).await?;
            let parts = index.parts.iter().enumerate().filter(|(_, part)| part.snapshot == base.id);
            let mut listed: Vec<(u64, usize)> =
                parts.flat_map(|(at, part)| part.tablets.iter().map(move |tablet| (*tablet, at))).collect();
            listed.sort_unstable();
            sources.extend(tablets.into_iter().filter_map(|(tablet, base_tablet_id)| {
                let at = listed.binary_search_by_key(&base_tablet_id, |(id, _)| *id).ok()?;
                Some(Source { tablet, part: listed[at].1, base_tablet_id })
            }));
        }
        sources.sort_unstable();
        // `round: None` disables re-uploading the data of old packs: an unchanged database's backup should write no
        // pack.
        let unchanged = job.loaded_partitions().all(|(_, partition)| {
            let mut stored = chosen.iter().filter_map(|base| base.counterparts.get(&partition.id));
            stored.any(|stored| stored.version == partition.visible_version)
        });
        let round = self.history.first().filter(|_| !unchanged).map(|past| past.round);
        let mut bases = Bases { chosen, contents, read_at, carried: Carried::default(), sources, round };
        job.loaded_partitions().for_each(|(_, partition)| bases.carry_if_possible(partition));
        Ok(bases)
    }
}

impl Bases {
    pub(crate) fn ids(&self) -> Vec<SnapshotId> {
        self.chosen.iter().map(|base| base.id.clone()).collect()
    }

    /// The info and tally of each base.
    pub(crate) fn tallied(&self) -> Vec<(&SnapshotInfo, &Tally)> {
        self.chosen.iter().map(|base| (&base.info, &base.tally)).collect()
    }

    /// The bases in which equal tablet ids and versions mean equal rows.
    pub(super) fn ancestors(&self) -> Vec<SnapshotId> {
        self.chosen.iter().filter(|base| base.same_lineage).map(|base| base.id.clone()).collect()
    }

    /// The bases with a manifest part that could not be read.
    pub(crate) fn damaged(&self) -> impl Iterator<Item = &SnapshotId> {
        let readable = |base: &Base| self.contents.index().parts.iter().filter(|part| part.snapshot == base.id).count();
        self.chosen.iter().filter(move |base| readable(base) < base.info.manifests.len()).map(|base| &base.id)
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.read_at.is_some_and(|at| at.elapsed() < FRESH_FOR)
    }

    fn source(&self, tablet: TabletId) -> Option<Source> {
        self.sources.binary_search_by_key(&tablet, |source| source.tablet).ok().map(|at| self.sources[at])
    }

    fn carry_if_possible(&mut self, partition: &Partition) {
        let (id, tablets) = (partition.id, &partition.tablets);
        if let Some(base) = self.chosen.iter().find(|base| base.is_earlier_state(id))
            && base.counterparts[&id].version == partition.visible_version
            && let Some(found) = self.contents.reusable_partition(&base.id, id.0, tablets.len() as u64)
            && tablets.iter().all(|tablet| self.source(tablet.id).is_some())
        {
            self.carried.partitions.insert(id.0);
            self.carried.totals += found;
        }
    }

    pub(crate) fn of_partition(&self, partition: PartitionId) -> Option<&SnapshotId> {
        self.chosen.iter().find(|base| base.counterparts.contains_key(&partition)).map(|base| &base.id)
    }

    /// The base manifest parts and pack lists from which a backend decides which blobs of `tablets` to reuse.
    pub(crate) fn reuse(&self, tablets: &[(TabletId, u64)]) -> v1::Reuse {
        let mut by_part: BTreeMap<usize, Vec<v1::BaseTablet>> = BTreeMap::new();
        let mut room = TASK_RECORD_BYTES;
        for (tablet, _) in tablets {
            if let Some(Source { part, base_tablet_id, .. }) = self.source(*tablet) {
                let record = self.contents.record(part, base_tablet_id).filter(|record| record.len() <= room);
                let record = record.cloned().unwrap_or_default();
                room -= record.len();
                by_part.entry(part).or_default().push(v1::BaseTablet { tablet_id: tablet.0, base_tablet_id, record });
            }
        }
        let part = |(at, tablets): (usize, Vec<v1::BaseTablet>)| {
            let part = &self.contents.index().parts[at];
            v1::BasePart {
                label: part.snapshot.label().to_owned(),
                timestamp: part.snapshot.timestamp().to_owned(),
                manifest: part.name.clone(),
                same_lineage: self.chosen.iter().any(|base| base.id == part.snapshot && base.same_lineage),
                tablets,
            }
        };
        let ids = |packs: &BTreeSet<PackId>| {
            packs.iter().take(MAX_LISTED_PACKS).map(|pack| pack.as_bytes().to_vec().into()).collect()
        };
        v1::Reuse {
            parts: by_part.into_iter().map(part).collect(),
            unusable_packs: ids(&self.contents.index().unusable),
            sparse_packs: ids(&self.contents.index().sparse),
            round: self.round,
        }
    }
}

//! Builds the [`Tally`] of a scheduled backup from that of the run before it, and announces new losses.

use super::label::label_part;
use super::loss::{self, Compared};
use super::row_counts::{self, Rows};
use crate::backup::snapshot;
use crate::context::Context;
use coffer_fe_meta::catalog::job::BackupJob;
use coffer_fe_meta::catalog::ledger::Ledger;
use coffer_fe_meta::catalog::schedule::{Schedule, Success};
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table};
use coffer_fe_meta::command::{Command, LedgerChange, ScheduleChange};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_proto::ids::TableId;
use coffer_repo::points::RecoveryPoints;
use coffer_repo::{Loss, PartitionSummary, Repository, Run, SnapshotId, SnapshotInfo, TableSummary, Tally};
use coffer_stdx::time::now_ms;
use coffer_stdx::{ErrorKind, Result};
use std::collections::{BTreeMap, BTreeSet};

/// The snapshot of an earlier run.
struct Earlier {
    run: Run,
    info: SnapshotInfo,
    tally: Tally,
}

impl Earlier {
    fn new(sequence: u64, info: SnapshotInfo, tally: Tally) -> Earlier {
        let mut run = Run::default();
        (run.label, run.sequence) = (info.label.clone(), sequence);
        Earlier { run, info, tally }
    }

    fn partitions(&self) -> impl Iterator<Item = &PartitionSummary> {
        self.info.tables.iter().flat_map(|table| &table.partitions)
    }

    fn rows(&self) -> Rows {
        self.partitions().zip(&self.tally.rows).filter_map(|(partition, rows)| Some((partition.id, (*rows)?))).collect()
    }

    /// The row counts of the partitions that have the same version in this snapshot and in `job`. Empty for a snapshot from
    /// before a metadata recovery, which reuses versions.
    fn unchanged(&self, state: &State, job: &BackupJob, rows: &Rows) -> Rows {
        if self.info.cluster_id != state.cluster_id || self.info.backup_time_ms < state.recovery.started_ms() {
            return Rows::new();
        }
        let pinned: BTreeSet<_> = job.loaded_partitions().map(|(_, one)| (one.id.0, one.visible_version)).collect();
        let same = self.partitions().filter(|one| pinned.contains(&(one.id, one.version)));
        same.filter_map(|one| Some((one.id, *rows.get(&one.id)?))).collect()
    }
}

pub(crate) struct Tallied {
    pub(crate) tally: Tally,
    /// The run that this one is compared with.
    baseline: Option<Run>,
}

/// `None` for a backup without a schedule. `bases` are the snapshots that the job has already read.
pub(crate) async fn take(
    context: &Context,
    open: &Repository,
    job: &BackupJob,
    bases: &[(&SnapshotInfo, &Tally)],
) -> Result<Option<Tallied>> {
    let Some(run) = &job.schedule else { return Ok(None) };
    let state = context.meta.view(State::clone);
    // A run that outlives its schedule passes the losses on, for a schedule that adopts it.
    let schedule = state.schedules.get(&run.id);
    let keep_ms = schedule.map_or(u64::MAX, |schedule| schedule.spec.keep_after_loss_ms());
    let last = match last_success(schedule, job) {
        Some(success) => match bases.iter().find(|(info, _)| info.label == success.label) {
            Some((info, tally)) => Some(Earlier::new(success.sequence, (*info).clone(), (*tally).clone())),
            None => read(open, &success.label, success.sequence).await?,
        }
        .map(|found| (found, success.finished_ms)),
        None => None,
    };
    let ledger = state.ledgers.get(&run.id).filter(|_| last.is_none());
    let (previous, finished_ms) = match last {
        Some((found, finished_ms)) => (Some(found), finished_ms),
        // The end of that run is unknown, so the losses that it found age from now on.
        None => (search(&state, open, &run.name, job).await?, u64::MAX),
    };
    let mut rows = previous.as_ref().map(|one| one.unchanged(&state, job, &one.rows())).unwrap_or_default();
    rows.extend(row_counts::count(context, uncounted(&state, job, &rows), row_counts::COUNT_TIMEOUT).await);
    let mut tally = Tally::default();
    tally.rows = Vec::from_iter(
        snapshot::by_name(job)
            .into_iter()
            .flat_map(|table| table.partitions.values())
            .map(|one| rows.get(&one.id.0).copied().or((one.visible_version <= FIRST_VERSION).then_some(0))),
    );
    let Some(previous) = previous.filter(|_| keep_ms > 0) else { return Ok(Some(Tallied { tally, baseline: None })) };

    // The clock may have been corrected since the job began. Another cluster's clock is not comparable at all.
    let (from_ms, at_ms) = (previous.info.backup_time_ms, job.times.created.min(now_ms()));
    let to_ms = if previous.info.cluster_id == state.cluster_id { at_ms } else { from_ms };
    tally.losses =
        loss::carried(previous.tally.losses.clone(), from_ms..finished_ms, to_ms, state.history.clock(), keep_ms);
    let kept = ledger.into_iter().flat_map(Ledger::kept).filter(|(db, kept)| *db == job.db && kept.age_ms < keep_ms);
    loss::recall(&mut tally.losses, kept.map(|(_, kept)| kept));
    let baseline = match &previous.tally.baseline {
        Some(run) => read(open, &run.label, run.sequence).await?.unwrap_or(previous),
        None => previous,
    };
    if tally.rows.contains(&None) {
        tally.baseline = Some(baseline.run.clone());
    } else {
        let tables = compare(&state, open, job, &baseline, &rows).await?;
        // Such a loss must not stand in for the new one. It stays, because the snapshot's copy may still exist.
        let gone = gone_snapshots(open, &tally.losses, &tables).await?;
        let orphans: Vec<Loss> = tally.losses.extract_if(.., |loss| gone.contains(&loss.before.label)).collect();
        loss::add(&mut tally.losses, &baseline.run, &tables);
        tally.losses.extend(orphans);
    }
    tally.losses.sort_by_key(|loss| loss.before.sequence);
    Ok(Some(Tallied { tally, baseline: Some(baseline.run) }))
}

/// The labels of the dropped or damaged snapshots that are kept for tables which have shrunk again.
async fn gone_snapshots(open: &Repository, losses: &[Loss], tables: &[Compared]) -> Result<BTreeSet<String>> {
    let shrunk: BTreeSet<_> = tables.iter().filter(|one| one.is_loss()).map(|one| &one.table).collect();
    let mut labels: BTreeSet<_> =
        losses.iter().filter(|loss| shrunk.contains(&loss.table)).map(|loss| loss.before.label.clone()).collect();
    if !labels.is_empty() {
        let listed = readable(open.summaries(Vec::from_iter(labels.clone())).await)?.unwrap_or_default();
        for point in RecoveryPoints::of_snapshots(&listed).iter().filter(|point| point.damage.is_none()) {
            labels.remove(point.snapshot.label());
        }
    }
    Ok(labels)
}

/// The job's partitions that `rows` lacks, with their current replicas.
fn uncounted(state: &State, job: &BackupJob, rows: &Rows) -> Vec<Partition> {
    let placed = |(table, pinned): (&Table, &Partition)| {
        let current = state.table_by_id(job.db, table.id).and_then(|(_, table)| state.partition_of(table, pinned.id));
        Partition { visible_version: pinned.visible_version, ..current.unwrap_or(pinned).clone() }
    };
    job.loaded_partitions().filter(|(_, pinned)| !rows.contains_key(&pinned.id.0)).map(placed).collect()
}

/// A snapshot that is gone or damaged must not fail the next backup. An outage does, so that no loss is forgotten.
pub(crate) fn readable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if !error.kind().is_transient() => {
            tracing::warn!(%error, "cannot read the row counts of an earlier snapshot");
            Ok(None)
        }
        result => result.map(Some),
    }
}

async fn read(open: &Repository, label: &str, sequence: u64) -> Result<Option<Earlier>> {
    let Some(entry) = readable(open.snapshots_of(label).await)?.and_then(|mut all| all.pop()) else { return Ok(None) };
    let found = readable(open.read_tallied(&SnapshotId::new(label, &entry.timestamp)?).await)?;
    Ok(found.map(|(info, tally)| Earlier::new(sequence, info, tally)))
}

fn last_success<'a>(schedule: Option<&'a Schedule>, job: &BackupJob) -> Option<&'a Success> {
    schedule?.targets.values().find(|target| target.job == Some(job.id))?.success.as_ref()
}

/// The newest snapshot of the database by any schedule with this name, preferably of this cluster.
async fn search(state: &State, open: &Repository, schedule: &str, job: &BackupJob) -> Result<Option<Earlier>> {
    // The history has the labels from before a rename.
    let history = state.ordinary_backups(job.db).zip(state.repositories.get(&job.repository));
    let history = history.map(|(history, repository)| history.in_repository(repository)).unwrap_or_default();
    let mut labels =
        BTreeSet::from_iter(open.labels_starting_with(&(label_part(schedule) + &label_part(&job.db_name))).await?);
    labels.extend(history.into_iter().map(|past| past.label));
    labels.remove(&job.label);
    if labels.is_empty() {
        return Ok(None);
    }
    let listed = readable(open.summaries(labels.into_iter().collect()).await)?.unwrap_or_default();
    let points = RecoveryPoints::of_snapshots(&listed);
    let newest = points
        .iter()
        .filter_map(|point| {
            let (tag, is_own) = (point.schedule.as_ref()?, point.cluster_id == state.cluster_id);
            let is_same = point.database == job.db_name || (is_own && point.database_id == job.db.0);
            (is_same && tag.name == schedule).then(|| (is_own, tag.sequence, point.snapshot.label()))
        })
        .max();
    let Some((_, sequence, label)) = newest else { return Ok(None) };
    read(open, label, sequence).await
}

/// Pairs each earlier table with the one that has its name now, or else its id.
async fn compare(
    state: &State,
    open: &Repository,
    job: &BackupJob,
    earlier: &Earlier,
    rows: &Rows,
) -> Result<Vec<Compared>> {
    let mut before = earlier.rows();
    if before.len() < earlier.partitions().count() {
        let estimates = readable(row_counts::estimate(open, &earlier.info).await)?.unwrap_or_default();
        for (partition, rows) in earlier.unchanged(state, job, rows).into_iter().chain(estimates) {
            before.entry(partition).or_insert(rows);
        }
    }
    let by_name: BTreeMap<_, _> = job.tables.iter().map(|table| (&table.name, table)).collect();
    let by_id: BTreeMap<_, _> = job.tables.iter().map(|table| (table.id.0, table)).collect();
    let sum_before = |old: &TableSummary, except: &BTreeSet<u64>| {
        old.partitions.iter().filter(|one| !except.contains(&one.id)).filter_map(|one| before.get(&one.id)).sum()
    };
    let (mut all, mut meta) = (Vec::new(), None);
    // Health reports the tables with lost tablets, and retention keeps their last snapshot.
    let lacking = snapshot::origin(job).lost_partitions();
    let is_lacking = |old: &TableSummary| {
        let renamed = state.table_by_id(job.db, TableId(old.id)).map(|(_, table)| &table.name);
        renamed.into_iter().chain([&old.name]).any(|name| lacking.has_table(name))
    };
    for old in earlier.info.tables.iter().filter(|old| !is_lacking(old)) {
        let table =
            by_name.get(&old.name).or(by_id.get(&old.id).filter(|_| earlier.info.cluster_id == state.cluster_id));
        let now =
            table.map(|table| (table.name.clone(), table.partitions.keys().filter_map(|id| rows.get(&id.0)).sum()));
        let mut compared = Compared { table: old.name.clone(), rows: sum_before(old, &BTreeSet::new()), now };
        if let Some(table) = table.filter(|table| compared.is_loss() && loss::expires_partitions(table)) {
            if meta.is_none() {
                meta = readable(open.read_meta(&earlier.info).await)?;
            }
            if let Some(stored) = meta.iter().flat_map(|meta| &meta.tables).find(|stored| stored.id == old.id) {
                let at_ms = job.times.created.min(state.history.clock().undisturbed_ms(now_ms()));
                compared.rows = sum_before(old, &loss::expired_partitions(table, &stored.partitions, at_ms));
            }
        }
        all.push(compared);
    }
    Ok(all)
}

/// Call after the commit. Records the losses for SHOW SNAPSHOT, which also sends the event `shrunk` for new ones.
pub(crate) async fn announce(context: &Context, open: &Repository, job: &BackupJob, tallied: &Tallied) -> Result<()> {
    let Some(run) = &job.schedule else { return Ok(()) };
    let is_needed = context.meta.view(|state| {
        let ledger = state.ledgers.get(&run.id).filter(|_| state.rules >= feature_version::RECOVERY_POINTS);
        ledger.is_some_and(|ledger| ledger.kept().any(|(db, _)| db == job.db) || !loss::kept(&tallied.tally).is_empty())
    });
    if !is_needed {
        return Ok(());
    }
    // An earlier attempt may have committed another tally.
    let (_, mut tally) = open.read_tallied(&SnapshotId::new(&job.label, &job.timestamp)?).await?;
    let kept = loss::kept(&tally);
    tally.losses.retain(|loss| Some(&loss.before) == tallied.baseline.as_ref());
    let news = tally
        .losses
        .first()
        .map(|first| format!("after snapshot {}, {}", first.before.label, loss::describe(&tally.losses)));
    let change = ScheduleChange::Ledger(LedgerChange::Losses { job: job.id, kept, news });
    match context.meta.propose(Command::Schedule { id: run.id.clone(), change, now_ms: now_ms() }).await {
        Err(dropped) if dropped.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}

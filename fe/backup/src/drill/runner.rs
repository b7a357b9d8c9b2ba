//! Restores and compares a drill's remaining batches, and saves its progress after each.

use super::batch::{self, Part, Sizes};
use super::compare::{Compared, Verdict, compare};
use super::live::{self, Missing, Source};
use super::{hidden, pace, wrong_rows};
use crate::context::Context;
use crate::damage;
use crate::job::failpoint;
use crate::restore::submit::{choose, sizes};
use crate::schedule::properties::share_of;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::drill::Drill;
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::catalog::verify::{DamagedObject, VerifyJob, VerifyTarget};
use coffer_fe_meta::command::Extension;
use coffer_fe_meta::feature_version::{CLAIMS, COMPARISONS};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use coffer_repo::verify::WrongRows;
use coffer_repo::{Content, SnapshotId, SnapshotInfo, SnapshotMeta};
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const MAX_LISTED_FAULTS: usize = 50;
const OVERSIZED: &str = "Tablets that are each larger than drill_space_limit are not drilled";
const OUT_OF_TIME: &str = "The drill has ended before its timeout, and the next one continues. It left out";
const NOT_NEW: &str = "The wrong rows of an earlier drill may remain, so take a new full backup and drill that. This snapshot predates that drill or the last 8 backups";
const NOT_COVERED: &str =
    "The wrong rows of an earlier drill may remain, so drill a full backup of all tables. This drill left out";

pub(super) struct Runner<'a> {
    context: &'a Context,
    /// How often the current batch has failed under this leader.
    failures: &'a AtomicU32,
    job: &'a VerifyJob,
    drill: Drill,
    began: Instant,
    /// What an earlier drill has recorded for the snapshot.
    known_wrong_rows: Option<String>,
    has_marked: bool,
}

impl<'a> Runner<'a> {
    pub(super) fn new(context: &'a Context, failures: &'a AtomicU32, job: &'a VerifyJob, drill: Drill) -> Runner<'a> {
        Runner { context, failures, job, drill, began: Instant::now(), known_wrong_rows: None, has_marked: false }
    }

    pub(super) async fn run(mut self) -> Result<Drill> {
        if self.drill.is_done {
            return self.mark_wrong_rows().boxed().await.map(|()| self.drill);
        }
        let (info, meta, sizes) = match self.read_snapshot().boxed().await {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                self.fault(self.job.label().to_owned(), None, error.to_string());
                self.drill.is_done = true;
                return self.save().await.map(|()| self.drill);
            }
            read => read?,
        };
        hidden::erase(self.context, self.job.id).await?;
        let (all, space) = (batch::parts(&meta, &sizes), self.context.drill_space(self.drill.space_limit).await?);
        let fitting = self.fitting(&all, space)?;
        let (mut queue, mut done_tablets) = (self.plan(&all, &fitting, space), HashMap::<u64, usize>::new());
        while !self.drill.is_done {
            let allowed = pace::batch_bytes(self.drill.detail.batch_bytes);
            let (batch, begun) = (batch::next(&mut queue, allowed.min(space), self.max_tablets()), Instant::now());
            if !batch.is_empty() {
                self.run_batch(&info, &batch, queue.make_contiguous()).boxed().await?;
                self.advance(&batch, &fitting);
                self.drill.detail.batch_bytes =
                    pace::after_batch(allowed, batch::bytes(&batch), begun.elapsed(), self.timeout());
            }
            batch.iter().for_each(|part| *done_tablets.entry(part.partition.id).or_default() += part.tablets().len());
            self.drill.is_done = queue.is_empty() || self.stops_early(&info, &queue, begun.elapsed());
            if self.drill.is_done && self.drill.faults == 0 {
                // Only whole partitions count as verified. A scheduled drill leaves out those of an earlier attempt.
                let is_drilled = |part: &&Part<'_>| {
                    self.drill.schedule.is_none() || done_tablets.get(&part.partition.id) == Some(&part.tablets().len())
                };
                let drilled = Vec::from_iter(all.iter().filter(is_drilled).copied());
                self.conclude(&info, &drilled, drilled.len() == all.len()).boxed().await?;
            }
            self.save().await?;
            self.mark_wrong_rows().boxed().await?;
        }
        Ok(self.drill)
    }

    /// The tablets that fit into `space`. Only a scheduled drill goes on without the others.
    fn fitting<'p>(&mut self, all: &[Part<'p>], space: u64) -> Result<Vec<Part<'p>>> {
        let (fitting, oversized) =
            (batch::without_oversized(all, space), all.iter().filter(|part| part.largest_tablet() > space));
        self.drill.detail.oversized_bytes = batch::bytes(all) - batch::bytes(&fitting);
        let Some(first) = oversized.clone().next() else { return Ok(fitting) };
        // Under older rules, health would not report what is left out.
        if self.drill.schedule.is_none()
            || batch::bytes(&fitting) == 0
            || self.context.meta.view(|state| state.rules < COMPARISONS)
        {
            return Err(Error::no_space(format!(
                "Cannot restore partition {}: one of its tablets has {} bytes, and the drill may use {space}. Raise \
                 space_limit, or a schedule's drill_space_limit",
                first.name(),
                first.largest_tablet()
            )));
        }
        self.drill.uncompared.insert(OVERSIZED.to_owned(), (oversized.count() as u64, first.name()));
        Ok(fitting)
    }

    /// The tablets that this drill has yet to restore, in their order.
    fn plan<'p>(&mut self, all: &[Part<'p>], fitting: &[Part<'p>], space: u64) -> VecDeque<Part<'p>> {
        let (max_tablets, drill) = (self.max_tablets(), &mut self.drill);
        (drill.snapshot_partitions, drill.snapshot_bytes) = (all.len() as u64, batch::bytes(all));
        let mut queue = batch::starting_at(fitting, (drill.next, drill.detail.next_bucket), drill.schedule.is_some());
        if drill.schedule.is_none() {
            (drill.planned_partitions, drill.planned_bytes) = (drill.snapshot_partitions, drill.snapshot_bytes);
            return queue;
        }
        if drill.bytes > 0 {
            return batch::take(&mut queue, drill.planned_bytes.saturating_sub(drill.bytes), max_tablets).into();
        }
        let budget = drill.detail.share.map_or(space, |share| share_of(drill.snapshot_bytes, share));
        let planned = batch::take(&mut queue, budget, max_tablets);
        (drill.planned_partitions, drill.planned_bytes) = (partitions(&planned), batch::bytes(&planned));
        drill.detail.divides_partition = planned.iter().any(|part| part.tablets().len() < part.partition.tablets.len());
        planned.into()
    }

    async fn run_batch<'p>(&mut self, info: &SnapshotInfo, batch: &[Part<'p>], later: &[Part<'p>]) -> Result<()> {
        hidden::erase(self.context, self.job.id).await?;
        self.drill.detail.running_bytes = batch::bytes(batch);
        let (source, state) =
            (Source { repository: self.job.spec.repository, info }, self.context.meta.view(State::clone));
        self.drill.pinned = live::pins(&state, source, batch.iter().chain(later).copied());
        drop(state);
        self.save().await?;
        let checked = self.check_batch(source, batch).boxed().await;
        checked.inspect_err(|_| _ = self.failures.fetch_add(1, Ordering::Relaxed))?;
        self.failures.store(0, Ordering::Relaxed);
        if let Some(partition) = self.drill.damage.iter().find_map(|fault| fault.partitions.first()) {
            self.note_wrong_rows(info, WrongRows::problem_in(info, partition));
        }
        Ok(())
    }

    /// Moves the position past a batch of the `fitting` tablets.
    fn advance(&mut self, batch: &[Part<'_>], fitting: &[Part<'_>]) {
        let (drill, repository) = (&mut self.drill, self.job.spec.repository);
        let faulty = |state: &State| Some(state.extensions().drilled.get(&drill.db?)?.get(&repository)?.faulty.clone());
        let faulty = self.context.meta.view(faulty).unwrap_or_default();
        for part in batch {
            let is_last = fitting.last().is_some_and(|last| last.end() == part.end());
            let after_end = drill.detail.bytes_after_end.map(|bytes| bytes + part.bytes());
            drill.detail.bytes_after_end = after_end.or(is_last.then_some(0));
            if faulty.has(part.partition.id) {
                drill.rechecked.append(part.partition.id, part.buckets());
            }
            (drill.next, drill.detail.next_bucket) = part.end();
        }
        drill.detail.running_bytes = 0;
    }

    /// Whether a scheduled drill leaves the `queue` to the next one, because it has found a fault or would time out.
    fn stops_early(&mut self, info: &SnapshotInfo, queue: &VecDeque<Part<'_>>, last_batch: Duration) -> bool {
        let used = Duration::from_millis(self.job.used_ms) + self.began.elapsed();
        if self.drill.schedule.is_none() || self.drill.faults == 0 && pace::has_time(used, last_batch, self.timeout()) {
            return false;
        }
        let left = partitions(queue);
        if let Some(first) = queue.front().filter(|_| self.drill.faults == 0) {
            self.drill.uncompared.insert(OUT_OF_TIME.to_owned(), (left, format!("{}.{}", info.database, first.name())));
        }
        self.drill.detail.divides_partition |= queue.iter().any(|part| part.first_bucket > 0);
        let untouched = partitions(queue.iter().filter(|part| part.first_bucket == 0));
        self.drill.planned_partitions = self.drill.planned_partitions.saturating_sub(untouched).max(1);
        self.drill.planned_bytes = self.drill.planned_bytes.saturating_sub(batch::bytes(queue));
        true
    }

    /// The job's current timeout, which ALTER JOB may have raised.
    fn timeout(&self) -> Duration {
        let current =
            self.context.meta.view(|state| state.verifications.get(&self.job.id).map(|job| job.spec.timeout_s));
        Duration::from_secs(current.unwrap_or(self.job.spec.timeout_s))
    }

    fn max_tablets(&self) -> usize {
        usize::try_from(self.context.config.max_backup_tablets_per_job.get()).unwrap_or(usize::MAX).max(1)
    }

    /// Ends a drill that has found no fault in the `drilled` partitions.
    async fn conclude(&mut self, info: &SnapshotInfo, drilled: &[Part<'_>], is_whole_snapshot: bool) -> Result<()> {
        // The live rows may be gone by now, or have been restored from this very snapshot.
        if let Some(problem) = self.known_wrong_rows.take() {
            self.note_wrong_rows(info, problem.clone());
            self.fault(info.label.clone(), None, problem);
            return Ok(());
        }
        let (repository, db) = (self.job.spec.repository, self.drill.db);
        if let Some(left_out) =
            wrong_rows::left_out(self.context, repository, db, info, drilled, is_whole_snapshot).await?
        {
            if !self.context.meta.view(|state| wrong_rows::follows_findings(state, &self.drill)) {
                for part in drilled {
                    self.warn(NOT_NEW.to_owned(), format!("{}.{}", info.database, part.name()), None);
                }
            } else if left_out.is_empty() {
                self.drill.has_rechecked_database = true;
                self.find_dated_later(info).await;
            }
            left_out.into_iter().for_each(|name| self.warn(NOT_COVERED.to_owned(), name, None));
        }
        if !drilled.is_empty() || is_whole_snapshot {
            self.record_reading(info, drilled).await;
        }
        Ok(())
    }

    /// An unreachable repository must not keep the finding, and with it all snapshots, for ever.
    async fn find_dated_later(&mut self, info: &SnapshotInfo) {
        for repository in self.context.meta.view(|state| Vec::from_iter(state.repositories.values().cloned())) {
            if let Err(error) = wrong_rows::dated_later(self.context, &repository, info, &mut self.drill).await {
                let what = format!(
                    "Repository {} could not be listed, so only timestamps tell which of its snapshots may share the earlier wrong rows",
                    repository.name
                );
                self.warn(what, info.database.clone(), Some(error.to_string()));
            }
        }
    }

    fn note_wrong_rows(&mut self, info: &SnapshotInfo, problem: String) {
        let found = &*self.drill.wrong_snapshot.get_or_insert_with(|| wrong_rows::finding(info, problem));
        if let Some(evicted) = self.context.meta.view(|state| state.finding_evicted_by(found).cloned()) {
            let what = format!(
                "The cluster's list of snapshots with wrong rows is full and has lost '{}' of {}. Drop its copies in detached or unwritable repositories, which may be listed as OK. This drill found wrong rows in",
                evicted.label, evicted.timestamp
            );
            self.warn(what, self.last_faulty(), None);
        }
    }

    fn last_faulty(&self) -> String {
        self.drill.damage.last().map_or(self.job.label(), |fault| &fault.object).to_owned()
    }

    /// Marks the snapshot and its copies if the drill has saved a finding of wrong rows.
    async fn mark_wrong_rows(&mut self) -> Result<()> {
        let Some(found) = self.drill.wrong_snapshot.as_mut().filter(|_| !self.has_marked) else { return Ok(()) };
        failpoint::wait(&self.context.config.job_hold_dir, failpoint::BEFORE, || Some("MARKING")).await;
        let refusals = wrong_rows::mark(self.context, found).await;
        (found.is_marked, self.has_marked) = (refusals.is_empty(), true);
        for (repository, error) in refusals {
            let what = format!(
                "Other clusters may list the snapshot as OK, because repository {repository} did not record the wrong rows"
            );
            self.warn(what, self.last_faulty(), Some(error.to_string()));
        }
        self.save().await
    }

    /// Lets the repository count the `parts` as verified. If it refuses that, the drill has still passed.
    async fn record_reading(&self, info: &SnapshotInfo, parts: &[Part<'_>]) {
        let Some(record) = self.context.repository(self.job.spec.repository).ok().filter(|one| !one.read_only) else {
            return;
        };
        let partitions = parts.iter().map(|part| part.partition.id).collect();
        let recording =
            async { self.context.open(&record).await?.record_drill(info, &partitions, self.job.times.created).await };
        if let Err(error) = within("the repository", recording.boxed()).await {
            tracing::warn!(job = %self.job.id, %error, "cannot record what a drill has read");
        }
    }

    async fn save(&self) -> Result<()> {
        let mut drill = self.drill.clone();
        // Frontends with older rules would ignore these fields.
        if self.context.meta.view(|state| state.rules < CLAIMS) {
            (drill.backup_job, drill.wrong_snapshot) = (None, None);
        }
        if self.context.meta.view(|state| state.rules < COMPARISONS) {
            (drill.detail, drill.pinned, drill.faulty, drill.rechecked) = Default::default();
        }
        self.context.propose(Extension::DrillProgress { job: self.job.id, drill }).await.map(drop)
    }

    async fn read_snapshot(&mut self) -> Result<(SnapshotInfo, SnapshotMeta, Sizes)> {
        let (record, label) = (self.context.repository(self.job.spec.repository)?, self.job.label());
        let open = within("the repository", self.context.open(&record)).await?;
        let id = match &self.job.spec.target {
            VerifyTarget::Snapshot { timestamp: Some(timestamp), .. } => SnapshotId::new(label, timestamp)?,
            _ => choose::only(&open.snapshots_of(label).await?, label, &record.name)?,
        };
        id.timestamp().clone_into(&mut self.drill.timestamp);
        let info = open.read_info(&id).await?;
        if info.content != Content::All {
            return Err(Error::invalid(format!(
                "Cannot drill snapshot {label}: it has no rows to restore; use the mode full"
            )));
        }
        self.known_wrong_rows = open.wrong_rows_of(&id).await?;
        let is_own = self.context.meta.view(|state| state.cluster_id == info.cluster_id);
        self.drill.db = self.drill.db.or(is_own.then_some(DbId(info.database_id)));
        let backup_job = self.context.meta.view(|state| state.backup_job(self.drill.db?, label, id.timestamp()));
        self.drill.backup_job = self.drill.backup_job.or(backup_job);
        let read = async {
            let mut bytes = HashMap::new();
            for part in &info.manifests {
                bytes.extend(
                    sizes::read_part(&open, &id, &part.name)
                        .await?
                        .into_iter()
                        .map(|(tablet, size)| (tablet, size.bytes)),
                );
            }
            open.read_meta(&info).await.map(|meta| (batch::sizes(&meta, &bytes), meta))
        };
        match read.await {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                damage::shown_by(&open, &id, Some(&error)).await.and(Err(Error::corrupt(error.message())))
            }
            read => read.map(|(sizes, meta)| (info, meta, sizes)),
        }
    }

    async fn check_batch(&mut self, source: Source<'_>, batch: &[Part<'_>]) -> Result<()> {
        let loaded =
            Vec::from_iter(batch.iter().copied().filter(|part| part.partition.visible_version > FIRST_VERSION));
        let (expected, info) = (live::expect(self.context, source, &loaded).boxed().await?, source.info);
        let begun = Instant::now();
        match hidden::restore(self.context, self.job, info.id()?, batch).boxed().await {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                batch.iter().for_each(|part| self.note_faulty(*part));
                self.fault(info.label.clone(), None, error.to_string());
                return Ok(());
            }
            restored => restored?,
        }
        self.drill.restore_ms += begun.elapsed().as_millis() as u64;
        self.drill.bytes += batch::bytes(batch);
        failpoint::wait(&self.context.config.job_hold_dir, failpoint::BEFORE, || Some("COMPARING")).await;
        let (parts, mut obstacle) = (loaded.iter().copied().zip(expected).collect(), None);
        for (part, compared) in loaded.into_iter().zip(compare(self.context, self.job.id, parts).boxed().await?) {
            let name = format!("{}.{}", info.database, part.name());
            match compared {
                Ok(compared) => {
                    obstacle = obstacle.or_else(|| compared.verdict.obstacle(&name));
                    self.count(name, part, compared);
                }
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    self.fault(name, Some(part), format!("its restored rows cannot be read: {error}"));
                }
                Err(error) => {
                    self.warn("Restored but not read".to_owned(), name.clone(), Some(error.to_string()));
                    obstacle = obstacle.or(Some(error.while_doing(&format!("read the restored partition {name}"))));
                }
            }
        }
        // A failed read must not let the drill pass, nor discard the wrong rows that it has found in other partitions.
        obstacle.filter(|_| self.drill.faults == 0).map_or(Ok(()), Err)
    }

    fn count(&mut self, name: String, part: Part<'_>, Compared { rows, verdict }: Compared) {
        self.drill.rows_restored += rows;
        self.drill.rows_compared += if matches!(verdict, Verdict::Uncompared(_)) { 0 } else { rows };
        let (what, detail) = match verdict {
            Verdict::Different(problem) => return self.fault(name, Some(part), problem),
            Verdict::Equal { except } if except.is_empty() => return,
            Verdict::Equal { except } => {
                ("Compared without floating-point sums and altered columns".to_owned(), Some(except.join(", ")))
            }
            Verdict::Uncompared(Missing::Overtaken) => {
                ("Read but not compared, because DDL kept changing the live table".to_owned(), None)
            }
            Verdict::Uncompared(Missing::Skipped(reason, error)) => {
                (format!("Read but not compared, because {reason}"), error.map(|error| error.to_string()))
            }
        };
        self.warn(what, name, detail);
    }

    fn warn(&mut self, what: String, name: String, detail: Option<String>) {
        let example = detail.map(|detail| format!("{name} ({detail:.300})")).unwrap_or(name);
        self.drill.uncompared.entry(what).or_insert((0, example)).0 += 1;
    }

    /// Lets the next scheduled drill start at the first faulty part, and keeps the failure until this one is restored again.
    fn note_faulty(&mut self, part: Part<'_>) {
        self.drill.faulty.add(part.partition.id, part.buckets());
        if self.drill.first_faulty.is_none() {
            let (partition, bucket) = part.start();
            (self.drill.first_faulty, self.drill.detail.faulty_bucket) = (Some(partition), bucket);
        }
    }

    fn fault(&mut self, object: String, part: Option<Part<'_>>, problem: String) {
        let (snapshots, partitions) = (vec![self.job.label().to_owned()], Vec::from_iter(part.map(|_| object.clone())));
        part.into_iter().for_each(|part| self.note_faulty(part));
        self.drill.faults += 1;
        self.drill.damage.push(DamagedObject { object, problem, snapshots, partitions, truncated: false });
        self.drill.damage.truncate(MAX_LISTED_FAULTS);
    }
}

fn partitions<'a, 'b: 'a>(parts: impl IntoIterator<Item = &'a Part<'b>>) -> u64 {
    HashSet::<u64>::from_iter(parts.into_iter().map(|part| part.partition.id)).len() as u64
}

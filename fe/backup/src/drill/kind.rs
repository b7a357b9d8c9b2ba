//! A drill as a kind of job, and its one task.

use super::batch::{self, Part};
use super::compare::{Compared, Verdict, compare};
use super::reader::{Query, Reader};
use super::{hidden, wrong_rows};
use crate::context::Context;
use crate::damage;
use crate::job::action::{Action, Fact, Task};
use crate::job::cluster_status::Facts;
use crate::job::common::{WHOLE_JOB, plan_whole_job};
use crate::job::failpoint;
use crate::job::runtime_state::Memory;
use crate::job_context::{JobContext, gone};
use crate::job_kind::JobKind;
use crate::restore::submit::{choose, sizes};
use async_trait::async_trait;
use coffer_fe_cluster::repositories::within;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::drill::{Drill, job_of};
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::catalog::verify::{DamagedObject, VerifyJob, VerifyResult, VerifyTarget};
use coffer_fe_meta::command::{Command, Extension, VerifyChange};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, JobId};
use coffer_repo::verify::WrongRows;
use coffer_repo::{Content, SnapshotId, SnapshotInfo, SnapshotMeta};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const MAX_LISTED_FAULTS: usize = 50;
/// Downloads cost money, so a drill gives up on one batch after this many failures instead of retrying until its timeout.
const MAX_FAILURES: u32 = 6;
const NOT_NEW: &str = "The wrong rows of an earlier drill may remain, so take a new full backup and drill that. This snapshot predates that drill or the last 8 backups";
const NOT_COVERED: &str =
    "The wrong rows of an earlier drill may remain, so drill a full backup of all tables. This drill left out";

/// The state of one drill under one leader.
pub(crate) struct Drilling {
    query: Query,
    /// How often the current batch has failed.
    failures: AtomicU32,
}

#[async_trait]
impl JobKind for Drilling {
    fn unfinished(state: &State) -> Vec<JobId> {
        let active =
            state.extensions().drills.keys().copied().filter(|id| state.job(*id).is_some_and(JobRef::is_active));
        active.chain(state.databases.values().filter_map(|hidden| job_of(&hidden.name))).collect()
    }

    fn plan(&self, id: JobId, state: &State, memory: &Memory, facts: &Facts) -> Option<Vec<Action>> {
        Some(plan_whole_job(&state.job_summary(id)?, memory, facts))
    }

    async fn perform(&self, job: &JobContext, _: Task) -> Result<Fact> {
        self.attempt(job).boxed().await.map(|()| Fact::Done)
    }

    async fn clean_up(&self, job: &JobContext) -> Result<()> {
        // A new leader repeats the cleanup as long as the hidden database exists, so that is erased last.
        wrong_rows::mark_after_cancel(&job.context, job.id).boxed().await;
        hidden::erase(&job.context, job.id).await
    }

    /// Only the drill's restore job needs the repository for long.
    fn needs_repository(&self, _: JobId, _: &State) -> bool {
        false
    }

    fn delegate(&self, id: JobId, state: &State) -> Option<JobId> {
        state.all_jobs().find(|other| other.is_active && other.parent == Some(id)).map(|restore| restore.id)
    }
}

impl Drilling {
    pub(crate) fn new(query: Query) -> Drilling {
        Drilling { query, failures: AtomicU32::new(0) }
    }

    /// Checks the remaining batches, erases the database and ends the job.
    async fn attempt(&self, runner: &JobContext) -> Result<()> {
        let (context, id) = (&runner.context, runner.id);
        let found = context
            .meta
            .view(|state| state.verifications.get(&id).cloned().zip(state.extensions().drills.get(&id).cloned()));
        let (job, drill) = found.ok_or_else(|| gone(id))?;
        let outcome =
            Runner { context, shared: self, job: &job, drill, known_wrong_rows: None, has_marked: false }.run().await;
        let erased = hidden::erase(context, id).await;
        if outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            // A drill opens its repository as RESTORE does, which fails if it is unmounted. A job waits for it instead.
            runner.open(WHOLE_JOB, job.spec.repository).await?;
        }
        let end = match outcome.and_then(|drill| erased.map(|()| result(drill))) {
            Ok(result) => Command::Verify { change: VerifyChange::Finish { job: id, result }, now_ms: now_ms() },
            Err(error) if self.failures.load(Ordering::Relaxed) < MAX_FAILURES => return Err(error),
            Err(error) => Command::CancelJob { job: id, error: (&error).into(), now_ms: now_ms() },
        };
        context.meta.propose(end).await.map(drop)
    }
}

struct Runner<'a> {
    context: &'a Context,
    shared: &'a Drilling,
    job: &'a VerifyJob,
    drill: Drill,
    /// What an earlier drill has recorded for the snapshot.
    known_wrong_rows: Option<String>,
    has_marked: bool,
}

fn result(drill: Drill) -> VerifyResult {
    VerifyResult {
        snapshots: 1,
        bytes: drill.bytes,
        damaged_objects: drill.faults,
        warnings: drill.warnings(),
        damage: drill.damage,
        ..VerifyResult::default()
    }
}

impl Runner<'_> {
    async fn run(mut self) -> Result<Drill> {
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
        let (all, is_scheduled) = (batch::parts(&meta, &sizes), self.drill.schedule.is_some());
        let measure = |parts: &[Part<'_>]| (parts.len() as u64, parts.iter().map(|part| part.bytes).sum());
        (self.drill.snapshot_partitions, self.drill.snapshot_bytes) = measure(&all);
        while !self.drill.is_done {
            hidden::erase(self.context, self.job.id).await?;
            let (max_bytes, max_tablets) = (
                self.context.drill_space(self.drill.space_limit).await?,
                self.context.config.max_backup_tablets_per_job.get(),
            );
            let batch = batch::next(&all, self.drill.next, is_scheduled, max_bytes, max_tablets)?;
            (self.drill.planned_partitions, self.drill.planned_bytes) =
                measure(if is_scheduled { &batch } else { &all });
            if let Some(last) = batch.last() {
                self.save().await?;
                let (checked, failures) = (self.check_batch(&info, &batch).boxed().await, &self.shared.failures);
                checked.inspect_err(|_| _ = failures.fetch_add(1, Ordering::Relaxed))?;
                failures.store(0, Ordering::Relaxed);
                if let Some(partition) = self.drill.damage.iter().find_map(|fault| fault.partitions.first()) {
                    self.note_wrong_rows(&info, WrongRows::problem_in(&info, partition));
                }
                self.drill.next = last.partition.id + 1;
            }
            self.drill.is_done = is_scheduled || all.last().is_none_or(|last| last.partition.id < self.drill.next);
            if self.drill.is_done && self.drill.faults == 0 {
                let drilled = if is_scheduled { &batch } else { &all };
                self.conclude(&info, drilled, drilled.len() == all.len()).boxed().await?;
            }
            self.save().await?;
            self.mark_wrong_rows().boxed().await?;
        }
        Ok(self.drill)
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
        self.record_reading(info, drilled).await;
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
        self.context.propose(Extension::DrillProgress { job: self.job.id, drill }).await.map(drop)
    }

    /// Returns the bytes of each tablet too.
    async fn read_snapshot(&mut self) -> Result<(SnapshotInfo, SnapshotMeta, HashMap<u64, u64>)> {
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
            open.read_meta(&info).await.map(|meta| (meta, bytes))
        };
        match read.await {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                damage::shown_by(&open, &id, Some(&error)).await.and(Err(Error::corrupt(error.message())))
            }
            read => read.map(|(meta, bytes)| (info, meta, bytes)),
        }
    }

    async fn check_batch(&mut self, info: &SnapshotInfo, batch: &[Part<'_>]) -> Result<()> {
        let begun = Instant::now();
        match hidden::restore(self.context, self.job, info.id()?, &batch::objects(batch)).await {
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                self.drill.first_faulty = self.drill.first_faulty.or(batch.first().map(|part| part.partition.id));
                self.fault(info.label.clone(), None, error.to_string());
                return Ok(());
            }
            restored => restored?,
        }
        self.drill.restore_ms += begun.elapsed().as_millis() as u64;
        failpoint::wait(&self.context.config.job_hold_dir, failpoint::BEFORE, || Some("COMPARING")).await;
        let mut reader = Reader::new(&self.shared.query, Duration::from_millis(Timeouts::current().stall_ms));
        let mut obstacle = None;
        for part in batch {
            self.drill.bytes += part.bytes;
            if part.partition.visible_version == FIRST_VERSION {
                continue;
            }
            let name = format!("{}.{}", info.database, part.name());
            match compare(self.context, &mut reader, self.job, info, *part).await {
                Ok(compared) => {
                    obstacle = obstacle.or_else(|| compared.verdict.obstacle(&name));
                    self.count(name, part.partition.id, compared);
                }
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    self.fault(name, Some(part.partition.id), format!("its restored rows cannot be read: {error}"));
                }
                Err(error) if self.drill.faults > 0 => {
                    self.warn("Restored but not read".to_owned(), name, Some(error.to_string()));
                }
                Err(error) => return Err(error.while_doing(&format!("read the restored partition {name}"))),
            }
        }
        // A failed query must not let the drill pass, nor discard the wrong rows that it has found in other partitions.
        obstacle.filter(|_| self.drill.faults == 0).map_or(Ok(()), Err)
    }

    fn count(&mut self, name: String, partition: u64, Compared { rows, verdict }: Compared) {
        self.drill.rows_restored += rows;
        self.drill.rows_compared += if matches!(verdict, Verdict::Skipped(..) | Verdict::Overtaken) { 0 } else { rows };
        let (what, detail) = match verdict {
            Verdict::Different(problem) => return self.fault(name, Some(partition), problem),
            Verdict::Equal { except } if except.is_empty() => return,
            Verdict::Equal { except } => {
                ("Compared without floating-point sums and altered columns".to_owned(), Some(except.join(", ")))
            }
            Verdict::Overtaken => ("Read but not compared, because DDL kept changing the live table".to_owned(), None),
            Verdict::Skipped(reason, error) => {
                (format!("Read but not compared, because {reason}"), error.map(|error| error.to_string()))
            }
        };
        self.warn(what, name, detail);
    }

    fn warn(&mut self, what: String, name: String, detail: Option<String>) {
        let example = detail.map(|detail| format!("{name} ({detail:.300})")).unwrap_or(name);
        self.drill.uncompared.entry(what).or_insert((0, example)).0 += 1;
    }

    fn fault(&mut self, object: String, partition: Option<u64>, problem: String) {
        let (snapshots, partitions) =
            (vec![self.job.label().to_owned()], Vec::from_iter(partition.map(|_| object.clone())));
        (self.drill.faults, self.drill.first_faulty) = (self.drill.faults + 1, self.drill.first_faulty.or(partition));
        self.drill.damage.push(DamagedObject { object, problem, snapshots, partitions, truncated: false });
        self.drill.damage.truncate(MAX_LISTED_FAULTS);
    }
}

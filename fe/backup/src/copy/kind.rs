//! A COPY as a kind of job: its one task, and its leases.

use super::backends::{BackendMover, Route};
use crate::context::Context;
use crate::job::action::{Action, Fact, Task};
use crate::job::cluster_status::Facts;
use crate::job::common::{WHOLE_JOB, plan_whole_job};
use crate::job::lease::{self, LEASE_TIMEOUT};
use crate::job::pace::Extent;
use crate::job::progress::JobProgress;
use crate::job::runtime_state::Memory;
use crate::job_context::{JobContext, with_timeout};
use crate::job_kind::JobKind;
use crate::job_lease::RETRY_AFTER;
use crate::log;
use crate::repository::flush::flush;
use crate::repository::weakening::locks;
use async_trait::async_trait;
use coffer_fe_cluster::repositories::{JobTask, Purpose, within};
use coffer_fe_meta::catalog::copy::{CopyJob, CopyProgress, CopyResult, GLOBAL_DB};
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::verify::UnrecordedDamage;
use coffer_fe_meta::command::{CopyEnd, Extension};
use coffer_fe_meta::history::exact_time;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, JobId, RepositoryId};
use coffer_proto::v1;
use coffer_repo::Repository;
use coffer_repo::copy::{Copier, Entry, Leases, Report};
use coffer_stdx::error::Context as _;
use coffer_stdx::{ErrorKind, Result};
use coffer_store::requests::Activity;
use futures::FutureExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum failed snapshots that a job's warnings describe.
const MAX_DESCRIBED: usize = 20;
/// Maximum pairs of a snapshot and a damaged pack that a job reports.
const MAX_DAMAGE: usize = 1_000;

/// The state of one copy under one leader. It outlives attempts and pauses.
pub(crate) struct Copying {
    job: CopyJob,
    leases: Arc<Leases>,
    may_hold_leases: AtomicBool,
    progress: watch::Sender<CopyProgress>,
}

#[async_trait]
impl JobKind for Copying {
    fn unfinished(state: &State) -> Vec<JobId> {
        state.extensions().copies.values().filter(|job| !job.is_over()).map(|job| job.id).collect()
    }

    fn plan(&self, id: JobId, state: &State, memory: &Memory, facts: &Facts) -> Option<Vec<Action>> {
        Some(plan_whole_job(&state.job_summary(id)?, memory, facts))
    }

    async fn perform(&self, job: &JobContext, _: Task) -> Result<Fact> {
        self.attempt(job).boxed().await.map(|()| Fact::Done)
    }

    fn extent(&self, _: JobId, _: &State, _: &JobProgress) -> Option<Extent> {
        let CopyProgress { bytes: done, total_bytes: total, .. } = *self.progress.borrow();
        Some(Extent { done, total })
    }

    /// The task takes the leases, once it knows the snapshots. A paused job has those of an earlier leader.
    async fn take_lease(&self, job: &JobContext) -> Result<()> {
        if is_paused(job) { self.renew_lease(job).await } else { Ok(()) }
    }

    /// Keeps the leases during a pause and between attempts.
    async fn renew_lease(&self, job: &JobContext) -> Result<()> {
        let is_paused = is_paused(job);
        if !is_paused && !self.may_hold_leases.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (source, target) = open(&job.context, &self.job).await?;
        if is_paused {
            self.may_hold_leases.store(true, Ordering::Relaxed);
            with_timeout(self.leases.resume(&source, &target)).await?;
        }
        with_timeout(self.leases.renew(&source, &target)).await
    }

    async fn clean_up(&self, job: &JobContext) -> Result<()> {
        self.release(&job.context, false).await;
        Ok(())
    }
}

impl Copying {
    /// `None` if the job's record is gone.
    pub(crate) fn of(context: &Context, id: JobId) -> Option<Copying> {
        context.meta.view(|state| {
            let job = state.extensions().copies.get(&id)?.clone();
            let is_writable = state.repositories.get(&job.spec.source).is_some_and(|source| !source.read_only);
            let (name, holder) =
                (lease::unique(state, id, job.created_ms), format!("COPY job {id} of cluster {}", state.cluster_id));
            let leases = Leases::new(&name, holder, context.config.repository_lease_s.get() * 1_000, is_writable);
            Some(Copying {
                progress: watch::Sender::new(job.progress.clone()),
                may_hold_leases: false.into(),
                job,
                leases: Arc::new(leases),
            })
        })
    }

    /// Copies what the target lacks, and ends the job.
    async fn attempt(&self, runner: &JobContext) -> Result<()> {
        let context = &runner.context;
        let copied = tokio::select! {
            copied = self.copy(context) => copied,
            never = self.keep_saving_progress(runner) => never,
        };
        self.progress.send_modify(|progress| progress.retrying = copied.as_ref().err().map(ToString::to_string));
        let saved = self.save_progress(context).await;
        let report = copied?;
        context.state_of(self.job.spec.target).unindexed.fetch_add(report.entries.len(), Ordering::Relaxed);
        let end = saved.map(|()| context.meta.view(|state| conclude(state, &self.job, report)))?;
        self.release(context, end.error.is_none()).await;
        context.propose(Extension::EndCopy { job: self.job.id, end }).await.map(drop)
    }

    async fn copy(&self, context: &Context) -> Result<Report> {
        let (spec, (source, target)) = (&self.job.spec, open(context, &self.job).await?);
        let target = within("the repository", locks::refresh(context, spec.target, &target, false).boxed()).await?;
        if spec.labels.is_none() || spec.schedule.is_some() {
            log::write::flush(context, spec.source).await;
        }
        let copier = Copier::new(&source, &target, spec.labels.as_deref());
        let copier = if spec.schedule.is_some() { copier.for_schedule() } else { copier };
        let flushed = if spec.labels.is_none() { Some(flush(context, spec.source, None).await) } else { None };
        let warning = flushed.and_then(|asked| context.meta.view(|state| unarchived(&asked, state, spec.source)));
        // With labels, the mover learns the total soon enough without reading the manifests twice.
        if spec.labels.is_none() || self.progress.borrow().total_bytes > 0 {
            let estimate = copier.estimate().boxed().await?;
            let left = estimate.entries.iter().map(|entry| entry.bytes).sum::<u64>() + estimate.archive.pack_bytes;
            self.progress.send_modify(|progress| {
                progress.total_bytes = progress.total_bytes.max(left);
                progress.bytes = progress.total_bytes - left;
            });
        }
        let route = Route { context, job: self.job.id, source: spec.source, target: spec.target };
        self.may_hold_leases.store(true, Ordering::Relaxed);
        let mover = BackendMover { route, progress: &self.progress, turn: self.job.id.0 };
        let mut report = copier.run(&mover, &self.leases).boxed().await?;
        let stored: BTreeSet<DbId> = context.meta.view(|state| {
            let own = |(cluster, db): &(String, u64)| {
                Some(DbId(*db)).filter(|db| *cluster == state.cluster_id && state.databases.contains_key(db))
            };
            report.entries.iter().flat_map(|entry| &entry.stored_for).map(|of| own(of).unwrap_or(GLOBAL_DB)).collect()
        });
        for db in stored {
            locks::record_write(context, spec.target, db, &target).await?;
        }
        report.warnings.extend(warning);
        Ok(report)
    }

    async fn save_progress(&self, context: &Context) -> Result<()> {
        let (job, progress) = (self.job.id, self.progress.borrow().clone());
        let differs =
            |state: &State| state.extensions().copies.get(&job).is_some_and(|saved| saved.progress != progress);
        if context.meta.view(differs) {
            context.propose(Extension::CopyProgress { job, progress }).await?;
        }
        Ok(())
    }

    /// Never returns.
    async fn keep_saving_progress<T>(&self, runner: &JobContext) -> T {
        let mut changes = self.progress.subscribe();
        while changes.changed().await.is_ok() {
            let CopyProgress { bytes: bytes_done, packs: files_done, .. } = *changes.borrow();
            runner.report(WHOLE_JOB, &v1::Progress { bytes_done, files_done, ..Default::default() });
            if let Err(error) = self.save_progress(&runner.context).await {
                tracing::debug!(job = self.job.id.0, %error, "cannot record the progress of a copy");
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// A failed release is retried until the leases expire, because they block deletions by other clusters.
    async fn release(&self, context: &Context, has_finished: bool) {
        context.shared.lease_attempts.record(self.job.id);
        if !self.may_hold_leases.swap(false, Ordering::Relaxed)
            || try_release(context, &self.job, &self.leases, has_finished).await
        {
            return;
        }
        tracing::warn!(job = self.job.id.0, "cannot release the leases of a copy; retrying");
        let (context, job, leases) = (context.clone(), self.job.clone(), Arc::clone(&self.leases));
        let lifetime = Duration::from_secs(context.config.repository_lease_s.get());
        tokio::spawn(Activity::current().scope(tokio::time::timeout(lifetime, async move {
            loop {
                tokio::time::sleep(RETRY_AFTER).await;
                let is_over = context.meta.view(|state| state.job_summary(job.id).is_none_or(|job| !job.is_active));
                if is_over && try_release(&context, &job, &leases, has_finished).await {
                    return;
                }
            }
        })));
    }
}

/// The source and the target.
async fn open(context: &Context, job: &CopyJob) -> Result<(Repository, Repository)> {
    let open = async |id: RepositoryId| {
        let (record, name) = (context.repository(id)?, format!("copy/{}", job.id));
        let task = JobTask { job: job.id, name: &name, turn: 0, first_handle: &OnceLock::new() };
        let opened = within("the repository", context.open_for(&record, Purpose::Read(task))).await;
        opened.context(|| format!("open repository {}", record.name))
    };
    Ok((open(job.spec.source).await?, open(job.spec.target).await?))
}

async fn try_release(context: &Context, job: &CopyJob, leases: &Leases, has_finished: bool) -> bool {
    let release = async {
        let (source, target) = open(context, job).await?;
        leases.release(&source, &target, has_finished).await
    };
    matches!(tokio::time::timeout(LEASE_TIMEOUT, release.boxed()).await, Ok(Ok(())))
}

fn is_paused(job: &JobContext) -> bool {
    job.context.meta.view(|state| state.job_summary(job.id).is_some_and(|job| job.pause.is_some()))
}

/// A warning if an archive in `source` still lacks changes that `asked` already had. Pure.
fn unarchived(asked: &State, state: &State, source: RepositoryId) -> Option<String> {
    let (db, since_ms) = state.archives_in(source).find_map(|(db, _, archive)| {
        let (last, _) = asked.history.journal(db)?.entries_from(0).next_back()?;
        Some((db, state.history.unarchived_since(db, archive).filter(|_| archive.next_position() <= Some(last))?))
    })?;
    Some(format!(
        "The source's archive of database '{}' lacks the changes since {}, and so does the copy; see SHOW ARCHIVE",
        state.databases.get(&db)?.name,
        exact_time(since_ms)
    ))
}

/// The result of a job that has tried every snapshot. Pure.
fn conclude(state: &State, job: &CopyJob, mut report: Report) -> CopyEnd {
    let mut end = CopyEnd::default();
    if let Some(copies) = job.spec.schedule.as_ref().and_then(|id| state.extensions().schedule_copies.get(id)) {
        // Retention may expire a backup before its turn. That is a failure only if its database has no newer one.
        let existing = copies.pending.iter().filter(|(db, _)| **db == GLOBAL_DB || state.databases.contains_key(db));
        let newest = existing.filter_map(|(db, backups)| {
            backups
                .last()
                .filter(|last| copies.newest.get(db).is_none_or(|(copied, _)| copied.sequence < last.sequence))
        });
        let needed: BTreeSet<&String> = newest.map(|backup| &backup.label).collect();
        let gone = report
            .entries
            .extract_if(.., |entry| entry.failed_with(ErrorKind::NotFound) && !needed.contains(&entry.label));
        end.skipped = gone.map(|entry| entry.label).collect();
        let copied = report.entries.iter().filter(|entry| entry.error.is_none());
        end.copied = copied.map(|entry| (entry.label.clone(), entry.timestamp.clone())).collect();
    }
    let damaged =
        report.entries.iter().filter(|entry| entry.failed_with(ErrorKind::Corrupt) && !entry.timestamp.is_empty());
    end.damage = damaged.flat_map(damage).take(MAX_DAMAGE).collect();
    end.error = report.error().as_ref().map(JobError::from);
    let count =
        |actions: &[&str]| report.entries.iter().filter(|entry| actions.contains(&entry.action())).count() as u64;
    let failures =
        report.entries.iter().filter_map(|entry| Some(format!("{}: {}", entry.label, entry.error.as_ref()?)));
    let skipped =
        (!end.skipped.is_empty()).then(|| format!("{} snapshot(s) expired before they were copied", end.skipped.len()));
    let warnings = failures.take(MAX_DESCRIBED).chain(skipped).chain(report.warnings.clone()).collect();
    end.result = Some(CopyResult {
        copied: count(&["COPY", "REPAIR"]),
        unchanged: count(&["UNCHANGED"]),
        failed: count(&["FAIL"]),
        warnings,
    });
    end
}

fn damage(entry: &Entry) -> impl Iterator<Item = UnrecordedDamage> {
    let packs = entry
        .damaged_packs
        .iter()
        .map(|pack| Some(pack.to_string()))
        .chain(entry.damaged_packs.is_empty().then_some(None));
    packs.map(|pack| UnrecordedDamage { pack, labels: vec![entry.label.clone()], timestamp: entry.timestamp.clone() })
}

//! Runs one COPY job on the leader.

use super::backends::{BackendMover, Route};
use crate::context::Context;
use crate::job::lease::{self, LEASE_TIMEOUT};
use crate::job::retry_policy::with_new_keys;
use crate::supervisor::{job_error, until_timeout};
use coffer_fe_cluster::repositories::{JobTask, Purpose, within};
use coffer_fe_meta::catalog::copy::{CopyJob, CopyProgress, CopyResult, GLOBAL_DB};
use coffer_fe_meta::catalog::verify::UnrecordedDamage;
use coffer_fe_meta::command::{CopyEnd, ResilienceChange};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{JobId, RepositoryId};
use coffer_repo::Repository;
use coffer_repo::copy::{Copier, Entry, Leases, Report};
use coffer_stdx::error::Context as _;
use coffer_stdx::{ErrorKind, Result};
use futures::FutureExt;
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::watch;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum failed snapshots that a job's warnings describe.
const MAX_DESCRIBED: usize = 20;
/// Maximum pairs of a snapshot and a damaged pack that a job reports.
const MAX_DAMAGE: usize = 1_000;

struct Runner {
    context: Context,
    job: CopyJob,
    leases: Leases,
    progress: watch::Sender<CopyProgress>,
}

pub(super) async fn run(context: Context, id: JobId) -> Result<()> {
    let Some(job) = context.meta.view(|state| state.resilience.copies.get(&id).cloned()) else { return Ok(()) };
    let (is_writable, lease_ms) =
        (!context.repository(job.spec.source)?.read_only, context.config.repository_lease_s.get() * 1_000);
    let leases = context.meta.view(|state| {
        let holder = format!("COPY job {id} of cluster {}", state.cluster_id);
        Leases::new(&lease::unique(state, id, job.created_ms), holder, lease_ms, is_writable)
    });
    let runner = Runner { progress: watch::Sender::new(job.progress.clone()), context, job, leases };
    let Runner { context, job, .. } = &runner;
    let outcome = tokio::select! {
        outcome = until_timeout(job.created_ms, job.spec.timeout_s, || runner.attempt().boxed()) => Some(outcome),
        () = context.until(|state| state.resilience.copies.get(&id).is_none_or(CopyJob::is_over).then_some(())) => None,
        () = runner.keep_saving_progress() => None,
    };
    let end = outcome.map(|outcome| match outcome {
        Ok(report) => context.meta.view(|state| conclude(state, job, report)),
        Err(error) => CopyEnd { error: Some(job_error(&error)), ..CopyEnd::default() },
    });
    runner.release(end.as_ref().is_some_and(|end| end.error.is_none())).await;
    if let Some(end) = end {
        runner.save_progress().await?;
        context.propose(ResilienceChange::EndCopy { job: id, end }).await?;
    }
    context.lease_attempts.record(id);
    Ok(())
}

impl Runner {
    async fn open(&self, id: RepositoryId) -> Result<Repository> {
        let (record, name) = (self.context.repository(id)?, format!("copy/{}", self.job.id));
        let task = JobTask { job: self.job.id, name: &name, turn: 0, first_handle: &OnceLock::new() };
        let opened = within("it", self.context.repositories().open(&record, Purpose::Read(task))).await;
        opened.context(|| format!("open repository {}", record.name))
    }

    async fn attempt(&self) -> Result<Report> {
        let spec = &self.job.spec;
        let properties =
            || [spec.source, spec.target].map(|id| self.context.repository(id).ok().map(|found| found.properties));
        let before = properties();
        let copied =
            self.copy().await.map_err(|error| if properties() == before { error } else { with_new_keys(error) });
        copied.inspect_err(|error| self.progress.send_modify(|progress| progress.retrying = Some(error.to_string())))
    }

    async fn copy(&self) -> Result<Report> {
        let spec = &self.job.spec;
        let (source, target) = (self.open(spec.source).await?, self.open(spec.target).await?);
        let copier = Copier::new(&source, &target, spec.labels.as_deref());
        // With labels, the mover learns the total soon enough without reading the manifests twice.
        if spec.labels.is_none() || self.progress.borrow().total_bytes > 0 {
            let left: u64 = copier.estimate().boxed().await?.entries.iter().map(|entry| entry.bytes).sum();
            self.progress.send_modify(|progress| {
                progress.total_bytes = progress.total_bytes.max(left);
                progress.bytes = progress.total_bytes - left;
            });
        }
        let route = Route { context: &self.context, job: self.job.id, source: spec.source, target: spec.target };
        copier.run(&BackendMover { route, progress: &self.progress }, &self.leases).boxed().await
    }

    async fn save_progress(&self) -> Result<()> {
        let (job, progress) = (self.job.id, self.progress.borrow().clone());
        if self
            .context
            .meta
            .view(|state| state.resilience.copies.get(&job).is_some_and(|saved| saved.progress != progress))
        {
            self.context.propose(ResilienceChange::CopyProgress { job, progress }).await?;
        }
        Ok(())
    }

    async fn keep_saving_progress(&self) {
        let mut changes = self.progress.subscribe();
        while changes.changed().await.is_ok() {
            if let Err(error) = self.save_progress().await {
                tracing::debug!(job = self.job.id.0, %error, "cannot record the progress of a copy");
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    }

    async fn release(&self, has_finished: bool) {
        let spec = &self.job.spec;
        let release = async {
            self.leases.release(&self.open(spec.source).await?, &self.open(spec.target).await?, has_finished).await
        };
        if !matches!(tokio::time::timeout(LEASE_TIMEOUT, release).await, Ok(Ok(()))) {
            tracing::warn!(job = self.job.id.0, "other clusters see the leases of a copy until they expire");
        }
    }
}

/// The result of a job that has tried every snapshot. Pure.
fn conclude(state: &State, job: &CopyJob, mut report: Report) -> CopyEnd {
    let mut end = CopyEnd::default();
    if let Some(copies) = job.spec.schedule.as_ref().and_then(|id| state.resilience.schedule_copies.get(id)) {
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
    end.error = report.error().as_ref().map(job_error);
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

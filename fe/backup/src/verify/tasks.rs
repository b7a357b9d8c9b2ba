//! The tasks of VERIFY and REPAIR. The leader reads the metadata, and backends read and rewrite the packs.

use crate::copy::backends::Route;
use crate::damage::{remembered, result};
use crate::job::action::{Fact, Key};
use crate::job::common::TASKS_PER_BACKEND;
use crate::job::verify_state::{Batch, Listing};
use crate::job::{batches, limits};
use crate::job_context::{JobContext, gone, unexpected};
use crate::repository::wrong_rows;
use crate::schedule::ownership;
use crate::verify::request;
use coffer_fe_meta::catalog::verify::{VerifyJob, VerifyMode};
use coffer_fe_meta::command::{EvidenceChange, Extension};
use coffer_fe_meta::feature_version::CLAIMS;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId};
use coffer_proto::v1::task::Work;
use coffer_proto::v1::task_result::Output;
use coffer_proto::v1::{self, PackCheck};
use coffer_repo::PackId;
use coffer_repo::verify::{Conclusion, DatabaseRead, Examiner, Inventory, PackContents, PackDamage, Stamp, Verified};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// Maximum concurrent tasks that diagnose or repair the packs that failed their check.
const EXAMINATIONS: usize = 4;
/// Maximum backends that a result names as unavailable for a repair.
const MAX_NAMED_BACKENDS: usize = 10;

/// State shared by the tasks of one verification under one leader.
#[derive(Default)]
pub(crate) struct Verifying {
    inventory: Mutex<Arc<Inventory>>,
    /// The size of the job's share, once it is listed.
    pub(super) selected_bytes: AtomicU64,
    batches: Mutex<Vec<Vec<PackContents>>>,
    suspects: Mutex<BTreeSet<PackId>>,
    repaired: Mutex<BTreeSet<PackId>>,
}

impl Verifying {
    pub(super) async fn inventory(&self, runner: &JobContext, from: u64) -> Result<Fact> {
        let job = verify_job(runner)?;
        self.batches.lock().await.clear();
        let repository = runner.open(Key::Inventory(from), job.spec.repository).await?;
        let mut inventory = match job.schedule() {
            Some(schedule) => {
                let state = runner.context.meta.view(State::clone);
                let inherited = ownership::in_repository(&state, schedule, job.spec.repository);
                let max_added =
                    state.slow_pass(schedule, job.spec.repository).map_or(u64::MAX, |slow| slow.max_added_bytes);
                let request = request::of(&job.spec);
                repository.inventory_of_schedule(&request, from, completed_pass(&job), &inherited, max_added).await?
            }
            None => repository.inventory(&request::of(&job.spec), from).await?,
        };
        let (bytes, checked) = (inventory.selected_bytes, inventory.skipped_bytes);
        tracing::info!(job = job.id.0, repository = job.repository_name, share = ?job.spec.share, bytes, checked, "packs to verify");
        self.selected_bytes.store(inventory.selected_bytes, Ordering::Relaxed);
        // A checkpoint passes only whole batches, so they must be small enough to end before the timeout.
        let step =
            runner.context.meta.view(|state| limits::step_bytes(state, job.id, |limits| limits.download, now_ms()));
        let steps = step.map_or(0, |bytes| inventory.selected_bytes / bytes) as usize;
        let wanted = steps.max(all_backends(runner).len() * TASKS_PER_BACKEND);
        let packs = std::mem::take(&mut inventory.packs);
        let split = batches::split(packs, wanted, |pack| (pack.contents.bytes, pack.contents.blobs.len()));
        let batches = split.iter().map(|packs| Batch {
            last: packs.last().map_or(from, |pack| pack.position),
            bytes: packs.iter().map(|pack| pack.contents.bytes).sum(),
        });
        let listing = Listing {
            batches: batches.collect(),
            next: inventory.next,
            total_bytes: inventory.selected_bytes,
            skipped_bytes: inventory.skipped_bytes,
            committed_ms: inventory.newest_ms,
        };
        let contents = split.into_iter().map(|packs| packs.into_iter().map(|pack| pack.contents).collect());
        *self.batches.lock().await = contents.collect();
        *self.inventory.lock().await = Arc::new(inventory);
        Ok(Fact::Listed(listing))
    }

    pub(super) async fn check(&self, runner: &JobContext, backend: BackendId, number: u32) -> Result<Fact> {
        let job = verify_job(runner)?;
        let packs = self.batches.lock().await.get(number as usize).cloned();
        let packs = packs.ok_or_else(|| Error::bug(format!("job {} has no batch {number}", job.id)))?;
        let check = if job.spec.mode == VerifyMode::Quick { PackCheck::Quick } else { PackCheck::Full };
        let checked = check_on(runner, &job, Key::Check(number), backend, work(check, &packs, &[])?).await?;
        let suspects: Vec<PackId> = checked.suspects.iter().map(|id| PackId::from_slice(id)).collect::<Result<_>>()?;
        self.suspects.lock().await.extend(&suspects);
        Ok(Fact::Checked(suspects.iter().map(PackId::to_string).collect()))
    }

    pub(super) async fn conclude(&self, runner: &JobContext) -> Result<Fact> {
        let job = verify_job(runner)?;
        let mut suspects = self.suspects.lock().await.clone();
        for pack in job.checkpoint.iter().flat_map(|checkpoint| &checkpoint.suspects) {
            suspects.insert(pack.parse()?);
        }
        let read_only =
            runner.context.meta.view(|state| state.repositories.get(&job.spec.repository).is_some_and(|r| r.read_only));
        let stamp = (!read_only).then_some(Stamp { checked_ms: job.times.created, verified: completed_pass(&job) });
        let inventory = Arc::clone(&*self.inventory.lock().await);
        let examiner = BackendExaminer { runner, repaired: &self.repaired, job: &job, unavailable: Mutex::default() };
        let rechecked = runner.context.meta.view(|state| remembered::rechecked_by(state, &job, read_only));
        let repository = runner.open(Key::Conclude, job.spec.repository).await?;
        // The conclusion deletes the marks of snapshots that are gone.
        wrong_rows::learn_lost(&runner.context, job.spec.repository, &repository).boxed().await?;
        let Conclusion { mut report, databases, was_refused, .. } =
            repository.conclusion(&inventory, suspects, &examiner, stamp).await?;
        crate::log::verified(&runner.context, job.id, &databases).await?;
        if read_only {
            report.warnings.push("The repository is READ ONLY, so it does not record this result. Only this cluster remembers the damage, if any".to_owned());
        }
        if report.damaged_objects > 0 {
            let unavailable = examiner.unavailable.into_inner().into_iter().take(MAX_NAMED_BACKENDS);
            let warn = |(source, error)| format!("{source} may have the missing files, but failed: {error}");
            report.warnings.extend(unavailable.map(warn));
        }
        let repaired = self.repaired.lock().await.len() as u64;
        let result = result::of(report, repaired);
        let found =
            if read_only || was_refused { remembered::of_result(repository.layout(), &result) } else { Vec::new() };
        let rechecked = if was_refused { Vec::new() } else { rechecked };
        if let Some(change) = runner.context.meta.view(|state| remembered::change(state, job.id, found, rechecked)) {
            runner.context.meta.propose(change).await?;
        }
        if let Some(change) = runner.context.meta.view(|state| read_back(state, &job, &databases)) {
            runner.context.propose(change).await?;
        }
        Ok(Fact::Concluded(result))
    }
}

fn completed_pass(job: &VerifyJob) -> Option<Verified> {
    job.completed_cycle().map(|cycle| Verified { since_ms: cycle.since_ms, committed_ms: cycle.committed_ms })
}

/// The log entry that says which of this cluster's databases have been read back.
fn read_back(state: &State, job: &VerifyJob, databases: &[DatabaseRead]) -> Option<Extension> {
    let intact =
        databases.iter().filter(|one| one.cluster_id == state.cluster_id && one.read_bytes > 0 && !one.is_damaged);
    let ids = Vec::from_iter(intact.map(|one| DbId(one.database_id)));
    (state.rules >= CLAIMS && job.spec.mode != VerifyMode::Quick && !ids.is_empty())
        .then_some(Extension::Evidence(EvidenceChange::ReadBack(ids)))
}

fn verify_job(runner: &JobContext) -> Result<VerifyJob> {
    runner.context.meta.view(|state| state.verifications.get(&runner.id).cloned()).ok_or_else(|| gone(runner.id))
}

fn all_backends(runner: &JobContext) -> Vec<BackendId> {
    runner.context.meta.view(|state| state.backends.keys().copied().collect())
}

async fn check_on(
    runner: &JobContext,
    job: &VerifyJob,
    key: Key,
    backend: BackendId,
    work: v1::CheckPacks,
) -> Result<v1::PacksChecked> {
    let (storage, repository) = runner.storage(key, job.spec.repository, backend)?;
    let work = Work::CheckPacks(v1::CheckPacks { storage: Some(storage), repository, ..work });
    // Make the task id unique, because a backend would answer a repeated id with its cached result.
    let id = format!("{}/{}", key.name_of(job.id), runner.context.backends.unique());
    match runner.send(key, backend, id, work).await? {
        Some(Output::PacksChecked(checked)) => Ok(checked),
        other => Err(unexpected(backend, "CheckPacks", other.as_ref())),
    }
}

/// Builds a check task, without its storage and repository fields.
fn work(check: PackCheck, packs: &[PackContents], damage: &[PackDamage]) -> Result<v1::CheckPacks> {
    let encoding = |error| Error::bug(format!("encode a list of packs: {error}"));
    Ok(v1::CheckPacks {
        check: check.into(),
        packs: serde_json::to_string(packs).map_err(encoding)?,
        damage: serde_json::to_string(damage).map_err(encoding)?,
        ..v1::CheckPacks::default()
    })
}

/// Diagnoses packs that failed their check, on any backend. A repair then asks each backend in turn for the lost data.
struct BackendExaminer<'a> {
    runner: &'a JobContext,
    repaired: &'a Mutex<BTreeSet<PackId>>,
    job: &'a VerifyJob,
    unavailable: Mutex<BTreeMap<String, Error>>,
}

impl Examiner for BackendExaminer<'_> {
    fn examine(&self, packs: Vec<PackContents>) -> BoxFuture<'_, Result<Vec<PackDamage>>> {
        let batches = batches::split(packs, EXAMINATIONS, |pack| (0, pack.blobs.len())).into_iter().enumerate();
        let tasks: Vec<_> = batches.map(|(number, packs)| self.examine_batch(number, packs).boxed()).collect();
        stream::iter(tasks).buffer_unordered(EXAMINATIONS).try_concat().boxed()
    }
}

impl BackendExaminer<'_> {
    async fn examine_batch(&self, number: usize, mut packs: Vec<PackContents>) -> Result<Vec<PackDamage>> {
        let mut backends = all_backends(self.runner);
        let first = number % backends.len().max(1);
        backends.rotate_left(first);
        let mut damage = self.diagnose(&backends, &packs).await?;
        if self.job.spec.mode != VerifyMode::Repair {
            return Ok(damage);
        }
        let mut healed: BTreeSet<PackId> = damage.iter().map(|found| found.pack).collect();
        for backend in backends {
            packs.retain(|pack| damage.iter().any(|found| found.pack == pack.id));
            if packs.is_empty() {
                break;
            }
            match self.run(backend, PackCheck::Repair, &packs, &damage).await {
                Ok(remaining) => damage = remaining,
                Err(error) => {
                    self.unavailable.lock().await.insert(format!("Backend {backend}"), error);
                    // The backend may have rewritten some packs before it failed.
                    damage = self.diagnose(&all_backends(self.runner), &packs).await?;
                }
            }
        }
        let damage = self.repair_from_copies(number, &packs, damage).await?;
        healed.retain(|pack| damage.iter().all(|found| found.pack != *pack));
        self.repaired.lock().await.extend(healed);
        Ok(damage)
    }

    /// Looks for the lost blobs in every other repository, since a copy keeps the ids of its packs.
    async fn repair_from_copies(
        &self,
        turn: usize,
        packs: &[PackContents],
        mut damage: Vec<PackDamage>,
    ) -> Result<Vec<PackDamage>> {
        let (context, target) = (&self.runner.context, self.job.spec.repository);
        let (backends, mut others) =
            (context.live_backends().await, context.meta.view(|state| state.repositories.clone()));
        others.remove(&target);
        let mut others: Vec<_> = others.into_values().collect();
        others.sort_by_key(|other| context.backends.repository_fault(other.id).is_some());
        for other in others {
            let name = format!("Repository {}", other.name);
            if damage.is_empty() || backends.is_empty() || self.unavailable.lock().await.contains_key(&name) {
                continue;
            }
            let route = Route { context, job: self.job.id, source: other.id, target };
            match route.repair(backends[turn % backends.len()], packs, &damage).await {
                Ok(remaining) => damage = remaining,
                Err(error) => {
                    self.unavailable.lock().await.insert(name, error);
                    damage = self.diagnose(&backends, packs).await?;
                }
            }
        }
        Ok(damage)
    }

    /// Diagnoses the packs on the first of `backends` that responds.
    async fn diagnose(&self, backends: &[BackendId], packs: &[PackContents]) -> Result<Vec<PackDamage>> {
        let mut outcome = Err(Error::unavailable("no backend is alive to read the packs; see SHOW BACKENDS"));
        for backend in backends.iter().filter(|backend| self.runner.context.backends.alive(**backend)) {
            outcome = self.run(*backend, PackCheck::Diagnose, packs, &[]).await;
            if !outcome.as_ref().is_err_and(|error| error.kind().is_transient()) {
                break;
            }
        }
        outcome
    }

    async fn run(
        &self,
        backend: BackendId,
        check: PackCheck,
        packs: &[PackContents],
        damage: &[PackDamage],
    ) -> Result<Vec<PackDamage>> {
        let checked = check_on(self.runner, self.job, Key::Conclude, backend, work(check, packs, damage)?).await?;
        serde_json::from_str(&checked.damage)
            .map_err(|error| Error::bug(format!("read the damage that backend {backend} reported: {error}")))
    }
}

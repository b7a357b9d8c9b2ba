//! BACKUP. [`submit`] turns a request into a job, [`plan`] decides its steps without I/O, clock or randomness, and `kind`
//! runs them.
//!
//! PENDING -> SNAPSHOTING -> UPLOAD_SNAPSHOT -> UPLOADING -> SAVE_META -> UPLOAD_INFO -> FINISHED, or CANCELLED from
//! any state. A plan either proposes one change or starts tasks, and omits tasks that already run. It is therefore
//! enough to plan after each event, and harmless to plan twice.
//!
//! Only tablets with a version above 1 have files. Each is hard-linked on two replicas ([`LINKS`](crate::job::links::LINKS)) and uploaded from
//! the less loaded backend. If that backend fails, stays down, or stalls while the repository is reachable, the tablet
//! moves to a new part on the other one, whose snapshot is unaffected by later loads and compactions. If no replica is
//! left, the job fails with an error that names the tablet.
//!
//! Partitions that are carried over from a base unchanged are neither linked nor uploaded.
//!
//! A leader crash loses only in-memory state. The next leader repeats the snapshot tasks, which find the existing
//! links, and resumes the parts that are not recorded as done. If the job fails, its uploads stay for the next one (`continued`).

mod backend_tasks;
pub(crate) mod bases;
pub mod boundaries;
pub(crate) mod commit;
mod continued;
pub mod estimate;
pub(crate) mod kind;
pub(crate) mod label;
mod leased_bases;
mod linking;
pub(crate) mod loss;
mod replicas;
mod repository_tasks;
pub(crate) mod row_counts;
pub mod snapshot;
pub mod submit;
pub(crate) mod sweeps;
pub(crate) mod tally;

use crate::job::action::{Action, Key, Task};
use crate::job::cluster_status::{AWAIT_HOLDER_MS, Facts, GIVE_UP_AFTER_MS, Health};
use crate::job::common::{self, Allowance};
use crate::job::links::Links;
use crate::job::runtime_state::{Memory, Readiness};
use coffer_fe_meta::catalog::job::{BackupJob, BackupState, ManifestPart, Sweep, UploadPart};
use coffer_fe_meta::catalog::table::Tablet;
use coffer_fe_meta::command::{Command, Counts};
use coffer_proto::ids::{BackendId, TabletId};
use coffer_stdx::Error;
use replicas::{Choice, Load, ReplicaSelector};
use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

/// Maximum tablets per upload task, and so per manifest part. Each task has a fixed cost of a dozen requests and some
/// fsyncs; this many tablets of a few small files roughly fill a pack.
pub const UPLOAD_BATCH: usize = 2_000;
/// Maximum bytes per upload task, unless one tablet is larger. Bounds what is re-sent when another backend takes over.
const UPLOAD_BYTES: u64 = 32 << 30;
/// How long a job must run before it removes the hard links of uploaded parts early. A short job pins little disk space
/// (only files compacted meanwhile), and unlinking many small files slows concurrent uploads.
const UNLINK_AFTER_S: u64 = 60;

/// Delay from a cancelled job's cleanup to the first sweep, which deletes objects that late uploads left behind.
const SWEEP_AFTER_MS: u64 = 10 * 60_000;
/// Interval between further sweeps while a cancelled job may still have objects in the repository.
const SWEEP_AGAIN_MS: u64 = 60 * 60_000;

pub fn plan(job: &BackupJob, memory: &Memory, facts: &Facts) -> Vec<Action> {
    if job.state.is_over() {
        return clean_up(job, memory, facts);
    }
    let allowance = Allowance { job: job.id, timeout_s: job.timeout_s, used_ms: job.used_ms };
    // The `__info_` object may have been written before a restart, so try the commit once before applying the timeout.
    let is_committing = matches!(job.state, BackupState::UploadInfo { .. }) && !memory.has_failed(Key::Info);
    let wake = match common::supervise(allowance, || format!("backup job with label {}", job.label), memory, facts) {
        _ if is_committing && memory.fatal.is_none() && facts.now_ms >= facts.deadline(job.timeout_s) => Vec::new(),
        ControlFlow::Break(proposal) => return proposal,
        ControlFlow::Continue(wake) => wake,
    };
    let mut actions = match &job.state {
        BackupState::Pending => advance(job, facts, BackupState::Snapshoting, None),
        BackupState::Snapshoting => make_snapshots(job, memory, facts),
        BackupState::UploadSnapshot { holders } => advance(job, facts, after_snapshots(job, holders, memory), None),
        BackupState::Uploading { parts } => upload(job, parts, memory, facts),
        BackupState::SaveMeta { manifests } => match &memory.meta {
            Some(meta) => {
                let to = BackupState::UploadInfo { manifests: manifests.clone(), meta: meta.clone() };
                advance(job, facts, to, None)
            }
            None => run_on_frontend(Key::Meta, memory, facts),
        },
        BackupState::UploadInfo { .. } if memory.done.contains(&Key::Info) => {
            advance(job, facts, BackupState::Finished, None)
        }
        BackupState::UploadInfo { .. } => run_on_frontend(Key::Info, memory, facts),
        BackupState::Finished | BackupState::Cancelled => Vec::new(),
    };
    if !matches!(actions.first(), Some(Action::Propose(_))) {
        actions.extend(wake);
    }
    for action in &mut actions {
        if let Action::Propose(Command::AdvanceBackup { passed_over, .. }) = action {
            *passed_over = memory.passed_over();
        }
    }
    actions
}

fn advance(job: &BackupJob, facts: &Facts, to: BackupState, counts: Option<Counts>) -> Vec<Action> {
    let from = job.state.name().to_owned();
    vec![Action::Propose(Command::AdvanceBackup {
        job: job.id,
        from,
        to,
        counts,
        now_ms: facts.now_ms,
        passed_over: Vec::new(),
    })]
}

fn run_on_frontend(key: Key, memory: &Memory, facts: &Facts) -> Vec<Action> {
    let mut actions = Vec::new();
    common::start(memory, facts, Task { key, backend: None, tablets: Vec::new() }, &mut actions);
    actions
}

/// The tablets whose files are backed up, with their pinned versions.
fn tablets(job: &BackupJob) -> impl Iterator<Item = (&Tablet, u64)> {
    job.loaded_partitions()
        .flat_map(|(_, partition)| partition.tablets.iter().map(|tablet| (tablet, partition.visible_version)))
}

/// Like [`tablets`], without those that are carried over.
fn tablets_to_upload<'a>(job: &'a BackupJob, memory: &'a Memory) -> impl Iterator<Item = (&'a Tablet, u64)> {
    job.loaded_partitions()
        .filter(|(_, partition)| !memory.carried.partitions.contains(&partition.id.0))
        .flat_map(|(_, partition)| partition.tablets.iter().map(|tablet| (tablet, partition.visible_version)))
}

fn after_snapshots(job: &BackupJob, holders: &[(BackendId, Vec<TabletId>)], memory: &Memory) -> BackupState {
    let held: usize = holders.iter().map(|(_, tablets)| tablets.len()).sum();
    if held + memory.carried.totals.tablets as usize != tablets(job).count() {
        // Only the previous leader knew what it would carry over.
        return BackupState::Snapshoting;
    }
    let mut parts = parts_of(holders, &memory.links);
    parts.extend(memory.carried.as_part());
    BackupState::Uploading { parts }
}

fn make_snapshots(job: &BackupJob, memory: &Memory, facts: &Facts) -> Vec<Action> {
    match linking::plan(job, memory, facts) {
        Ok(Some(actions)) => actions,
        Ok(None) => {
            let to = BackupState::UploadSnapshot { holders: assign_uploads(job, memory, facts) };
            advance(job, facts, to, Some(memory.carried.added_to(memory.counts)))
        }
        Err(error) => common::cancel(job.id, &error, facts.now_ms),
    }
}

/// Assigns each tablet's upload to a backend with its snapshot, preferring live ones with the fewest assigned bytes.
fn assign_uploads(job: &BackupJob, memory: &Memory, facts: &Facts) -> Vec<(BackendId, Vec<TabletId>)> {
    let mut holders: BTreeMap<BackendId, (u64, Vec<TabletId>)> = BTreeMap::new();
    for (tablet, _) in tablets_to_upload(job, memory) {
        let busy = |backend: &BackendId| holders.get(backend).map_or(0, |(bytes, _)| *bytes);
        let links = memory.links.of(tablet.id).iter();
        let Some(best) =
            links.min_by_key(|backend| (!facts.up(**backend), memory.stalled.is_cut_off(**backend), busy(backend)))
        else {
            continue;
        };
        let (bytes, tablets) = holders.entry(*best).or_default();
        // Add 1, because an empty tablet still costs some work.
        *bytes += 1 + memory.links.bytes(tablet.id);
        tablets.push(tablet.id);
    }
    holders.into_iter().map(|(backend, (_, tablets))| (backend, tablets)).collect()
}

/// Splits the assignments into size-limited parts, numbered from 1 in backend order.
fn parts_of(holders: &[(BackendId, Vec<TabletId>)], links: &Links) -> BTreeMap<u32, UploadPart> {
    let parts = holders.iter().flat_map(|(backend, tablets)| {
        batches(tablets, links).map(|batch| UploadPart { backend: *backend, tablets: batch.to_vec(), done: None })
    });
    (1..).zip(parts).collect()
}

/// Splits tablets into batches of at most [`UPLOAD_BATCH`] tablets and, where sizes are known, [`UPLOAD_BYTES`].
fn batches<'a>(mut rest: &'a [TabletId], links: &'a Links) -> impl Iterator<Item = &'a [TabletId]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = rest.iter().take(UPLOAD_BATCH).take_while(|tablet| {
            bytes += links.bytes(**tablet);
            bytes <= UPLOAD_BYTES
        });
        let batch;
        (batch, rest) = rest.split_at(fits.count().max(1).min(rest.len()));
        (!batch.is_empty()).then_some(batch)
    })
}

fn upload(job: &BackupJob, parts: &BTreeMap<u32, UploadPart>, memory: &Memory, facts: &Facts) -> Vec<Action> {
    let record = |(part, manifest): (&u32, &ManifestPart)| {
        let open = parts.get(part).is_some_and(|part| part.done.is_none());
        let command = Command::UploadDone { job: job.id, part: *part, manifest: manifest.clone() };
        open.then_some(Action::Propose(command))
    };
    let recorded: Vec<Action> = memory.uploaded.iter().filter_map(record).collect();
    if !recorded.is_empty() {
        return recorded;
    }
    if parts.values().all(|part| part.done.is_some()) {
        let manifests = parts.values().filter_map(|part| part.done.clone()).collect();
        return advance(job, facts, BackupState::SaveMeta { manifests }, None);
    }
    match reassign_parts(job, parts, memory, facts) {
        Ok(Some(parts)) => advance(job, facts, BackupState::Uploading { parts }, None),
        Ok(None) => run_uploads(job, parts, memory, facts),
        Err(error) => common::cancel(job.id, &error, facts.now_ms),
    }
}

/// Whether an upload part must be reassigned: its backend was removed, stays down, has a bad replica of one of the
/// tablets, or is stalled although this frontend can reach the repository.
fn must_move(number: u32, part: &UploadPart, memory: &Memory, facts: &Facts) -> bool {
    let task = memory.tasks.get(&Key::Upload(number));
    match facts.health(part.backend) {
        Health::Gone => true,
        _ if memory.stalled.stays_cut_off(part.backend, facts.now_ms) => true,
        // Moving would re-send what the backend already uploaded, so allow time for a restart.
        Health::Down { for_ms, .. } if task.is_some_and(|task| task.stored > 0) => *for_ms >= GIVE_UP_AFTER_MS,
        Health::Down { for_ms, .. } => *for_ms >= memory.timeouts.move_after_ms,
        Health::Up => {
            let is_stalled = !facts.repository_away && memory.stalled.loses_work(part.backend, facts.now_ms);
            let is_bad = |tablet: &TabletId| memory.bad.contains_key(&(*tablet, part.backend));
            is_stalled && task.is_none_or(|task| !task.running)
                || !memory.bad.is_empty() && part.tablets.iter().any(is_bad)
        }
    }
}

/// Whether a backend that may hold the tablet's snapshot is down but still within its grace period.
fn may_return(tablet: &Tablet, memory: &Memory, facts: &Facts) -> bool {
    let away = |backend| matches!(facts.health(backend), Health::Down { for_ms, .. } if *for_ms < AWAIT_HOLDER_MS);
    tablet.replicas.iter().any(|backend| away(*backend) && !memory.bad.contains_key(&(tablet.id, *backend)))
}

/// Reassigns the tablets of parts that `must_move` to other replicas. Returns the new parts; `None` if nothing moves.
fn reassign_parts(
    job: &BackupJob,
    parts: &BTreeMap<u32, UploadPart>,
    memory: &Memory,
    facts: &Facts,
) -> Result<Option<BTreeMap<u32, UploadPart>>, Error> {
    let lost: Vec<u32> = parts
        .iter()
        .filter(|(number, part)| part.done.is_none() && must_move(**number, part, memory, facts))
        .map(|(number, _)| *number)
        .collect();
    if lost.is_empty() {
        return Ok(None);
    }
    let all: BTreeMap<TabletId, (&Tablet, u64)> = tablets(job).map(|(t, version)| (t.id, (t, version))).collect();
    let able = ReplicaSelector::new(memory, facts);
    let mut stay = parts.clone();
    let mut load = Load::new();
    let mut homes: BTreeMap<BackendId, Vec<TabletId>> = BTreeMap::new();
    for number in lost {
        let Some(part) = stay.get_mut(&number) else { continue };
        let (mut go, mut wait) = (Vec::new(), Vec::new());
        let is_stalled = |backend| memory.stalled.avoids(backend, facts.now_ms);
        for tablet in &part.tablets {
            let Some((known, version)) = all.get(tablet) else { continue };
            let serves = facts.up(part.backend) && !memory.bad.contains_key(&(*tablet, part.backend));
            if serves && !is_stalled(part.backend) {
                wait.push(*tablet);
                continue;
            }
            match able.choose(known, *version, &load) {
                // Do not move a tablet between two stalled backends.
                Choice::Take(backend) if backend != part.backend && !(serves && is_stalled(backend)) => {
                    *load.entry(backend).or_default() += 1;
                    go.push((*tablet, backend));
                }
                Choice::Take(_) | Choice::Wait => wait.push(*tablet),
                Choice::Never(_) if may_return(known, memory, facts) => wait.push(*tablet),
                Choice::Never(error) => return Err(error),
            }
        }
        if go.is_empty() {
            continue;
        }
        // A part number stands for a fixed set of tablets, so the remaining tablets get a new number too.
        if let Some(UploadPart { backend, .. }) = stay.remove(&number) {
            homes.entry(backend).or_default().extend(wait);
        }
        for (tablet, backend) in go {
            homes.entry(backend).or_default().push(tablet);
        }
    }
    if homes.is_empty() {
        return Ok(None);
    }
    let next = parts.keys().last().map_or(1, |last| last + 1);
    let homes: Vec<(BackendId, Vec<TabletId>)> = homes.into_iter().collect();
    stay.extend(parts_of(&homes, &memory.links).into_iter().map(|(number, part)| (next + number - 1, part)));
    Ok(Some(stay))
}

fn run_uploads(job: &BackupJob, parts: &BTreeMap<u32, UploadPart>, memory: &Memory, facts: &Facts) -> Vec<Action> {
    let mut actions = Vec::new();
    // Stop the tasks of finished or replaced parts, even if not running, so that their errors are no longer shown.
    let over = |number| parts.get(number).is_none_or(|part| part.done.is_some());
    let left = memory.tasks.keys().filter(|key| matches!(key, Key::Upload(number) if over(number)));
    actions.extend(left.map(|key| Action::Stop(*key)));
    let open = parts.iter().filter(|(_, part)| part.done.is_none()).map(|(number, part)| (*number, part));
    let unmade = |part: &UploadPart| part.tablets.iter().any(|id| !memory.links.has(*id, part.backend));
    let mut missing: BTreeMap<BackendId, Vec<TabletId>> = BTreeMap::new();
    let mut running = memory.running_by_backend();
    for (number, part) in open {
        match facts.health(part.backend) {
            Health::Up => {}
            Health::Down { for_ms, .. } => {
                let limits = [memory.timeouts.move_after_ms, GIVE_UP_AFTER_MS, AWAIT_HOLDER_MS];
                let left = limits.into_iter().find_map(|limit| limit.checked_sub(*for_ms).filter(|left| *left > 0));
                actions.push(Action::WakeAt(facts.now_ms + left.unwrap_or(memory.timeouts.move_after_ms)));
                continue;
            }
            Health::Gone => continue,
        }
        let key = Key::Upload(number);
        let running = running.entry(part.backend).or_default();
        match memory.readiness(key, facts.now_ms) {
            Readiness::Running | Readiness::Done => continue,
            Readiness::After(at) => {
                actions.push(Action::WakeAt(at));
                continue;
            }
            Readiness::Ready if *running >= common::TASKS_PER_BACKEND => continue,
            Readiness::Ready => *running += 1,
        }
        if unmade(part) {
            // A tablet whose replica on this backend is bad waits for `reassign_parts` to move it.
            let ours = part.tablets.iter().filter(|id| !memory.links.has(**id, part.backend));
            let ours = ours.filter(|id| !memory.bad.contains_key(&(**id, part.backend)));
            actions.push(Action::WakeAt(facts.now_ms + memory.timeouts.move_after_ms));
            missing.entry(part.backend).or_default().extend(ours);
            continue;
        }
        let tablets = part.tablets.iter().map(|tablet| (*tablet, 0)).collect();
        actions.push(Action::Start(Task { key, backend: Some(part.backend), tablets }));
    }
    unlink_uploaded(parts, memory, facts, &mut actions);
    missing.retain(|_, tablets| !tablets.is_empty());
    if missing.is_empty() {
        return actions;
    }
    let versions: HashMap<TabletId, u64> = tablets(job).map(|(tablet, version)| (tablet.id, version)).collect();
    for (backend, ids) in missing {
        let tablets = ids.into_iter().filter_map(|id| Some((id, *versions.get(&id)?)));
        linking::start_task(backend, tablets, memory, facts, &mut actions);
    }
    actions
}

/// Removes the hard links of finished upload parts, one part at a time because it is not urgent.
fn unlink_uploaded(parts: &BTreeMap<u32, UploadPart>, memory: &Memory, facts: &Facts, actions: &mut Vec<Action>) {
    let mut recorded = parts.iter().filter(|(_, part)| part.done.is_some());
    let Some((number, part)) = recorded.find(|(number, _)| !memory.done.contains(&Key::Unlink(**number))) else {
        return;
    };
    let due = facts.deadline(UNLINK_AFTER_S);
    if facts.now_ms < due {
        return actions.push(Action::WakeAt(due));
    }
    let tablets = || part.tablets.iter().map(|tablet| (*tablet, 0)).collect();
    let key = Key::Unlink(*number);
    common::start_with(memory, facts, key, || Task { key, backend: None, tablets: tablets() }, actions);
}

/// Cleans up an ended job: stops tasks, releases its snapshots on the backends, deletes a cancelled job's objects, then
/// records completion. Later sweeps repeat the deletion until no more objects can appear.
fn clean_up(job: &BackupJob, memory: &Memory, facts: &Facts) -> Vec<Action> {
    let mut actions = Vec::new();
    if job.cleaned {
        return actions;
    }
    let clear = common::stop_tasks(memory, &mut actions);
    let released = common::release(memory, facts, &mut actions);
    // Delete objects only after the release has stopped all uploads, or late ones would be missed.
    let mut removed = job.state == BackupState::Finished;
    if !removed && clear && released {
        removed = memory.done.contains(&Key::Leftovers);
        let task = Task { key: Key::Leftovers, backend: None, tablets: Vec::new() };
        common::start(memory, facts, task, &mut actions);
    }
    if clear && released && removed {
        let next = next_sweep(job, memory, facts);
        return vec![Action::Propose(match next == job.sweep {
            true => Command::JobCleaned { job: job.id },
            false => Command::PlanSweep { job: job.id, sweep: next },
        })];
    }
    actions
}

/// When to next delete the objects that a cancelled job left in the repository.
fn next_sweep(job: &BackupJob, memory: &Memory, facts: &Facts) -> Sweep {
    // A backend that seems down may only be partitioned from this frontend and still be uploading.
    let in_doubt = memory.has_failed(Key::Leftovers) || facts.backends.values().any(|health| *health != Health::Up);
    match job.sweep {
        _ if job.state != BackupState::Cancelled => job.sweep,
        Sweep::No => Sweep::At(facts.now_ms + SWEEP_AFTER_MS),
        Sweep::At(at) if at > facts.now_ms => job.sweep,
        Sweep::At(_) if in_doubt => Sweep::At(facts.now_ms + SWEEP_AGAIN_MS),
        Sweep::At(_) | Sweep::Over => Sweep::Over,
    }
}

#[cfg(test)]
mod tests;

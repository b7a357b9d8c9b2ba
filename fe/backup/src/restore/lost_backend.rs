//! Handles a backend that is lost during a restore: its replicas move to other backends or are abandoned. Pure.
//!
//! A removed backend counts as lost at once, an unresponsive one after `move_after_ms`. Its tablets move to the least
//! loaded live backends that have room and do not hold them; a bucket of a colocation group moves as a whole. From COMMIT,
//! the job first returns to DOWNLOADING. If no backend can take a replica, it is abandoned after [`GIVE_UP_AFTER_MS`]. If it
//! is a tablet's last, the job fails with an error that names the tablet.
//!
//! A backend that is stalled or cut off while others can transfer (`stalled_backend`) is replaced in the same way. A
//! replica that cannot move is abandoned and repaired from the others after the restore; for a last replica, the job
//! waits.

use crate::job::action::{Action, Key};
use crate::job::cluster_status::{Facts, GIVE_UP_AFTER_MS, Health};
use crate::job::common;
use crate::job::placement::Placement;
use crate::job::runtime_state::Memory;
use coffer_fe_meta::catalog::job::{RestoreJob, RestoreState};
use coffer_fe_meta::catalog::table::FIRST_VERSION;
use coffer_fe_meta::command::Command;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// A backend must have room for this multiple of a moved tablet's estimated size.
const SIZE_MARGIN: u64 = 2;

/// Returns a proposal that replaces a lost backend, if one is due. Adds wake-ups for later checks to `wake`.
pub(crate) fn replace(
    job: &RestoreJob,
    memory: &Memory,
    placement: &Placement,
    facts: &Facts,
    wake: &mut Vec<Action>,
) -> Option<Vec<Action>> {
    let move_replicas = |from, to: Vec<_>| match job.state == RestoreState::Commit && !to.is_empty() {
        true => super::back_to_downloading(job, memory, placement),
        false => vec![Action::Propose(Command::MoveReplicas { job: job.id, from, to })],
    };
    let (situation, move_after_ms) = (Situation { job, memory, placement, facts }, memory.timeouts.move_after_ms);
    for backend in &placement.homes {
        let (away_ms, cause) = match facts.health(*backend) {
            Health::Up => continue,
            Health::Gone => (u64::MAX, format!("backend {backend} left the cluster")),
            // A backend that gets only empty tablets has no tasks, so the job does not need it to be up.
            Health::Down { .. } if !placement.by_backend.contains_key(backend) => continue,
            Health::Down { for_ms, cause } => (*for_ms, cause.clone()),
        };
        let limit = if away_ms < move_after_ms { move_after_ms } else { GIVE_UP_AFTER_MS };
        if away_ms < limit {
            wake.push(Action::WakeAt(facts.now_ms.saturating_add(limit - away_ms)));
        }
        if away_ms < move_after_ms {
            continue;
        }
        match take_over(&situation, *backend, away_ms >= GIVE_UP_AFTER_MS, |_| true) {
            Takeover::MoveTo(to) => return Some(move_replicas(*backend, to)),
            Takeover::Wait => {}
            Takeover::Impossible(tablet) => {
                let text = format!("no replica of tablet {tablet} is left and no other backend can take it: {cause}");
                return Some(common::cancel(job.id, &Error::unavailable(text), facts.now_ms));
            }
        }
    }
    // In a general outage some backends stall first, so do not move replicas to, or rely on, any that failed recently.
    let reaches = |backend: BackendId| facts.up(backend) && !memory.stalled.is_suspect(backend, facts.now_ms);
    let can_copy = |task: u32| {
        memory.failures(Key::Download(task)) == 0
            && placement.is_covered(task, |other| reaches(placement.backend(other)))
    };
    let is_stuck = |backend: BackendId| {
        let RestoreState::Downloading { done } = &job.state else { return false };
        let mut parts = (1..).zip(&placement.parts).filter(|(_, part)| part.backend == backend && !part.void);
        !facts.repository_away && parts.any(|(number, _)| done.binary_search(&number).is_err() && !can_copy(number))
    };
    let is_stalled = |backend: BackendId| match facts.up(backend) {
        true => memory.stalled.loses_work(backend, facts.now_ms) && is_stuck(backend),
        false => memory.stalled.stays_cut_off(backend, facts.now_ms),
    };
    let cut_off = placement.by_backend.keys().filter(|backend| is_stalled(**backend));
    cut_off.copied().find_map(|backend| match take_over(&situation, backend, true, reaches) {
        Takeover::MoveTo(to) => Some(move_replicas(backend, to)),
        Takeover::Wait | Takeover::Impossible(_) => None,
    })
}

/// The inputs of a plan.
struct Situation<'a> {
    job: &'a RestoreJob,
    memory: &'a Memory,
    placement: &'a Placement,
    facts: &'a Facts,
}

enum Takeover {
    MoveTo(Vec<(TabletId, BackendId)>),
    /// The backend may come back.
    Wait,
    /// The lost backend has the last usable replica of this tablet, and no other backend can take it.
    Impossible(TabletId),
}

/// Picks new backends for a lost backend's tablets. `able` returns whether a backend has, or can get, the files.
fn take_over(
    &Situation { job, memory, placement, facts }: &Situation<'_>,
    lost: BackendId,
    for_good: bool,
    able: impl Fn(BackendId) -> bool,
) -> Takeover {
    let takes = |backend: &BackendId| facts.up(*backend) && !facts.leaving.contains(backend) && able(*backend);
    let successors = facts.backends.keys().copied().filter(|backend| *backend != lost && takes(backend));
    let mut successors = BTreeMap::from_iter(successors.map(|id| (id, Successor::of(job, memory, placement, id))));
    let tablet_bytes = estimated_tablet_bytes(job, placement, lost).saturating_mul(SIZE_MARGIN);
    let (mut to, mut given_up, mut of_bucket) = (Vec::new(), false, BTreeMap::new());
    let partitions = job
        .targets
        .iter()
        .flat_map(|target| target.table.partitions.values().map(|partition| (target.table.group(), partition)));
    for (group, partition) in partitions {
        let bytes = if partition.visible_version > FIRST_VERSION { tablet_bytes } else { 0 };
        for (bucket, tablet) in partition.tablets.iter().enumerate() {
            let replicas = job.replicas(tablet);
            if !replicas.contains(&lost) {
                continue;
            }
            let is_last = !replicas.iter().any(|other| *other != lost && able(*other));
            let choose = || {
                let free = successors.iter().filter(|(backend, _)| !replicas.contains(backend));
                let best = free.min_by_key(|(_, one)| (bytes.saturating_sub(one.room), one.tablets));
                // A full disk would fail the job, which can do without any replica but the last.
                best.filter(|(_, one)| is_last || one.room >= bytes).map(|(backend, _)| *backend)
            };
            let chosen = match group {
                Some(group) => *of_bucket.entry((group, bucket, replicas.clone())).or_insert_with(choose),
                None => choose(),
            };
            match chosen.and_then(|backend| Some((backend, successors.get_mut(&backend)?))) {
                Some((backend, successor)) => {
                    (successor.tablets, successor.room) = (successor.tablets + 1, successor.room.saturating_sub(bytes));
                    to.push((tablet.id, backend));
                }
                None if !for_good => given_up = true,
                None if is_last => return Takeover::Impossible(tablet.id),
                None => {}
            }
        }
    }
    if given_up {
        return Takeover::Wait;
    }
    to.sort_unstable();
    Takeover::MoveTo(to)
}

/// A backend that can take replicas.
struct Successor {
    /// The job's tablets on it.
    tablets: usize,
    /// Its free space, without what it has yet to download.
    room: u64,
}

impl Successor {
    fn of(job: &RestoreJob, memory: &Memory, placement: &Placement, backend: BackendId) -> Successor {
        let is_open = |number: &u32| match &job.state {
            RestoreState::Downloading { done } => done.binary_search(number).is_err(),
            state => *state != RestoreState::Commit,
        };
        let own = Vec::from_iter((1..).zip(&placement.parts).filter(|(_, part)| part.backend == backend && !part.void));
        let open: usize = own.iter().filter(|(number, _)| is_open(number)).map(|(_, part)| part.tablets.len()).sum();
        let coming = estimated_tablet_bytes(job, placement, backend).saturating_mul(open as u64);
        Successor {
            tablets: own.iter().map(|(_, part)| part.tablets.len()).sum(),
            room: memory.room.get(&backend).map_or(u64::MAX, |room| room.saturating_sub(coming)),
        }
    }
}

/// The average size of the tablets on a backend, or of all if that is more. The job records no size of a single tablet.
fn estimated_tablet_bytes(job: &RestoreJob, placement: &Placement, backend: BackendId) -> u64 {
    let share = job.shares.iter().find(|(of, _)| *of == backend).map_or(0, |(_, bytes)| *bytes);
    let average = |bytes: u64, tablets: usize| bytes.div_ceil(tablets.max(1) as u64);
    let own = average(share, placement.by_backend.get(&backend).map_or(0, Vec::len));
    own.max(average(job.bytes, placement.by_backend.values().map(Vec::len).sum()))
}

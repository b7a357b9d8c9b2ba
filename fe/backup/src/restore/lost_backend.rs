//! Handles a backend that is lost during a restore: its replicas move to other backends or are abandoned. Pure.
//!
//! A removed backend counts as lost at once, an unresponsive one after `move_after_ms`. Its tablets move to the least
//! loaded live backends that do not hold them. If there is none, or the downloads have ended, the replica is abandoned
//! after [`GIVE_UP_AFTER_MS`]. If it is a tablet's last replica, the job fails with an error that names the tablet.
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
use coffer_fe_meta::command::Command;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// Returns a proposal that replaces a lost backend, if one is due. Adds wake-ups for later checks to `wake`.
pub(crate) fn replace(
    job: &RestoreJob,
    memory: &Memory,
    placement: &Placement,
    facts: &Facts,
    wake: &mut Vec<Action>,
) -> Option<Vec<Action>> {
    let move_replicas = |from, to| vec![Action::Propose(Command::MoveReplicas { job: job.id, from, to })];
    let move_after_ms = memory.timeouts.move_after_ms;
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
        match take_over(job, placement, facts, *backend, away_ms >= GIVE_UP_AFTER_MS, |_| true) {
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
    cut_off.copied().find_map(|backend| match take_over(job, placement, facts, backend, true, reaches) {
        Takeover::MoveTo(to) => Some(move_replicas(backend, to)),
        Takeover::Wait | Takeover::Impossible(_) => None,
    })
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
    job: &RestoreJob,
    placement: &Placement,
    facts: &Facts,
    lost: BackendId,
    for_good: bool,
    able: impl Fn(BackendId) -> bool,
) -> Takeover {
    let early = job.state.step() < RestoreState::Commit.step();
    let takes = |backend: BackendId| facts.up(backend) && !facts.leaving.contains(&backend) && able(backend);
    let mut load: BTreeMap<BackendId, usize> = facts.backends.keys().map(|backend| (*backend, 0)).collect();
    load.retain(|backend, _| early && *backend != lost && takes(*backend));
    for (backend, tablets) in &placement.by_backend {
        load.entry(*backend).and_modify(|load| *load += tablets.len());
    }
    let mut to = Vec::new();
    let mut given_up = false;
    for (_, tablet) in job.targets.iter().flat_map(|target| target.table.tablets()) {
        let replicas = job.replicas(tablet);
        if !replicas.contains(&lost) {
            continue;
        }
        let free = load.iter().filter(|(backend, _)| !replicas.contains(backend));
        match free.min_by_key(|(_, load)| **load).map(|(backend, _)| *backend) {
            Some(backend) => {
                load.entry(backend).and_modify(|load| *load += 1);
                to.push((tablet.id, backend));
            }
            None if !for_good => given_up = true,
            None if !replicas.iter().any(|other| *other != lost && able(*other)) => {
                return Takeover::Impossible(tablet.id);
            }
            None => {}
        }
    }
    if given_up {
        return Takeover::Wait;
    }
    to.sort_unstable();
    Takeover::MoveTo(to)
}

//! Tracks how far a schedule's second repository has each database's archive.

use crate::catalog::copy::ArchiveCopy;
use crate::catalog::schedule::Failure;
use crate::command::ArchiveCopyStep;
use crate::feature_version::LOSSES;
use crate::state::State;
use coffer_proto::ids::DbId;

/// Asks for the last record of an archive. `first_ms` is the time of the oldest change that this adds.
pub(super) fn want(state: &mut State, schedule: &String, db: DbId, first_ms: Option<u64>) {
    let wanted = state.history.archive(db, schedule).and_then(|archive| archive.segment.clone());
    let copies = state.resilience.schedule_copies.get_mut(schedule).filter(|_| state.rules >= LOSSES);
    let Some((copies, wanted)) = copies.zip(wanted) else { return };
    let copy = match copies.archives.remove(&db) {
        Some(known) => ArchiveCopy { wanted, behind_ms: known.behind_ms.or(first_ms), ..known },
        None => ArchiveCopy { wanted, copied: None, behind_ms: first_ms, error: None },
    };
    copies.archives.insert(db, copy);
}

/// Asks for the archives that a schedule has written before it began to copy them.
pub(super) fn want_existing(state: &mut State, schedule: &String) {
    let own = state.history.archives().filter(|(_, id, _)| *id == schedule);
    let open = own.filter_map(|(db, _, archive)| Some((db, archive.segment.as_ref()?)));
    for (db, first_ms) in open.map(|(db, open)| (db, (open.number > 0).then_some(open.until_ms))).collect::<Vec<_>>() {
        want(state, schedule, db, first_ms);
    }
}

pub(super) fn step(state: &mut State, schedule: &String, target: &str, db: DbId, step: &ArchiveCopyStep, now_ms: u64) {
    let copies = state.resilience.schedule_copies.get_mut(schedule).filter(|copies| copies.target == target);
    let Some(copies) = copies else { return };
    let Some(copy) = copies.archives.get_mut(&db) else { return };
    match step {
        ArchiveCopyStep::Reached(reached) => {
            (copy.copied, copy.error) = (Some(reached.clone()), None);
            copy.behind_ms = (!copy.is_current()).then_some(reached.until_ms);
        }
        ArchiveCopyStep::Failed(message) => copy.error = Some(Failure::new(message, now_ms)),
        ArchiveCopyStep::Abandoned => drop(copies.archives.remove(&db)),
    }
}

/// Forgets the archives that have ended and are copied to their end.
pub(super) fn forget_ended(state: &mut State, schedule: &String) {
    if let Some(copies) = state.resilience.schedule_copies.get_mut(schedule) {
        copies.archives.retain(|db, copy| !copy.is_current() || state.history.archive(*db, schedule).is_some());
    }
}

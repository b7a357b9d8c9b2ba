//! Starts restore drills and records their progress.

use super::{drill_outcome, verify};
use crate::catalog::drill::Drill;
use crate::catalog::verify::{Checkpoint, VerifySpec};
use crate::command::VerifyChange;
use crate::error::{Error, Result};
use crate::limits::MAX_RUNNING_DRILLS;
use crate::state::State;
use coffer_proto::ids::JobId;

pub(super) fn create(state: &mut State, spec: &VerifySpec, drill: &Drill, now_ms: u64) -> Result<JobId> {
    if !state.has_room_for_drill(drill.schedule.is_some()) {
        return Err(Error::limit(format!(
            "a cluster runs at most {MAX_RUNNING_DRILLS} restore drills at a time; wait for one or use CANCEL VERIFY"
        )));
    }
    let job = verify::create(state, spec, now_ms)?;
    state.resilience.drills.insert(job, drill.clone());
    Ok(job)
}

pub(super) fn record_progress(state: &mut State, job: JobId, drill: &Drill, now_ms: u64) -> Result<()> {
    let (position, checked_bytes, total_bytes) = (drill.bytes, drill.bytes, drill.planned_bytes);
    let checkpoint = Checkpoint { position, checked_bytes, total_bytes, ..Checkpoint::default() };
    verify::change(state, &VerifyChange::Checkpoint { job, checkpoint }, now_ms)?;
    drill_outcome::record_wrong_rows(state, job, drill, now_ms);
    state.resilience.drills.insert(job, drill.clone());
    Ok(())
}

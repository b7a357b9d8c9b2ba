//! Dispatches [`ResilienceChange`].

use super::{copy, drill, global, verify};
use crate::catalog::schedule::Failure;
use crate::catalog::verify::Checkpoint;
use crate::command::{Outcome, ResilienceChange, VerifyChange};
use crate::error::Result;
use crate::state::State;

pub(super) fn change(state: &mut State, change: &ResilienceChange, now_ms: u64) -> Result<Outcome> {
    match change {
        ResilienceChange::CreateCopy(spec) => {
            return copy::create(state, spec, now_ms).map(|job| Outcome::Created(job.0));
        }
        ResilienceChange::CopyProgress { job, progress } => copy::active(state, *job)?.progress = progress.clone(),
        ResilienceChange::EndCopy { job, end } => copy::end(state, *job, end, now_ms)?,
        ResilienceChange::CopiesRetained { schedule, target, gone, error, retry } => {
            let error = error.as_deref().map(|message| Failure::new(message, now_ms));
            copy::record_retention(state, schedule, target, gone, error, *retry);
        }
        ResilienceChange::CreateDrill { spec, drill } => {
            drill::check_room_for(state, drill)?;
            let job = verify::create(state, spec, now_ms)?;
            state.resilience.drills.insert(job, drill.clone());
            return Ok(Outcome::Created(job.0));
        }
        ResilienceChange::DrillProgress { job, drill } => {
            let (position, checked_bytes, total_bytes) = (drill.bytes, drill.bytes, drill.planned_bytes);
            let checkpoint = Checkpoint { position, checked_bytes, total_bytes, ..Checkpoint::default() };
            verify::change(state, &VerifyChange::Checkpoint { job: *job, checkpoint }, now_ms)?;
            state.resilience.drills.insert(*job, drill.clone());
        }
        ResilienceChange::SetGlobalVariable { name, value } => {
            state.resilience.global_variables.insert(name.clone(), value.clone());
        }
        ResilienceChange::RecoverCluster { restore, takeovers, predecessors } => {
            global::restore(state, restore, now_ms)?;
            for (schedule, takeover) in takeovers {
                state.resilience.takeovers.insert(schedule.clone(), takeover.clone());
            }
            for (id, recovered_ms) in predecessors.iter().filter(|(id, _)| **id != state.cluster_id) {
                state.resilience.predecessors.entry(id.clone()).or_insert(*recovered_ms);
            }
        }
    }
    Ok(Outcome::Done)
}

//! How the result of a restore drill reaches its database.

use crate::catalog::drill::{Drill, NOT_COVERED};
use crate::catalog::schedule::Failure;
use crate::catalog::verify::VerifyJob;
use crate::error::ErrorKind;
use crate::feature_version;
use crate::state::State;

pub(super) fn record(state: &mut State, job: &VerifyJob, drill: &Drill) {
    state.resilience.drilled.retain(|db, _| state.databases.contains_key(db));
    let Some(db) = drill.db.filter(|_| drill.schedule.is_some() || job.result.is_some()) else { return };
    let record = state.resilience.drilled.get_or_default(db).entry(job.spec.repository).or_default();
    let at_ms = job.times.finished;
    record.scheduled_ms = drill.schedule.as_ref().map(|_| at_ms).or(record.scheduled_ms);
    record.cancelled = None;
    let problem = match (drill.damage.first(), &job.error) {
        (Some(fault), _) => format!("{}: {}", fault.object, fault.problem),
        (None, Some(error)) if error.kind == ErrorKind::Cancelled.name() => {
            let failure = Failure::new(&format!("job {}: {}", job.id, error.message), at_ms);
            record.cancelled = Some(failure).filter(|_| state.rules >= feature_version::CLAIMS);
            return;
        }
        (None, Some(error)) => error.message.clone(),
        (None, None) => {
            let recovery_ms =
                (u128::from(drill.restore_ms) * u128::from(drill.snapshot_bytes)).checked_div(drill.bytes.into());
            record.passed_ms = at_ms;
            record.recovery_ms = recovery_ms.and_then(|ms| ms.try_into().ok()).or(record.recovery_ms);
            // A later snapshot may share the wrong rows, so only a comparison clears them.
            let has_compared_all =
                drill.rows_compared == drill.rows_restored && !drill.uncompared.contains_key(NOT_COVERED);
            if drill.timestamp >= record.failed_timestamp && (!record.had_wrong_rows || has_compared_all) {
                (record.error, record.had_wrong_rows) = (None, false);
            }
            record.next = if drill.schedule.is_some() { drill.next } else { record.next };
            return;
        }
    };
    record.error = Some(Failure::new(&format!("job {}: {problem}", job.id), at_ms));
    record.failed_timestamp = drill.timestamp.clone().max(std::mem::take(&mut record.failed_timestamp));
    record.had_wrong_rows |= drill.damage.iter().any(|fault| !fault.partitions.is_empty());
    record.next = drill.first_faulty.unwrap_or(record.next);
}

//! How the result of a restore drill reaches its database.

use crate::catalog::drill::{Drill, DrillRecord};
use crate::catalog::schedule::Failure;
use crate::catalog::verify::VerifyJob;
use crate::error::ErrorKind;
use crate::feature_version;
use crate::state::State;
use coffer_proto::ids::RepositoryId;

pub(super) fn record(state: &mut State, job: &VerifyJob, drill: &Drill) {
    state.resilience.drilled.retain(|db, _| state.databases.contains_key(db));
    let has_result = job.result.is_some() || drill.faults > 0 && state.rules >= feature_version::CLAIMS;
    let Some(db) = drill.db.filter(|_| drill.schedule.is_some() || has_result) else { return };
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
            let has_compared_all = drill.rows_compared == drill.rows_restored
                && (drill.has_rechecked_database || state.rules < feature_version::CLAIMS);
            if drill.timestamp >= record.failed_timestamp && (!record.had_wrong_rows || has_compared_all) {
                clear(record, drill);
            }
            record.next = if drill.schedule.is_some() { drill.next } else { record.next };
            // A drill in any repository clears the finding of a dropped one.
            for (id, record) in state.resilience.drilled.get_or_default(db) {
                if has_compared_all
                    && !state.repositories.contains_key(id)
                    && drill.timestamp >= record.failed_timestamp
                {
                    clear(record, drill);
                }
            }
            return;
        }
    };
    record.error = Some(Failure::new(&format!("job {}: {problem}", job.id), at_ms));
    record.failed_timestamp = drill.timestamp.clone().max(std::mem::take(&mut record.failed_timestamp));
    record.had_wrong_rows |= drill.damage.iter().any(|fault| !fault.partitions.is_empty());
    record.next = drill.first_faulty.unwrap_or(record.next);
}

fn clear(record: &mut DrillRecord, drill: &Drill) {
    if record.had_wrong_rows && drill.has_rechecked_database {
        record.suspect_before = drill.timestamp.clone().max(std::mem::take(&mut record.suspect_before));
    }
    (record.error, record.had_wrong_rows) = (None, false);
}

/// A finding of wrong rows outlives its repository, because copies share the rows and the location may be attached again.
pub(super) fn repository_dropped(state: &mut State, dropped: RepositoryId) {
    for records in state.resilience.drilled.values_mut() {
        let Some(DrillRecord { error, failed_timestamp, had_wrong_rows, suspect_before, .. }) =
            records.remove(&dropped)
        else {
            continue;
        };
        if state.rules >= feature_version::CLAIMS && (had_wrong_rows || !suspect_before.is_empty()) {
            let error = error.filter(|_| had_wrong_rows);
            records.insert(
                dropped,
                DrillRecord { error, failed_timestamp, had_wrong_rows, suspect_before, ..DrillRecord::default() },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::catalog::verify::{DamagedObject, Share, VerifyMode, VerifyResult, VerifySpec, VerifyTarget};
    use crate::command::{Command, VerifyChange};
    use crate::error::Error;
    use coffer_proto::ids::JobId;

    fn start(sample: &mut Sample, drill: Drill) -> JobId {
        sample.state.rules = feature_version::CLAIMS;
        let (repository, target) = (sample.repository, VerifyTarget::Snapshot { label: "s".into(), timestamp: None });
        let spec = VerifySpec { repository, target, mode: VerifyMode::Full, share: Share::All, timeout_s: 600 };
        crate::apply::drill::create(&mut sample.state, &spec, &Drill { db: Some(sample.db), ..drill }, 1).unwrap()
    }

    fn finish(sample: &mut Sample, job: JobId) {
        sample
            .ok(&Command::Verify { change: VerifyChange::Finish { job, result: VerifyResult::default() }, now_ms: 2 });
    }

    fn with_wrong_rows() -> Drill {
        let (object, problem, partitions) = ("d.t".into(), "other values".into(), vec!["d.t".into()]);
        let fault = DamagedObject { object, problem, snapshots: Vec::new(), partitions, truncated: false };
        Drill { faults: 1, damage: vec![fault], ..Drill::default() }
    }

    #[test]
    fn a_drill_that_did_not_know_of_wrong_rows_does_not_clear_them() {
        let mut sample = Sample::new();
        for job in [with_wrong_rows(), Drill::default()].map(|drill| start(&mut sample, drill)) {
            finish(&mut sample, job);
            assert!(sample.state.found_wrong_rows(sample.db));
        }
        let job = start(&mut sample, Drill { has_rechecked_database: true, ..Drill::default() });
        finish(&mut sample, job);
        assert!(!sample.state.found_wrong_rows(sample.db));
    }

    #[test]
    fn cancelling_a_manual_drill_keeps_what_its_earlier_batches_found() {
        let mut sample = Sample::new();
        let job = start(&mut sample, with_wrong_rows());
        sample.ok(&Command::CancelJob { job, error: (&Error::cancelled("by a user")).into(), now_ms: 2 });
        assert!(sample.state.found_wrong_rows(sample.db));
    }
}

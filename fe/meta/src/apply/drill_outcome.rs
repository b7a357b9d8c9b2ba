//! How the result of a restore drill reaches its database.

use super::drill_rotation;
use crate::catalog::drill::{Buckets, Drill, DrillRecord};
use crate::catalog::schedule::Failure;
use crate::catalog::verify::VerifyJob;
use crate::error::ErrorKind;
use crate::feature_version;
use crate::limits::MAX_DROPPED_WITH_WRONG_ROWS;
use crate::state::State;
use coffer_proto::ids::{DbId, JobId, RepositoryId};

/// The timestamps and jobs of a database's recent backups. Empty before feature version 17.
struct BackupOrder(Vec<(String, JobId)>);

impl BackupOrder {
    fn of(state: &State, db: DbId) -> BackupOrder {
        let backups = state.recent_backups(db).filter(|_| state.rules >= feature_version::CLAIMS);
        BackupOrder(backups.map(|past| (past.timestamp.clone(), past.job)).collect())
    }

    fn job_of(&self, timestamp: &str) -> Option<JobId> {
        self.0.iter().filter(|(one, _)| one == timestamp).map(|(_, job)| *job).min()
    }

    /// A failure from before feature version 17 has only a timestamp.
    fn failed_backup(&self, record: &DrillRecord) -> Option<JobId> {
        record.failed_backup.or_else(|| self.job_of(&record.failed_timestamp))
    }

    /// Whether the drill's snapshot is at least as new as all that have failed. Timestamps may be wrong, so job ids decide.
    fn is_same_or_newer(&self, record: &DrillRecord, drill: &Drill) -> bool {
        match self.failed_backup(record) {
            _ if self.0.is_empty() => drill.timestamp >= record.failed_timestamp,
            _ if drill.backup_job.is_none() && drill.timestamp == record.failed_timestamp => true,
            Some(failed) => drill.backup_job >= Some(failed),
            None => drill.backup_job.is_some() || record.failed_timestamp.is_empty(),
        }
    }

    /// Adds the drill's snapshot to those that have failed. One whose job is unknown counts as the newest backup.
    fn add_failure(&self, record: &mut DrillRecord, drill: &Drill) {
        let Some(newest) = self.0.iter().map(|(_, job)| *job).max() else {
            record.failed_timestamp = drill.timestamp.clone().max(std::mem::take(&mut record.failed_timestamp));
            return;
        };
        if record.error.is_none() {
            (record.failed_timestamp, record.failed_backup) = (String::new(), None);
        }
        if drill.timestamp.is_empty() {
            return;
        }
        let job = drill.backup_job.or_else(|| self.job_of(&drill.timestamp)).unwrap_or(newest);
        let earlier = self.failed_backup(record);
        if self.is_same_or_newer(record, drill) {
            record.failed_timestamp.clone_from(&drill.timestamp);
        } else {
            // Either snapshot may be the newer one, so only `failed_backup` decides from now on.
            record.failed_timestamp.clear();
        }
        record.failed_backup = earlier.max(Some(job));
    }
}

/// Wrong rows count as soon as a batch has found them, because the drill may run or be paused for days.
pub(super) fn record_wrong_rows(state: &mut State, job: JobId, drill: &Drill, now_ms: u64) {
    let Some(found) = &drill.wrong_snapshot else { return };
    let replaced = state.finding_evicted_by(found).unwrap_or(found).identity.clone();
    let known = &mut state.resilience.wrong_snapshots;
    known.retain(|one| one.identity != replaced);
    known.push(found.clone());
    let Some((db, job)) = drill.db.zip(state.verifications.get(&job)) else { return };
    let order = BackupOrder::of(state, db);
    let record = state.resilience.drilled.get_or_default(db).entry(job.spec.repository).or_default();
    fail(record, job.id, drill, &order, &found.problem, now_ms);
}

/// Records a finding that only the repository has kept. Its time is unknown, so only a future backup can clear it.
pub(super) fn recover_finding(state: &mut State, db: DbId, repository: RepositoryId, label: &str, now_ms: u64) {
    let record = state.resilience.drilled.get_or_default(db).entry(repository).or_default();
    let problem = format!("the repository records that a drill found wrong rows in snapshot '{label}'");
    (record.error, record.had_wrong_rows) = (Some(Failure::new(&problem, now_ms)), true);
    record.clears_from = Some(JobId(state.next_id));
}

/// A finding of wrong rows outlives its database, which may still be recovered or restored.
fn forget_dropped_databases(state: &mut State) {
    let drilled = &mut state.resilience.drilled;
    let dropped = drilled.iter().filter(|(db, _)| !state.databases.contains_key(db));
    let suspect = dropped
        .filter(|(_, all)| state.rules >= feature_version::CLAIMS && all.values().any(DrillRecord::has_suspects));
    let suspect = Vec::from_iter(suspect.map(|(db, _)| *db));
    let kept = &suspect[suspect.len().saturating_sub(MAX_DROPPED_WITH_WRONG_ROWS)..];
    drilled.retain(|db, _| state.databases.contains_key(db) || kept.contains(db));
}

pub(super) fn record(state: &mut State, job: &VerifyJob, drill: &Drill) {
    forget_dropped_databases(state);
    let has_result = job.result.is_some() || drill.faults > 0 && state.rules >= feature_version::CLAIMS;
    let Some(db) = drill.db.filter(|_| drill.schedule.is_some() || has_result) else { return };
    let order = BackupOrder::of(state, db);
    let record = state.resilience.drilled.get_or_default(db).entry(job.spec.repository).or_default();
    let at_ms = job.times.finished;
    record.scheduled_ms = drill.schedule.as_ref().map(|_| at_ms).or(record.scheduled_ms);
    record.cancelled = None;
    if state.rules >= feature_version::COMPARISONS && drill.schedule.is_some() && drill.faults == 0 {
        drill_rotation::advance(record, job, drill);
    }
    let problem = match (drill.damage.first(), &job.error) {
        (Some(fault), _) => format!("{}: {}", fault.object, fault.problem),
        (None, Some(error)) if error.kind == ErrorKind::Cancelled.name() => {
            let failure = Failure::new(&format!("job {}: {}", job.id, error.message), at_ms);
            record.cancelled = (state.rules >= feature_version::CLAIMS).then_some(failure);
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
            record.next = if drill.schedule.is_some() { drill.next } else { record.next };
            if is_new_enough(record, drill, &order) {
                drill_rotation::recheck(record, drill, state.databases.get(&db));
                // Wrong rows take a drill of the whole database, which has the faulty tablets too.
                let is_disproved = if record.had_wrong_rows { has_compared_all } else { record.faulty.0.is_empty() };
                if is_disproved {
                    clear(record, drill);
                }
            }
            // A drill in any repository clears the finding of a dropped one.
            for (id, record) in state.resilience.drilled.get_or_default(db) {
                if has_compared_all && !state.repositories.contains_key(id) && is_new_enough(record, drill, &order) {
                    clear(record, drill);
                }
            }
            return;
        }
    };
    fail(record, job.id, drill, &order, &problem, at_ms);
}

fn fail(record: &mut DrillRecord, job: JobId, drill: &Drill, order: &BackupOrder, problem: &str, at_ms: u64) {
    order.add_failure(record, drill);
    record.error = Some(Failure::new(&format!("job {job}: {problem}"), at_ms));
    let found_by = drill.wrong_snapshot.as_ref().map(|_| job);
    record.had_wrong_rows |= found_by.is_some() || drill.damage.iter().any(|fault| !fault.partitions.is_empty());
    record.clears_from = record.clears_from.max(found_by.or(record.clears_from.and(drill.backup_job)));
    drill.faulty.0.iter().for_each(|(partition, buckets)| record.faulty.add(*partition, buckets.clone()));
    if let Some(partition) = drill.first_faulty {
        (record.next, record.rotation.next_bucket) = (partition, drill.detail.faulty_bucket);
    }
}

/// Whether the drill's snapshot is new enough to clear the last failure.
fn is_new_enough(record: &DrillRecord, drill: &Drill, order: &BackupOrder) -> bool {
    match record.clears_from {
        Some(job) => drill.backup_job >= Some(job),
        None => order.is_same_or_newer(record, drill),
    }
}

fn clear(record: &mut DrillRecord, drill: &Drill) {
    if record.had_wrong_rows && drill.has_rechecked_database {
        record.suspect_before = drill.timestamp.clone().max(std::mem::take(&mut record.suspect_before));
        (record.dated_later, record.cleared_by) = (drill.dated_later.clone(), drill.backup_job);
        record.failed_timestamp.clear();
    }
    (record.error, record.had_wrong_rows, record.clears_from) = (None, false, None);
    record.faulty = Buckets::default();
}

/// A finding of wrong rows outlives its repository, because copies share the rows and the location may be attached again.
pub(super) fn repository_dropped(state: &mut State, dropped: RepositoryId) {
    for records in state.resilience.drilled.values_mut() {
        let Some(mut kept) = records.remove(&dropped) else { continue };
        if state.rules >= feature_version::CLAIMS && kept.has_suspects() {
            kept.error.take_if(|_| !kept.had_wrong_rows);
            (kept.rotation, kept.faulty) = Default::default();
            records.insert(
                dropped,
                DrillRecord { passed_ms: 0, recovery_ms: None, cancelled: None, scheduled_ms: None, next: 0, ..kept },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::fixtures::Sample;
    use crate::catalog::drill::WrongSnapshot;
    use crate::catalog::verify::{DamagedObject, Share, VerifyMode, VerifyResult, VerifySpec, VerifyTarget};
    use crate::command::{Command, VerifyChange};
    use crate::error::Error;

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

    fn report(sample: &mut Sample, job: JobId, identity: usize, is_marked: bool) {
        let (db, timestamp) = (Some(sample.db), "2050".to_owned());
        let found = WrongSnapshot { identity: identity.to_string(), is_marked, ..WrongSnapshot::default() };
        let drill = Drill { db, timestamp, wrong_snapshot: Some(found), ..with_wrong_rows() };
        crate::apply::drill::record_progress(&mut sample.state, job, &drill, 1).unwrap();
    }

    #[test]
    fn wrong_rows_count_at_once_and_until_a_later_backup_passes_whatever_its_date() {
        let mut sample = Sample::new();
        let found_by = start(&mut sample, Drill::default());
        report(&mut sample, found_by, 0, false);
        assert!(sample.state.found_wrong_rows(sample.db));
        (1..=100).for_each(|identity| report(&mut sample, found_by, identity, true));
        finish(&mut sample, found_by);
        for (backup, timestamp, stands) in [(found_by.0 - 1, "2099", true), (found_by.0 + 1, "2001", false)] {
            let (backup_job, timestamp) = (Some(JobId(backup)), timestamp.to_owned());
            let job =
                start(&mut sample, Drill { backup_job, timestamp, has_rechecked_database: true, ..Drill::default() });
            finish(&mut sample, job);
            assert_eq!(sample.state.found_wrong_rows(sample.db), stands);
        }
        let kept = &sample.state.resilience.wrong_snapshots;
        assert_eq!((kept.len(), kept[0].is_marked), (100, false));
        assert_eq!(sample.state.finding_evicted_by(&kept[50]), None);
        assert_eq!(sample.state.finding_evicted_by(&WrongSnapshot::default()).unwrap().identity, "2");
    }

    #[test]
    fn a_snapshot_from_the_future_that_has_left_the_history_clears_only_its_own_failure() {
        let order = BackupOrder(vec![("2026".into(), JobId(8)), ("2027".into(), JobId(9))]);
        let drills = [("2100", None), ("2026", Some(JobId(8))), ("2027", Some(JobId(9)))]
            .map(|(timestamp, backup_job)| Drill { timestamp: timestamp.into(), backup_job, ..Drill::default() });
        for (failures, clearing) in [
            (&[0][..], [true, false, true]),
            (&[1], [false, true, true]),
            (&[0, 2], [false, false, true]),
            (&[0, 1], [false, false, true]),
            (&[1, 0], [false, false, true]),
            (&[2, 1], [false, false, true]),
        ] {
            let mut record = DrillRecord::default();
            failures.iter().for_each(|at| fail(&mut record, JobId(10), &drills[*at], &order, "lost", 1));
            assert_eq!(drills.each_ref().map(|drill| is_new_enough(&record, drill, &order)), clearing, "{failures:?}");
        }
    }

    #[test]
    fn an_older_backup_of_the_same_second_clears_no_failure() {
        let order = BackupOrder(vec![("2026".into(), JobId(8)), ("2026".into(), JobId(9))]);
        let drills =
            [8, 9].map(|job| Drill { timestamp: "2026".into(), backup_job: Some(JobId(job)), ..Drill::default() });
        let mut record = DrillRecord::default();
        fail(&mut record, JobId(10), &drills[1], &order, "lost", 1);
        assert_eq!(drills.map(|drill| is_new_enough(&record, &drill, &order)), [false, true]);
    }

    #[test]
    fn a_failure_stands_until_drills_have_restored_all_live_tablets_that_may_be_faulty() {
        let mut sample = Sample::new();
        let live = sample.state.databases[&sample.db].tables[&sample.table].partitions.keys().next().unwrap().0;
        let buckets = |partition, range| Buckets([(partition, range)].into());
        let failed = |partition, range| {
            let mut drill = Drill { faulty: buckets(partition, range), ..with_wrong_rows() };
            drill.damage[0].partitions.clear();
            drill
        };
        let passed = |partition, range| Drill { rechecked: buckets(partition, range), ..Drill::default() };
        for (step, (drill, stands)) in [
            (failed(live, 4..6), true),
            (failed(live, 1..2), true),
            (failed(u64::MAX, 0..1), true),
            (Drill::default(), true),
            (passed(live, 0..3), true),
            (passed(live, 4..9), true),
            (passed(live, 3..4), false),
        ]
        .into_iter()
        .enumerate()
        {
            let job = start(&mut sample, drill);
            finish(&mut sample, job);
            let record = &sample.state.resilience.drilled[&sample.db][&sample.repository];
            assert_eq!(record.error.is_some(), stands, "step {step}: {record:?}");
        }
    }

    #[test]
    fn a_drill_keeps_all_versions_of_its_database_until_it_has_named_its_own() {
        let mut sample = Sample::new();
        let table = sample.state.databases.get_mut(&sample.db).unwrap().tables.get_mut(&sample.table).unwrap();
        let id = *table.partitions.keys().next().unwrap();
        table.partitions.get_mut(&id).unwrap().visible_version = 9;
        let floor = |sample: &Sample| sample.state.floors(&[id].into(), 1)[&id];
        let job = start(&mut sample, Drill::default());
        assert_eq!(floor(&sample), 1);
        let drill = Drill { db: Some(sample.db), snapshot_partitions: 1, pinned: [(id, 5)].into(), ..Drill::default() };
        crate::apply::drill::record_progress(&mut sample.state, job, &drill, 1).unwrap();
        assert_eq!(floor(&sample), 5);
        sample.ok(&Command::CancelJob { job, error: (&Error::cancelled("by a user")).into(), now_ms: 2 });
        assert_eq!(floor(&sample), 9);
    }

    #[test]
    fn cancelling_a_manual_drill_keeps_what_its_earlier_batches_found() {
        let mut sample = Sample::new();
        let job = start(&mut sample, with_wrong_rows());
        sample.ok(&Command::CancelJob { job, error: (&Error::cancelled("by a user")).into(), now_ms: 2 });
        assert!(sample.state.found_wrong_rows(sample.db));
    }
}

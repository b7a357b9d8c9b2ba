//! Points a schedule at another repository.

use crate::catalog::cluster::Repository;
use crate::catalog::copy::COPY_TO;
use crate::catalog::ledger::Ledger;
use crate::catalog::map::Map;
use crate::catalog::verify::Rotation;
use crate::error::{Error, Result};
use crate::state::State;
use coffer_proto::ids::RepositoryId;

/// The repository `name`, if the schedule can move there. `None` if it is there already.
pub(super) fn destination(state: &State, id: &String, name: &str) -> Result<Option<RepositoryId>> {
    let repository = state.repository(name)?;
    if state.schedules.get(id).is_none_or(|schedule| schedule.spec.repository == repository.id) {
        return Ok(None);
    }
    if repository.read_only {
        return Err(Error::denied(format!("Repository {name} is read only; a schedule needs a writable repository")));
    }
    match state
        .backups
        .values()
        .find(|job| !job.state.is_over() && job.schedule.as_ref().is_some_and(|run| run.id == *id))
    {
        None => Ok(Some(repository.id)),
        Some(job) => Err(Error::conflict(format!(
            "Cannot change the repository: the schedule is backing up database '{}'; wait for job {} or use CANCEL BACKUP",
            job.db_name, job.id
        ))),
    }
}

/// The schedule keeps owning its labels, so its rules cover the snapshots that COPY has brought. If `repository` was its
/// `copy_to`, it owns none there, because its `keep_` rules would delete what `copy_keep_` has kept.
pub(super) fn arrive(state: &mut State, id: &String, repository: RepositoryId) {
    let place = |found: &Repository| (found.location.trim_end_matches('/').to_owned(), found.remote_name.clone());
    let copies = state.resilience.schedule_copies.get(id);
    let second = copies.and_then(|copies| state.find_repository(&copies.target)).map(place);
    let is_copy = second.is_some() && second == state.repositories.get(&repository).map(place);
    let former = copies.filter(|_| is_copy).map(|copies| copies.ledger.clone());
    let Some(schedule) = state.schedules.get_mut(id) else { return };
    // Retention must go on keeping everything while a drill has found wrong rows.
    for records in state.resilience.drilled.values_mut() {
        if let Some(record) = records.get(&schedule.spec.repository).filter(|record| record.had_wrong_rows).cloned() {
            records.insert(repository, record);
        }
    }
    (schedule.spec.repository, schedule.rotation) = (repository, Rotation::default());
    (schedule.retention_error, schedule.verify_error) = (None, None);
    // A queued run may already be prepared for the old repository.
    schedule.targets.values_mut().for_each(|target| (target.ticket, target.retention_pending) = (None, false));
    let moved = state.resilience.moved.get_or_default(id.clone());
    (moved.sequence, moved.copies) = (schedule.sequence, former.or(moved.copies.take()));
    if is_copy {
        schedule.spec.properties.remove(COPY_TO);
        if let Some(ledger) = state.ledgers.get_mut(id) {
            *ledger = Ledger { inherited: 0, snapshots: Map::new(), ..ledger.clone() };
        }
    }
    // The archives start anew with the next snapshot.
    for journal in state.history.journals.values_mut() {
        journal.archives.remove(id);
    }
    state.resilience.schedule_copies.get_mut(id).into_iter().for_each(|copies| copies.archives.clear());
}

#[cfg(test)]
mod tests {
    use crate::apply::fixtures::{Sample, new_repository};
    use crate::catalog::drill::DrillRecord;
    use crate::catalog::schedule::{REPOSITORY, ScheduleSpec, Selection, Timing};
    use crate::command::{Command, NewRepository, ScheduleChange};
    use crate::error::ErrorKind;
    use coffer_proto::ids::RepositoryId;

    #[test]
    fn a_move_refuses_the_run_that_was_prepared_before_and_remembers_wrong_rows() {
        let mut sample = Sample::new();
        let other = NewRepository { location: "file:///other".to_owned(), ..new_repository("other") };
        let other = RepositoryId(sample.create(&Command::CreateRepository(other)));
        let command = |change| Command::Schedule { id: "id".to_owned(), change, now_ms: 50 };
        sample.ok(&command(ScheduleChange::Create(Box::new(ScheduleSpec {
            name: "s".to_owned(),
            database: Some("db".to_owned()),
            repository: sample.repository,
            selection: Selection::default(),
            timing: Timing::Cron("@daily".to_owned()),
            properties: Default::default(),
        }))));
        sample.ok(&command(ScheduleChange::Run));
        let ticket =
            |sample: &Sample| sample.state.find_schedule("s").unwrap().targets[&"db".to_owned()].ticket.unwrap();
        let prepared = ticket(&sample);
        let record = DrillRecord { had_wrong_rows: true, ..DrillRecord::default() };
        sample.state.resilience.drilled.get_or_default(sample.db).insert(sample.repository, record);

        let properties = [(REPOSITORY.to_owned(), "other".to_owned())].into();
        sample.ok(&command(ScheduleChange::Alter { timing: None, properties }));
        let start = ScheduleChange::Start { ticket: prepared, backup: Box::new(sample.new_backup()) };
        assert_eq!(sample.refused(&command(start)).kind(), ErrorKind::Conflict);
        assert!(ticket(&sample) != prepared && sample.state.resilience.drilled[&sample.db][&other].had_wrong_rows);
    }
}

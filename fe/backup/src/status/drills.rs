//! What the restore drills of a database have shown. Pure.

use super::cause::Cause;
use super::finding::{Finding, Status};
use super::origin::Origin;
use crate::durations::about;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::drill::{DrillRecord, DrillRound};
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text;
use coffer_proto::ids::{DbId, RepositoryId};

/// The drills of a database in the repository where one has failed, or else where one passed last.
pub fn last_drill(state: &State, db: DbId) -> Option<&DrillRecord> {
    last_with_repository(state, db).map(|(_, record)| record)
}

fn last_with_repository(state: &State, db: DbId) -> Option<(&RepositoryId, &DrillRecord)> {
    let records = state
        .extensions()
        .drilled
        .get(&db)?
        .iter()
        .filter(|(_, record)| record.passed_ms > 0 || record.error.is_some());
    records.max_by_key(|(_, record)| (record.error.as_ref().map(|error| error.at_ms), record.passed_ms))
}

/// The last failure that still stands.
pub(super) fn failure(state: &State, db: DbId) -> Option<Finding> {
    let (repository, record) = last_with_repository(state, db)?;
    let text = format!("A restore drill failed: {}", record.error.as_ref()?.message);
    Some(Finding::warning(Cause::Failing, Origin::Drill(*repository), text))
}

/// How much the scheduled drills of a repository have restored, if one drill does not cover the database.
pub(super) fn rotation(state: &State, db: DbId, repository: RepositoryId) -> Vec<Finding> {
    let record = state.extensions().drilled.get(&db).and_then(|records| records.get(&repository));
    let Some((record, repository)) = record.zip(state.repositories.get(&repository)) else { return Vec::new() };
    let (rotation, name) = (record.rotation, &repository.name);
    let describe = |round: DrillRound| {
        let percent = (round.bytes as f64 * 100.0 / round.snapshot_bytes.max(1) as f64).min(100.0);
        let (size, time) = (text::size(round.bytes), about(round.ended_ms.saturating_sub(round.began_ms)));
        format!("{size} ({percent:.1}% of the database) in {} drill(s) over {time}", round.drills)
    };
    let current =
        (rotation.round.drills > 0).then(|| format!("The current round has restored {}", describe(rotation.round)));
    let shows_last = rotation.last_round.drills > u64::from(current.is_none());
    let last = shows_last.then(|| format!("The last complete round restored {}", describe(rotation.last_round)));
    let rounds = Vec::from_iter(current.into_iter().chain(last)).join(". ");
    let note = (!rounds.is_empty())
        .then(|| Finding::note(Status::Ok, format!("Drills in repository {name} take turns. {rounds}")));
    let oversized = (rotation.oversized_bytes > 0).then(|| {
        let size = text::size(rotation.oversized_bytes);
        let text = format!("Drills in repository {name} leave out {size}, because single tablets exceed their limit; raise drill_space_limit");
        Finding::warning(Cause::Failing, Origin::DrillLimit(repository.id), text)
    });
    oversized.into_iter().chain(note).collect()
}

/// One problem for each repository in which a finding of wrong rows stands.
pub(super) fn wrong_rows(state: &State, db: DbId) -> impl Iterator<Item = Finding> {
    let records = state.extensions().drilled.get(&db).into_iter().flatten();
    records.filter(|(_, record)| record.had_wrong_rows).map(|(id, _)| {
        let text = match state.repositories.get(id) {
            Some(one) => {
                format!("Backups in repository {} may have wrong rows; drill a new full backup there", one.name)
            }
            None => {
                "A backup in a dropped repository had wrong rows; drill a new full backup in any repository".to_owned()
            }
        };
        Finding::warning(Cause::Failing, Origin::WrongRows(*id), text)
    })
}

/// A manual backup can clear the finding, but the schedule's archive and copy still start from its own last backup.
pub(super) fn suspect_backup(state: &State, schedule: &Schedule, database: &Database) -> Option<String> {
    if state.found_wrong_rows(database.id) || !state.ever_found_wrong_rows(database.id) {
        return None;
    }
    let (label, name) = (&schedule.targets.get(&database.name)?.success.as_ref()?.label, &schedule.spec.name);
    let backups = state.past_backups(database.id, state.repositories.get(&schedule.spec.repository)?);
    let last = backups.iter().find(|backup| backup.label == *label)?;
    state.may_have_wrong_rows(database.id, label, &last.timestamp).then(|| {
        format!("The last backup of schedule {name} may share the wrong rows that a drill found; use RUN BACKUP SCHEDULE `{name}`")
    })
}

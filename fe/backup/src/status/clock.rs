//! What a wrong clock means for a database's backups. Pure.

use super::cause::Cause;
use super::finding::{Finding, Status};
use super::origin::Origin;
use crate::dating::Dating;
use coffer_fe_meta::catalog::clock::Step;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::time;

/// Findings for the recent steps of the leader's clock. Only a long one that has not been corrected is a warning.
pub(super) fn clock_steps(state: &State, now_ms: u64) -> impl Iterator<Item = Finding> + use<> {
    let clock = state.history.clock().at(now_ms);
    let span = |step: Step| format!("from {} to {} UTC", time(step.from_ms), time(step.to_ms));
    let doubt = |step: Step, text: String| match step.is_long() {
        true => Finding::new(Status::Warning, Cause::Clock, format!("{text}. Check the frontends' clocks")),
        false => Finding::note(Status::Ok, text),
    };
    let jump = clock
        .jumps
        .iter()
        .copied()
        .filter(|step| Some(*step) != clock.correction)
        .max_by_key(Step::size_ms)
        .map(|step| {
            doubt(
                step,
                format!("The clock jumped {}, or the cluster was down; expiry ignores that time for a day", span(step)),
            )
        });
    let setback = clock.setback.map(|step| doubt(step, format!("The clock jumped back {}", span(step))));
    let corrected = |step| Finding::note(Status::Ok, format!("A clock jump was corrected {}", span(step)));
    [jump, setback, clock.correction.map(corrected)].into_iter().flatten()
}

/// RESTORE DATABASE does not take a snapshot from under a wrong clock unasked, so the database needs another.
pub(super) fn misdated_backup(state: &State, database: &Database) -> Option<Finding> {
    let newest = state.backup_history.get(&database.id)?.newest()?;
    Dating::by_log(state).of_finished_backup(newest).is_wrong.then(|| {
        Finding::warning(
            Cause::Clock,
            Origin::Backup(newest.repository),
            format!("A wrong clock dated the newest backup, '{}'; take another", newest.label),
        )
    })
}

//! Statements about backup schedules.

mod explain;
mod show;

pub(super) use explain::explain;

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::accepted;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{filter, restore};
use coffer_fe_backup::schedule::statement::create_text;
use coffer_fe_backup::schedule::{manage, timing};
use coffer_fe_meta::catalog::schedule::Schedule;
use coffer_fe_meta::command::ScheduleChange;
use coffer_fe_meta::error::{ErrorKind, Result};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::ScheduleStatement;

/// Executes a schedule statement on the leader. The caller has checked the ADMIN privilege.
pub async fn execute(context: &Context, session: &Session, statement: ScheduleStatement) -> Result<Answer> {
    let backup = &context.backup();
    match statement {
        ScheduleStatement::Create(statement) => match manage::create(backup, &statement).await {
            Err(error) if statement.if_not_exists && error.kind() == ErrorKind::AlreadyExists => Ok(Answer::ok()),
            warnings => Ok(with_zone(context, session, &statement.name, warnings?)),
        },
        ScheduleStatement::Alter { name, timing, properties } => {
            let warnings = manage::alter(backup, &name, timing.as_ref(), &properties).await?;
            Ok(if timing.is_some() { with_zone(context, session, &name, warnings) } else { accepted(warnings) })
        }
        ScheduleStatement::Adopt { name, like } => {
            let mut set = RowSet::new(["Snapshot"]);
            manage::adopt(backup, &name, like.as_deref()).await?.into_iter().for_each(|label| set.push([label]));
            Ok(Answer::Rows(set))
        }
        ScheduleStatement::Pause { name } => propose(backup, &name, ScheduleChange::Pause).await,
        ScheduleStatement::Resume { name } => propose(backup, &name, ScheduleChange::Resume).await,
        ScheduleStatement::Run { name } => propose(backup, &name, ScheduleChange::Run).await,
        ScheduleStatement::Drop { name, if_exists } => {
            let warnings = context.meta.view(|state| state.find_schedule(&name).map(|one| unfinished_work(state, one)));
            match manage::propose(backup, &name, ScheduleChange::Drop).await {
                Err(error) if if_exists && error.kind() == ErrorKind::NotFound => Ok(Answer::ok()),
                result => result.map(|()| accepted(warnings.unwrap_or_default())),
            }
        }
        ScheduleStatement::Show { filter } => {
            filter::apply(show::rows(&context.meta.view(State::clone)), &filter).map(Answer::Rows)
        }
        ScheduleStatement::ShowCreate { name } => {
            let text = context.meta.view(|state| state.find_schedule(&name).map(|one| create_text(state, &one.spec)));
            let text = text.ok_or_else(|| manage::unknown(&name))?;
            let mut set = RowSet::new(["Name", "CreateStmt"]);
            set.push([name, text]);
            Ok(Answer::Rows(set))
        }
    }
}

/// Adds a warning if the schedule's cron expression is not read in the session's time zone.
fn with_zone(context: &Context, session: &Session, name: &str, mut warnings: Vec<String>) -> Answer {
    warnings.extend(context.meta.view(|state| timing::other_zone(state.find_schedule(name)?, restore::zone(session))));
    accepted(warnings)
}

/// Warnings about what dropping the schedule leaves undone.
fn unfinished_work(state: &State, schedule: &Schedule) -> Vec<String> {
    let is_queued = schedule.targets.values().any(|target| target.ticket.is_some());
    let is_running = schedule.targets.values().filter_map(|target| state.job(target.job?)).any(|job| job.is_active());
    let is_behind = state.extensions().schedule_copies.get(&schedule.id).is_some_and(|copies| {
        copies.pending.values().any(|backups| !backups.is_empty())
            || copies.archives.values().any(|copy| copy.behind_ms.is_some())
    });
    let run = is_queued.then(|| {
        "The schedule's last run had not backed up every database yet; use BACKUP if you need their current state"
            .to_owned()
    });
    let copy = schedule.spec.properties.get("copy_to").filter(|_| is_running || is_behind).map(|repository| {
        format!(
            "The schedule's newest backups had not reached repository '{repository}', so a restore from there gives an \
             earlier state; use COPY to complete it"
        )
    });
    run.into_iter().chain(copy).collect()
}

async fn propose(context: &coffer_fe_backup::Context, name: &str, change: ScheduleChange) -> Result<Answer> {
    manage::propose(context, name, change).await.map(|()| Answer::ok())
}

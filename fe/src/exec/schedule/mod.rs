//! Statements about backup schedules. They only change the record; `runner` starts the backups and retention.

mod retention;
pub(crate) mod runner;
mod show;

use crate::exec::answer::{Answer, RowSet};
use crate::exec::backup::accepted;
use crate::exec::context::Context;
use crate::exec::session::Session;
use crate::exec::{filter, repository};
use coffer_fe_backup::schedule::statement::{create_text, stored_selection, stored_timing};
use coffer_fe_backup::schedule::{ownership, properties, timing};
use coffer_fe_backup::submit::backup::objects;
use coffer_fe_meta::catalog::schedule::ScheduleSpec;
use coffer_fe_meta::command::{Command, LedgerChange, ScheduleChange};
use coffer_fe_meta::error::{Error, ErrorKind, Result};
use coffer_fe_meta::limits::MAX_LEDGER_CHANGE;
use coffer_fe_meta::state::State;
use coffer_fe_raft::ahead;
use coffer_fe_sql::ast::{CreateSchedule, Objects, ScheduleStatement};
use coffer_stdx::time::now_ms;

/// Execute a schedule statement on the leader. The caller has checked the ADMIN privilege.
pub async fn execute(context: &Context, _session: &Session, statement: ScheduleStatement) -> Result<Answer> {
    match statement {
        ScheduleStatement::Create(statement) => match create(context, &statement).await {
            Err(error) if statement.if_not_exists && error.kind() == ErrorKind::AlreadyExists => Ok(Answer::ok()),
            result => result,
        },
        ScheduleStatement::Alter { name, timing, properties } => {
            let timing = timing.as_ref().map(stored_timing);
            if let Some(timing) = &timing {
                timing::check(timing, now_ms())?;
            }
            let properties = properties::for_alter(&properties)?;
            let warnings = timing::warnings(timing.as_ref(), &properties);
            propose(context, &name, ScheduleChange::Alter { timing, properties }).await?;
            Ok(accepted(warnings))
        }
        ScheduleStatement::Adopt { name, like } => adopt(context, &name, like.as_deref()).await,
        ScheduleStatement::Pause { name } => propose(context, &name, ScheduleChange::Pause).await,
        ScheduleStatement::Resume { name } => propose(context, &name, ScheduleChange::Resume).await,
        ScheduleStatement::Run { name } => propose(context, &name, ScheduleChange::Run).await,
        ScheduleStatement::Drop { name, if_exists } => match propose(context, &name, ScheduleChange::Drop).await {
            Err(error) if if_exists && error.kind() == ErrorKind::NotFound => Ok(Answer::ok()),
            result => result,
        },
        ScheduleStatement::Show { filter } => {
            filter::apply(show::rows(&context.meta.view(State::clone)), &filter).map(Answer::Rows)
        }
        ScheduleStatement::ShowCreate { name } => {
            let text = context.meta.view(|state| state.find_schedule(&name).map(|one| create_text(state, &one.spec)));
            let text = text.ok_or_else(|| unknown(&name))?;
            let mut set = RowSet::new(["Name", "CreateStmt"]);
            set.push([name, text]);
            Ok(Answer::Rows(set))
        }
    }
}

async fn create(context: &Context, statement: &CreateSchedule) -> Result<Answer> {
    coffer_fe_sql::names::check_common("backup schedule", &statement.name)?;
    let timing = stored_timing(&statement.timing);
    timing::check(&timing, now_ms())?;
    let properties = properties::for_create(&statement.properties)?;
    let selection = stored_selection(&statement.objects)?;
    let state = context.meta.view(State::clone);
    if statement.if_not_exists && state.find_schedule(&statement.name).is_some() {
        return Ok(Answer::ok());
    }
    let repository = state.repository(&statement.repository)?.id;
    let mut warnings = match &statement.database {
        Some(database) => objects::choose(state.database(database)?, &statement.objects)?.1,
        None if statement.objects == Objects::All => Vec::new(),
        None => return Err(Error::invalid("FOR ALL DATABASES takes no ON or EXCLUDE; use FOR DATABASE")),
    };
    warnings.extend(timing::warnings(Some(&timing), &properties));
    let (name, database) = (statement.name.clone(), statement.database.clone());
    let spec = ScheduleSpec { name, database, repository, selection, timing, properties };
    let id = uuid::Uuid::new_v4().simple().to_string();
    let change = ScheduleChange::Create(Box::new(spec));
    context.meta.propose(Command::Schedule { id, change, now_ms: now_ms() }).await?;
    Ok(accepted(warnings))
}

/// Returns the adopted labels. They count for retention from its next pass.
async fn adopt(context: &Context, name: &str, like: Option<&str>) -> Result<Answer> {
    let state = context.meta.view(State::clone);
    let schedule = state.find_schedule(name).ok_or_else(|| unknown(name))?;
    let open =
        repository::within("the repository", repository::open(context, retention::repository_of(&state, schedule)?));
    let listed = retention::list(&open.await?, schedule).await?;
    // Again, because runs may have finished during the listing.
    let snapshots = ownership::adoptable(&context.meta.view(State::clone), schedule, &listed, like);
    for batch in snapshots.chunks(MAX_LEDGER_CHANGE) {
        let change = ScheduleChange::Ledger(LedgerChange::Adopt(batch.to_vec()));
        ahead(context.meta.propose(Command::Schedule { id: schedule.id.clone(), change, now_ms: now_ms() })).await?;
    }
    let mut set = RowSet::new(["Snapshot"]);
    snapshots.into_iter().for_each(|(label, _)| set.push([label]));
    Ok(Answer::Rows(set))
}

async fn propose(context: &Context, name: &str, change: ScheduleChange) -> Result<Answer> {
    let id = context.meta.view(|state| state.find_schedule(name).map(|schedule| schedule.id.clone()));
    let id = id.ok_or_else(|| unknown(name))?;
    context.meta.propose(Command::Schedule { id, change, now_ms: now_ms() }).await?;
    Ok(Answer::ok())
}

fn unknown(name: &str) -> Error {
    Error::not_found(format!("Backup schedule '{name}' does not exist; see SHOW BACKUP SCHEDULES"))
}

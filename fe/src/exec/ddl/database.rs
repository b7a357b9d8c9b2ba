//! CREATE, ALTER and DROP DATABASE.

use super::{noted, settled, wait_briefly};
use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use crate::exec::names;
use crate::exec::session::Session;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::{self, Error, ErrorKind, Result, number};
use coffer_fe_meta::lookup::JobKind;
use coffer_fe_meta::state::State;
use coffer_fe_raft::ahead;
use coffer_fe_schema::properties;
use coffer_fe_sql::ast::Properties;
use coffer_proto::ids::DbId;
use coffer_stdx::time::now_ms;

/// CREATE DATABASE.
pub async fn create_database(
    context: &Context,
    name: &str,
    if_not_exists: bool,
    properties: &Properties,
) -> Result<Answer> {
    properties::for_database(properties)?;
    let (name, properties) = (name.to_owned(), properties.clone());
    let created = match names::check_not_reserved(&name) {
        Ok(()) if properties.is_empty() => context.meta.propose(Command::CreateDatabase { name }).await,
        Ok(()) => context.meta.propose(Command::Define(Definition::CreateDatabase { name, properties })).await,
        Err(error) => Err(error),
    };
    match created {
        Ok(_) => Ok(Answer::affected(1, "")),
        Err(error) if if_not_exists && error.kind() == ErrorKind::AlreadyExists => Ok(noted(&error)),
        Err(error) => Err(error),
    }
}

/// DROP DATABASE: into the recycle bin, or with FORCE for good.
pub async fn drop_database(
    context: &Context,
    session: &mut Session,
    name: &str,
    (if_exists, force): (bool, bool),
) -> Result<Answer> {
    if names::is_system_database(name) {
        return Err(Error::denied(format!("Access denied for user '{}' to database '{name}'", session.user))
            .numbered(number::DATABASE_DENIED));
    }
    let Some(db) = context.meta.view(|state| state.find_database(name).map(|database| database.id)) else {
        let error = error::database_not_there(name);
        return if if_exists { Ok(noted(&error)) } else { Err(error) };
    };
    let mut done = Done::default();
    let command = if force {
        done.warnings.extend(end_job(context, db).await?);
        Command::DropDatabase { db }
    } else {
        settled(context, (db, None), None).await;
        Command::Define(Definition::RecycleDatabase { db, now_ms: now_ms() })
    };
    context.meta.propose(command).await?;
    if session.database.as_deref() == Some(name) {
        session.database = None;
    }
    Ok(Answer::Done(done))
}

/// A restore into a database that is dropped by force ends with it; a warning says so. A backup may be all that is to remain of
/// the data: it gets a moment to finish, and one that runs on keeps the database from being dropped.
async fn end_job(context: &Context, db: DbId) -> Result<Option<String>> {
    let Some(job) = context.meta.view(|state| state.running_job(db)) else { return Ok(None) };
    let may_finish = match job.kind {
        JobKind::Backup => true,
        JobKind::Restore | JobKind::Verify => false,
    };
    if may_finish {
        wait_briefly(context, |state| state.running_job(db).is_none()).await;
        let failure = context.meta.view(|state| state.backups.get(&job.id)?.error.clone());
        return failure.map_or(Ok(None), |JobError { message, .. }| {
            Err(Error::conflict(format!(
                "the database is not dropped, as its backup with label {} failed just now: {message}. Take another \
                 backup first; repeating the statement drops the database without one",
                job.label
            )))
        });
    }
    let message = "its database was dropped".to_owned();
    let error = JobError { kind: ErrorKind::Cancelled.name().to_owned(), message };
    ahead(context.meta.propose(Command::CancelJob { job: job.id, error, now_ms: now_ms() })).await?;
    Ok(Some(format!("restore job {} with label {} is cancelled", job.id, job.label)))
}

/// ALTER DATABASE ... SET PROPERTIES.
pub(in crate::exec) async fn set_database(context: &Context, name: &str, properties: &Properties) -> Result<Answer> {
    properties::for_database(properties)?;
    let db = context.meta.view(|state| state.find_database(name).map(|database| database.id));
    let db = db.ok_or_else(|| error::unknown_database(name))?;
    let properties = properties.clone();
    context.meta.propose(Command::Define(Definition::SetDatabase { db, properties })).await?;
    Ok(Answer::ok())
}

/// ALTER DATABASE ... RENAME. Views that name it follow.
pub(in crate::exec) async fn rename_database(
    context: &Context,
    session: &mut Session,
    name: &str,
    to: &str,
) -> Result<Answer> {
    names::check_not_reserved(to)?;
    let state = context.meta.view(State::clone);
    let db = state.database(name)?.id;
    // A database in the recycle bin that had the same name means itself.
    let means_it =
        |db: DbId| state.databases.contains_key(&db) || state.bin.get(&db.0).is_none_or(|one| one.what.name() != name);
    let views = Some(coffer_fe_query::new_view_texts(&state, (name, to), means_it));
    context.meta.propose(Command::Define(Definition::RenameDatabase { db, name: to.to_owned(), views })).await?;
    if session.database.as_deref() == Some(name) {
        session.database = Some(to.to_owned());
    }
    Ok(Answer::ok())
}

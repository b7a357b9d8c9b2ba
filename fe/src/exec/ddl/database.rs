//! CREATE, ALTER and DROP DATABASE.

use super::{as_warning, wait_briefly, wait_for_visible_loads};
use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use crate::exec::names;
use crate::exec::session::Session;
use crate::load::label;
use coffer_fe_backup::attachment;
use coffer_fe_backup::schedule::renames;
use coffer_fe_meta::catalog::database::{Database, PAUSE_PARTITION_DROPS, READ_ONLY, STANDBY};
use coffer_fe_meta::catalog::history::HISTORY_RETENTION;
use coffer_fe_meta::catalog::job::JobError;
use coffer_fe_meta::catalog::migration::{self, Role};
use coffer_fe_meta::command::Command;
use coffer_fe_meta::definition::{DatabaseChange, Definition};
use coffer_fe_meta::error::{self, Error, ErrorKind, Result, number};
use coffer_fe_meta::limits::MAX_LABELS_PER_STATEMENT;
use coffer_fe_meta::lookup::JobKind;
use coffer_fe_meta::state::State;
use coffer_fe_raft::preparatory;
use coffer_fe_schema::properties;
use coffer_fe_sql::ast::Properties;
use coffer_mysql::{quote, quote_identifier};
use coffer_proto::ids::DbId;
use coffer_stdx::time::now_ms;

pub async fn create_database(
    context: &Context,
    name: &str,
    if_not_exists: bool,
    properties: &Properties,
) -> Result<Answer> {
    let (name, properties) = (name.to_owned(), checked(properties)?);
    let created = match coffer_fe_sql::names::check_not_reserved(&name) {
        Ok(()) if properties.is_empty() => context.meta.propose(Command::CreateDatabase { name }).await,
        Ok(()) => context.meta.propose(Command::Define(Definition::CreateDatabase { name, properties })).await,
        Err(error) => Err(error),
    };
    match created {
        Ok(_) => Ok(Answer::affected(1, "")),
        Err(error) if if_not_exists && error.kind() == ErrorKind::AlreadyExists => Ok(as_warning(&error)),
        Err(error) => Err(error),
    }
}

/// DROP DATABASE: moves it to the recycle bin, or with FORCE drops it permanently.
pub async fn execute_drop_database(
    context: &Context,
    session: &mut Session,
    name: &str,
    if_exists: bool,
    force: bool,
) -> Result<Answer> {
    if names::is_system_database(name) {
        return Err(Error::denied(format!("Access denied for user '{}' to database '{name}'", session.user))
            .numbered(number::DATABASE_DENIED));
    }
    let Some(db) = context.meta.view(|state| state.find_database(name).map(|database| database.id)) else {
        let error = error::database_not_there(name);
        return if if_exists { Ok(as_warning(&error)) } else { Err(error) };
    };
    let mut done = Done::default();
    if context.meta.view(|state| state.attachments.contains_key(&db)) {
        done.warnings.extend(attachment::detach(&context.backup(), db).await?);
    } else {
        // Check this first, so that a drop that would be refused does not cancel a running restore.
        context.meta.view(|state| check_droppable(state, db))?;
        let command = if force {
            done.warnings.extend(end_job(context, db).await?);
            Command::DropDatabase { db }
        } else {
            wait_for_visible_loads(context, db, None, None).await;
            Command::Define(Definition::RecycleDatabase { db, now_ms: now_ms() })
        };
        context.meta.propose(command).await?;
    }
    if session.database.as_deref() == Some(name) {
        session.database = None;
    }
    Ok(Answer::Done(done))
}

/// The usual error for a moved database sends the statement to the cluster that has the live rows.
fn check_droppable(state: &State, db: DbId) -> Result<()> {
    let found = state.databases.get(&db).map(|database| (&database.name, Role::of(&database.properties)));
    let Some((name, Some(Role::Moved(target)))) = found else { return state.check_writable(db) };
    Err(Error::conflict(format!(
        "Database '{name}' is read-only, because it has moved: it was cut over to {target}. To drop the old copy in this \
         cluster, first run here: ALTER DATABASE {} SET PROPERTIES ('{READ_ONLY}' = 'false')",
        quote_identifier(name)
    ))
    .numbered(number::READ_ONLY_DATABASE))
}

/// Ends the running job of a database that is dropped with FORCE. A restore is cancelled with a warning. A backup may
/// be the last copy of the data, so it gets a moment to finish and otherwise blocks the drop.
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
    preparatory(context.meta.propose(Command::CancelJob { job: job.id, error, now_ms: now_ms() })).await?;
    Ok(Some(format!("restore job {} with label {} is cancelled", job.id, job.label)))
}

pub(in crate::exec) async fn set_database(context: &Context, name: &str, properties: &Properties) -> Result<Answer> {
    let properties = checked(properties)?;
    let db = context.meta.view(|state| state.database(name).map(|database| database.id))?;
    alter(context, db, Definition::SetDatabase { db, properties }).await
}

/// Changes the properties of `db`, and warns if that opens it while another cluster may take its writes.
async fn alter(context: &Context, db: DbId, change: Definition) -> Result<Answer> {
    let warning = context.meta.view(|state| second_writer(state.databases.get(&db)?));
    context.meta.propose(Command::Define(change)).await?;
    let is_open = context.meta.view(|state| state.check_writable(db).is_ok());
    Ok(Answer::Done(Done { warnings: Vec::from_iter(warning.filter(|_| is_open)), ..Done::default() }))
}

fn second_writer(database: &Database) -> Option<String> {
    let role = Role::of(&database.properties)?;
    let (was, other) = match role {
        Role::Moved(target) => ("was cut over to", target),
        Role::Moving(target) => ("was being cut over to", target),
        Role::Standby(source) => ("was a standby of", source),
        _ => return None,
    };
    // Opening a source removes the record of its cutover, without which its standbys would take it for current.
    let closed = match role {
        Role::Standby(_) => [(READ_ONLY.to_owned(), true.to_string())].into(),
        _ => migration::recovered_role(&migration::stored(&database.properties)),
    };
    let pairs = Vec::from_iter(closed.iter().map(|(key, value)| format!("{} = {}", quote(key), quote(value))));
    Some(format!(
        "database '{}' {was} {other}. If that cluster takes writes, both now do, and their rows will differ. To close this \
         one again, run here: ALTER DATABASE {} SET PROPERTIES ({})",
        database.name,
        quote_identifier(&database.name),
        pairs.join(", ")
    ))
}

/// ALTER DATABASE ... IF PROPERTIES, and ADD LOAD LABELS.
pub(in crate::exec) async fn alter_database_if(
    context: &Context,
    name: &str,
    change: DatabaseChange,
    expected: Properties,
) -> Result<Answer> {
    properties::for_database(&expected)?;
    let change = match change {
        DatabaseChange::SetProperties(properties) => DatabaseChange::SetProperties(checked(&properties)?),
        DatabaseChange::AddLabels(labels) if labels.len() > MAX_LABELS_PER_STATEMENT => {
            return Err(Error::limit(format!(
                "Cannot add {} load labels: one statement takes at most {MAX_LABELS_PER_STATEMENT}; use several",
                labels.len()
            )));
        }
        DatabaseChange::AddLabels(labels) => {
            labels.iter().try_for_each(|one| label::check(one))?;
            DatabaseChange::AddLabels(labels)
        }
    };
    let db = context.meta.view(|state| state.database(name).map(|database| database.id))?;
    alter(context, db, Definition::AlterDatabaseIf { db, expected, change }).await
}

/// Validates a database's properties. Lowercases those that have an effect, so that every spelling works.
fn checked(given: &Properties) -> Result<Properties> {
    properties::for_database(given)?;
    let check = |(key, value): (&String, &String)| {
        let (lower_key, lower_value) = (key.to_ascii_lowercase(), value.to_ascii_lowercase());
        match (lower_key.as_str(), lower_value.as_str()) {
            (READ_ONLY | STANDBY | PAUSE_PARTITION_DROPS, "true" | "false" | "") | (HISTORY_RETENTION, "") => {
                Ok((lower_key, lower_value))
            }
            (HISTORY_RETENTION, _) => properties::check_history_retention(value).map(|()| (lower_key, value.clone())),
            (READ_ONLY | STANDBY | PAUSE_PARTITION_DROPS, _) => {
                Err(Error::invalid(format!("Invalid {key} value '{value}'; use true or false")))
            }
            _ => Ok((key.clone(), value.clone())),
        }
    };
    given.iter().map(check).collect()
}

/// ALTER DATABASE ... RENAME. Also rewrites the views that refer to the database.
pub(in crate::exec) async fn rename_database(
    context: &Context,
    session: &mut Session,
    name: &str,
    to: &str,
) -> Result<Answer> {
    coffer_fe_sql::names::check_not_reserved(to)?;
    let state = context.meta.view(State::clone);
    let db = state.database(name)?.id;
    // Skip the views of a dropped database with the same name: in them, the name means the dropped database.
    let means_it =
        |db: DbId| state.databases.contains_key(&db) || state.bin.get(&db.0).is_none_or(|one| one.what.name() != name);
    let views = Some(coffer_fe_sql::view_text::texts_after_rename(&state, name, to, means_it));
    context.meta.propose(Command::Define(Definition::RenameDatabase { db, name: to.to_owned(), views })).await?;
    if session.database.as_deref() == Some(name) {
        session.database = Some(to.to_owned());
    }
    Ok(Answer::Done(Done { warnings: renames::warnings(&state, name, to), ..Done::default() }))
}

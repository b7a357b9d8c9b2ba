//! RESTORE and CANCEL RESTORE. RESTORE returns once the job is recorded; the job runs in the background.
//!
//! Before recording the job, it reads the snapshot's `__info_` and `__meta` objects and checks for objects missing from
//! the snapshot, an existing table that differs, too few backends and too little space.

mod explain;
pub(in crate::exec) mod show;

pub use crate::compat::in_restore::*;
use crate::exec::answer::{Answer, Done};
use crate::exec::backup::cancel_job;
use crate::exec::context::Context;
use crate::exec::privilege::need_admin;
use crate::exec::session::Session;
use coffer_fe_backup::restore::submit::prepare;
use coffer_fe_backup::restore::submit::propose::{self, Accepted};
use coffer_fe_backup::restore::submit::request::{self, RestoreRequest};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::lookup::JobKind;
use coffer_fe_sql::ast::{Cancel, Restore, RestoreDatabase, RowFilter};

pub async fn restore(context: &Context, session: &Session, statement: Restore) -> Result<Answer> {
    let context = &context.backup();
    submit(context, request::by_label(context, session.database.as_deref(), &statement).await?).await
}

pub(super) async fn restore_database(
    context: &Context,
    session: &Session,
    statement: &RestoreDatabase,
) -> Result<Answer> {
    let context = &context.backup();
    submit(context, request::by_time(context, zone(session), statement).await?).await
}

pub(super) async fn explain_snapshot(context: &Context, session: &Session, statement: &Restore) -> Result<Answer> {
    let context = &context.backup();
    let request = request::by_label(context, session.database.as_deref(), statement).await?;
    explain::rows(&prepare::prepare(context, request).await?).map(Answer::Rows)
}

pub(super) async fn explain_database(
    context: &Context,
    session: &Session,
    statement: &RestoreDatabase,
) -> Result<Answer> {
    let context = &context.backup();
    let request = request::by_time(context, zone(session), statement).await?;
    explain::rows(&prepare::prepare(context, request).await?).map(Answer::Rows)
}

/// Records the job. The answer names the snapshot unless the statement gave its timestamp.
async fn submit(context: &coffer_fe_backup::Context, request: RestoreRequest<'_>) -> Result<Answer> {
    let Accepted { info, warnings } = propose::submit(context, request).await?;
    Ok(Answer::Done(Done { affected: 0, warnings, info }))
}

pub(super) fn zone(session: &Session) -> &str {
    session.variables.get("time_zone").map_or("UTC", String::as_str)
}

pub fn show_restores(
    context: &Context,
    session: &Session,
    database: Option<&str>,
    brief: bool,
    filter: &RowFilter,
) -> Result<Answer> {
    need_admin(context, session)?;
    show::rows(context, session, database, brief, filter).map(Answer::Rows)
}

pub async fn cancel(context: &Context, session: &Session, what: &Cancel) -> Result<Answer> {
    cancel_job(context, session, what, JobKind::Restore).await
}

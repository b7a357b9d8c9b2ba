//! VERIFY and REPAIR SNAPSHOT. A statement returns once the job is recorded.

mod show;

pub(super) use show::show;

use crate::exec::answer::{Answer, Done};
use crate::exec::context::Context;
use coffer_fe_meta::catalog::verify::VerifyJob;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Verify;

pub(super) async fn submit(context: &Context, statement: &Verify) -> Result<Answer> {
    let job = coffer_fe_backup::verify::submit(&context.backup(), statement).await?;
    let info = job.map(|job| format!("Started job {job}; see SHOW VERIFY")).unwrap_or_default();
    Ok(Answer::Done(Done { info, ..Done::default() }))
}

/// The verification jobs of `repository`, or of all repositories if it is `None`, oldest first.
fn jobs<'a>(state: &'a State, repository: Option<&str>) -> Result<impl Iterator<Item = &'a VerifyJob> + use<'a>> {
    let id = repository.map(|name| state.repository(name).map(|found| found.id)).transpose()?;
    Ok(state.verifications.values().filter(move |job| id.is_none_or(|id| id == job.spec.repository)))
}

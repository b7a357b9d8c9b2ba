//! Checks a VERIFY or REPAIR statement against its repository and records the job.

use super::request;
use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::command::{Command, Extension, Outcome, VerifyChange};
use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Verify;
use coffer_proto::ids::JobId;
use coffer_repo::Repository;
use coffer_stdx::time::now_ms;

/// Records the job and returns its id, if the state machine reports one.
pub async fn submit(context: &Context, statement: &Verify) -> Result<Option<JobId>> {
    let record = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    let salt = uuid::Uuid::new_v4().as_u64_pair().1;
    let (plain, drill) = request::split_drill(statement)?;
    let spec = request::spec(&plain, record.id, context.config.job_timeout_s.get(), salt)?;
    if context.meta.view(|state| state.backends.is_empty()) {
        return Err(Error::invalid(
            "Cannot verify: backends read the packs, and this cluster has none. Add one, or use cofferctl repository verify",
        ));
    }
    let is_there = within("the repository", async {
        let open = context.open(&record).await?;
        let Some(label) = &statement.label else { return Ok(true) };
        exists(&open, label, statement.timestamp.as_ref()).await
    });
    if !is_there.await? {
        return Err(Error::not_found(format!(
            "Snapshot '{}' does not exist in repository {}; see SHOW SNAPSHOT",
            statement.label.as_deref().unwrap_or_default(),
            record.name
        )));
    }
    let created = match drill {
        Some(drill) => context.propose(Extension::CreateDrill { spec, drill }).await?,
        None => context.meta.propose(Command::Verify { change: VerifyChange::Create(spec), now_ms: now_ms() }).await?,
    };
    match created {
        Outcome::Created(job) => Ok(Some(JobId(job))),
        _ => Ok(None),
    }
}

/// Whether the repository has anything to verify under this label.
async fn exists(open: &Repository, label: &str, timestamp: Option<&String>) -> Result<bool> {
    let (found, strays) = open.overview(Some(label)).await?;
    Ok(!strays.is_empty() || found.iter().any(|one| timestamp.is_none_or(|wanted| *wanted == one.entry.timestamp)))
}

//! COPY jobs. The leader runs `coffer_repo::copy`, and backends move the packs. A new leader starts a job again, and
//! finds in the target what is done.

pub(crate) mod archive;
pub(crate) mod backends;
pub(crate) mod kind;

use crate::backup::submit::properties::{lower_keys, none_left, timeout};
use crate::context::Context;
use crate::repository::{check_apart, check_copy_target};
use crate::restore::submit::choose;
use coffer_fe_cluster::repositories::{within, within_more};
use coffer_fe_meta::catalog::copy::CopySpec;
use coffer_fe_meta::command::{Extension, Outcome};
use coffer_fe_sql::ast::CopySnapshots;
use coffer_proto::ids::JobId;
use coffer_repo::Repository;
use coffer_repo::copy::{Copier, Report};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use std::time::Duration;

const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(1_800);

pub async fn submit(context: &Context, statement: &CopySnapshots) -> Result<JobId> {
    let (spec, _) = prepare(context, statement).await?;
    if context.meta.view(|state| state.backends.is_empty()) {
        return Err(Error::invalid(
            "Cannot copy: backends move the packs, and this cluster has none. Add one, or use cofferctl repository copy",
        ));
    }
    let Outcome::Created(job) = context.propose(Extension::CreateCopy(spec)).await? else {
        return Err(Error::bug("a new COPY job has no id"));
    };
    context.shared.lease_attempts.wait(JobId(job)).await;
    Ok(JobId(job))
}

pub async fn explain(context: &Context, statement: &CopySnapshots) -> Result<Report> {
    let (spec, [source, target]) = prepare(context, statement).await?;
    within_more(
        "a repository",
        EXPLAIN_TIMEOUT,
        Copier::new(&source, &target, spec.labels.as_deref()).estimate().boxed(),
    )
    .await
}

/// Fails with `Conflict` if the job is over.
pub async fn cancel(context: &Context, job: JobId) -> Result<()> {
    let error = (&Error::cancelled("user cancelled")).into();
    context.meta.propose(context.meta.view(|state| state.cancellation(job, error, now_ms()))).await.map(drop)
}

async fn prepare(context: &Context, statement: &CopySnapshots) -> Result<(CopySpec, [Repository; 2])> {
    let mut left = lower_keys(&statement.properties);
    let timeout_s = timeout(left.remove("timeout"), context.config.job_timeout_s.get())?;
    none_left("copy", &left)?;
    let find = |name: &str| context.meta.view(|state| state.repository(name).cloned());
    let (source, target) = (find(&statement.source)?, find(&statement.target)?);
    check_copy_target(&source, &target)?;
    check_apart(context, &source, &target).await?;
    let opened =
        [within("the source", context.open(&source)).await?, within("the target", context.open(&target)).await?];
    if let Some(label) = &statement.label {
        choose::only(&within("the source", opened[0].snapshots_of(label)).await?, label, &source.name)?;
    }
    let labels = statement.label.clone().map(|label| vec![label]);
    Ok((CopySpec { source: source.id, target: target.id, labels, schedule: None, timeout_s }, opened))
}

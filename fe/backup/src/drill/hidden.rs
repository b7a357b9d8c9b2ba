//! Fills and erases a drill's hidden database.

use super::batch::{self, Part};
use crate::context::Context;
use crate::restore::submit::propose;
use crate::restore::submit::request::RestoreRequest;
use coffer_fe_meta::catalog::drill::database_of;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::catalog::verify::VerifyJob;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::Properties;
use coffer_proto::ids::{BackendId, JobId};
use coffer_proto::v1::{self, task::Work};
use coffer_repo::SnapshotId;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use futures::FutureExt;
use futures::future::try_join_all;
use std::collections::BTreeMap;

/// Restores one replica from the repository alone. Fails with `Corrupt` if the snapshot is at fault.
pub(super) async fn restore(
    context: &Context,
    job: &VerifyJob,
    snapshot: SnapshotId,
    parts: &[Part<'_>],
) -> Result<()> {
    let (name, repository) = (database_of(job.id), context.repository(job.spec.repository)?);
    // `job_timeout_s` may be shorter than a RESTORE accepts. The drill's own timeout then ends both.
    let timeout = job.spec.timeout_s.max(crate::backup::submit::properties::MIN_TIMEOUT_S).to_string();
    let properties = [("force_download", "true"), ("replication_num", "1"), ("timeout", timeout.as_str())];
    let properties = Properties::from(properties.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let (objects, tablets) = (batch::objects(parts), parts.iter().flat_map(|part| part.tablets()).copied().collect());
    let request =
        RestoreRequest::internal(context, &repository, snapshot, &name, &objects, &properties)?.of_tablets(&tablets);
    propose::submit(context, request).boxed().await?;
    let outcome = |state: &State| {
        let Some(restore) = state.restores.values().rev().find(|restore| restore.db_name == name) else {
            return Some(Err(Error::conflict("the drill's database was dropped; run the drill again")));
        };
        restore.state.is_over().then(|| match &restore.error {
            None => Ok(()),
            Some(error) => {
                Err(Error::new(ErrorKind::from_name(&error.kind).unwrap_or(ErrorKind::Bug), &*error.message))
            }
        })
    };
    context.until(outcome).await
}

/// Removes the database, bypassing the recycle bin and the trash. Idempotent. The files go first, because the catalog is
/// the only list of them. A backend that is down drops its tablets when it returns.
pub(crate) async fn erase(context: &Context, job: JobId) -> Result<()> {
    let Some(db) = context.meta.view(|state| state.find_database(&database_of(job)).map(|found| found.id)) else {
        return Ok(());
    };
    if let Some(restore) = context.meta.view(|state| state.running_job(db)) {
        let error = (&Error::cancelled("its drill has ended or starts again")).into();
        match context.meta.propose(Command::CancelJob { job: restore.id, error, now_ms: now_ms() }).await {
            Err(error) if error.kind() != ErrorKind::Conflict => return Err(error),
            _ => context.until(|state| state.running_job(db).is_none().then_some(())).await,
        }
    }
    let mut tablets: BTreeMap<BackendId, Vec<u64>> =
        context.live_backends().await.into_iter().map(|id| (id, Vec::new())).collect();
    context.meta.view(|state| {
        for (_, tablet) in
            state.databases.get(&db).into_iter().flat_map(|found| found.tables.values()).flat_map(Table::tablets)
        {
            tablet
                .replicas
                .iter()
                .for_each(|backend| _ = tablets.entry(*backend).and_modify(|ids| ids.push(tablet.id.0)));
        }
    });
    tablets.retain(|_, ids| !ids.is_empty());
    let drops = tablets.into_iter().map(|(backend, tablet_ids)| {
        let work = Work::Drop(v1::DropTablets { tablet_ids, erase: true });
        context.backends.run(backend, format!("drop/{job}/{}", context.backends.unique()), work)
    });
    try_join_all(drops).await?;
    context.meta.propose(Command::DropDatabase { db }).await.map(drop)
}

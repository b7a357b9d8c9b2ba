//! ADMIN CLEAN TRASH: backends empty their trash immediately instead of waiting for it to expire.
//!
//! Files left by a crash during the cleanup are removed when they expire or when the statement is repeated.

use super::find_backends;
use crate::exec::answer::Answer;
use crate::exec::context::Context;
use coffer_fe_meta::error::{Error, Result};
use coffer_proto::ids::BackendId;
use coffer_proto::v1;
use coffer_proto::v1::task::Work;
use std::time::Duration;

/// How long to wait for a backend. A slower one continues in the background.
const CLEAN_TIMEOUT: Duration = Duration::from_secs(300);

/// Tells the named backends to empty their trash, or all live backends if none are named.
pub(in crate::exec) async fn clean(context: &Context, named: &[String]) -> Result<Answer> {
    let backends = match named.is_empty() {
        true => context.meta.view(|state| state.backends.keys().copied().collect::<Vec<_>>()),
        false => context.meta.view(|state| find_backends(state, named))?,
    };
    let wanted = |backend: &BackendId| !named.is_empty() || context.backends.alive(*backend);
    let tasks = backends.into_iter().filter(wanted).map(|backend| clean_one(context, backend));
    let failed: Vec<String> = futures::future::join_all(tasks).await.into_iter().filter_map(Result::err).collect();
    match failed.is_empty() {
        true => Ok(Answer::ok()),
        false => Err(Error::unavailable(format!("not every trash was emptied: {}", failed.join("; ")))),
    }
}

async fn clean_one(context: &Context, backend: BackendId) -> std::result::Result<(), String> {
    let id = format!("trash/{backend}/{}", context.backends.unique());
    let run = context.backends.run(backend, id, Work::CleanTrash(v1::CleanTrash {}));
    match tokio::time::timeout(CLEAN_TIMEOUT, run).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("backend {backend}: {error}")),
        Err(_) => Err(format!("backend {backend}: not within {} s", CLEAN_TIMEOUT.as_secs())),
    }
}

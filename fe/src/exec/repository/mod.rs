//! Statements about repositories, and opening one for a statement.
//!
//! A statement never hangs on a storage: calls through a broker end after [`Timeouts::broker_call_ms`] with the cause that the broker
//! met, and everything together after [`Timeouts::repository_ms`]. Errors name the repository, its location and endpoint, and
//! the broker.
//!
//! Modules: `properties`, `protection` | `overlap` | `folder` | `change`, `show`.

mod change;
mod folder;
mod overlap;
pub mod properties;
mod protection;
#[cfg(test)]
mod sample;
mod show;

pub use change::{alter, create, drop};
pub(in crate::exec) use overlap::is_same;
pub use show::{show, show_create};

use crate::exec::context::Context;
use coffer_fe_cluster::protection::object_lock;
use coffer_fe_cluster::timeouts::Timeouts;
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::error::{Context as _, Error, Result};
use coffer_repo::Credential;
use coffer_stdx::retry;
use coffer_store::{LocalAccess, Store};
use std::sync::Arc;
use std::time::Duration;

/// How long a statement talks to a repository before it gives up.
pub const REPOSITORY_WITHIN: Duration = Duration::from_millis(Timeouts::DEFAULT.repository_ms);
/// The MySQL number of errors without a number of their own.
const COMMON_ERROR: u16 = 1105;
/// Properties that say where a storage answers.
const ENDPOINTS: [&str; 6] =
    ["s3.endpoint", "AWS_ENDPOINT", "bos_endpoint", "aws.s3.endpoint", "fs.defaultFS", "s3.region"];

/// The way to a repository's storage, for a statement that somebody waits for.
async fn store(context: &Context, repository: &Repository) -> Result<Arc<dyn Store>> {
    Ok(connect(context, repository).await?.0)
}

/// The same, with the credential that the catalog has for the repository.
async fn connect(context: &Context, repository: &Repository) -> Result<(Arc<dyn Store>, Credential)> {
    let mut spec = context.meta.view(|state| context.backends.storage(state, repository, (&context.config.host, 0)))?;
    spec.patience_ms = Timeouts::current().broker_call_ms;
    spec.leader = Some(context.meta.mark()?);
    let access = LocalAccess { roots: context.config.local_roots.clone(), conf_dir: context.config.conf_dir.clone() };
    coffer_fe_cluster::protection::connect(&spec, &access).await
}

/// Open a repository of the catalog. Callers put it [`within`] a limit.
pub async fn open(context: &Context, repository: &Repository) -> Result<coffer_repo::Repository> {
    let opening = async {
        let (store, credential) = connect(context, repository).await?;
        coffer_repo::Repository::open_with(store, &repository.remote_name, &credential).await
    };
    let open = opening.await.context(|| target(repository))?.with_object_lock(object_lock(&repository.properties)?);
    if !repository.read_only
        && let Err(error) = open.store_info().await
    {
        tracing::warn!(repository = %repository.name, %error, "cannot rewrite the missing __repo_info");
    }
    // A repository that an earlier release locked has no such record yet.
    if !repository.read_only
        && let Err(error) = open.record_object_lock().await
    {
        tracing::warn!(repository = %repository.name, %error, "cannot record the use of Object Lock");
    }
    Ok(open)
}

/// A statement must not hang on a storage that does not answer; out of time it says what the last try met.
pub async fn within<T>(what: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    within_more(what, Duration::ZERO, work).await
}

/// The same for work that may take so much longer.
pub async fn within_more<T>(what: &str, more: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let limit = Duration::from_millis(Timeouts::current().repository_ms).saturating_add(more);
    let late = || {
        Error::timeout(format!(
            "{what} did not answer within {} s; check that the location and its endpoint are right and can be reached, \
             and see SHOW BROKER",
            limit.as_secs()
        ))
    };
    retry::within(limit, late, work).await.map_err(numbered)
}

/// Gives a storage error the generic number, so that a denied request is not reported as a missing privilege.
pub(in crate::exec) fn numbered(error: Error) -> Error {
    if error.number() == 0 { error.numbered(COMMON_ERROR) } else { error }
}

/// A repository as errors name it: `repository r (s3://b/p at http://host:9000 through broker b)`.
fn target(repository: &Repository) -> String {
    let endpoint = ENDPOINTS.iter().find_map(|key| repository.properties.get(*key));
    let at = endpoint.map(|endpoint| format!(" at {endpoint}")).unwrap_or_default();
    let through = match &repository.access {
        Access::Broker(name) => format!(" through broker {name}"),
        Access::S3 | Access::Hdfs | Access::Local => String::new(),
    };
    format!("repository {} ({}{at}{through})", repository.name, repository.location)
}

#[cfg(test)]
mod tests {
    use super::sample::repository;
    use super::*;
    use coffer_fe_meta::error::ErrorKind;

    #[test]
    fn errors_name_location_endpoint_and_broker() {
        let pairs = [("s3.endpoint", "http://h:9000"), ("s3.region", "x"), ("s3.secret_key", "hunter2")];
        let through = target(&repository(Access::Broker("b".to_owned()), "s3://b/p", &pairs));
        assert_eq!(through, "repository r (s3://b/p at http://h:9000 through broker b)");
        assert_eq!(target(&repository(Access::Local, "/r", &[])), "repository r (/r)");
    }

    #[tokio::test]
    async fn a_storage_error_is_not_a_missing_privilege() {
        let denied = std::future::ready(Err::<(), _>(Error::denied("access key is wrong")));
        let error = within("r", denied).await.unwrap_err();
        assert_eq!((error.kind(), error.number()), (ErrorKind::Denied, COMMON_ERROR));
    }
}

//! Opens the repositories of the catalog, for statements and for jobs.
//!
//! A statement never hangs on storage: each broker call fails after [`Timeouts::broker_call_ms`] with the broker's own
//! error, and the whole operation after [`Timeouts::repository_ms`] without an answer. Errors name the repository, its
//! location and endpoint, and the broker.

use crate::backends::Backends;
use crate::config::Config;
use crate::timeouts::Timeouts;
use crate::{protection, segments};
use coffer_fe_meta::catalog::cluster::{Access, Repository};
use coffer_fe_meta::catalog::drill::WrongSnapshot;
use coffer_fe_meta::error::{Context as _, Error, Result};
use coffer_fe_raft::Meta;
use coffer_proto::ids::JobId;
use coffer_proto::v1::StorageSpec;
use coffer_repo::Credential;
use coffer_repo::verify::WrongRows;
use coffer_stdx::retry;
use coffer_store::requests::Activity;
use coffer_store::{LocalAccess, Store};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The generic MySQL error number.
const COMMON_ERROR: u16 = 1105;
/// Properties that identify the storage endpoint.
const ENDPOINTS: [&str; 6] =
    ["s3.endpoint", "AWS_ENDPOINT", "bos_endpoint", "aws.s3.endpoint", "fs.defaultFS", "s3.region"];

/// Why a repository is opened. It decides the timeouts and how much of the repository is read.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    /// A statement or a schedule step. Broker calls time out early, and a missing `__repo_info` is rewritten.
    Statement,
    /// A job reads. A missing repository is a transient error, so the job waits until its timeout.
    Read(JobTask<'a>),
    /// A job writes its lease or `__meta`. Each write checks that the repository exists, so `JobTask::first_handle` is
    /// reused without a check.
    Write(JobTask<'a>),
    /// A job commits its snapshot. `JobTask::first_handle` is reused, after finding a broker that has it mounted.
    Commit(JobTask<'a>),
    /// A job deletes what it wrote. A missing repository is a permanent error, because a cleanup has no timeout.
    Cleanup(JobTask<'a>),
}

/// The task on whose behalf a repository is opened.
#[derive(Clone, Copy)]
pub struct JobTask<'a> {
    pub job: JobId,
    /// The task's name in the logs of brokers.
    pub name: &'a str,
    /// Selects one of several equally good brokers.
    pub turn: u32,
    /// A handle that the task may reuse. If there is none, it is set to the one that the task opens.
    pub first_handle: &'a OnceLock<coffer_repo::Repository>,
}

#[derive(Clone, Copy)]
pub struct Repositories<'a> {
    meta: &'a Meta,
    backends: &'a Backends,
    config: &'a Config,
}

impl<'a> Repositories<'a> {
    pub fn new(meta: &'a Meta, backends: &'a Backends, config: &'a Config) -> Repositories<'a> {
        Repositories { meta, backends, config }
    }

    /// Opens a repository; `NotLeader` on a follower. A statement calls this [`within`] a timeout.
    pub async fn open(self, record: &Repository, purpose: Purpose<'_>) -> Result<coffer_repo::Repository> {
        let name = &record.remote_name;
        let opening = async {
            let (store, credential) = self.connect(record, purpose).await?;
            match (purpose, purpose.task().and_then(|task| task.first_handle.get())) {
                (Purpose::Statement | Purpose::Cleanup(_), _) => {
                    coffer_repo::Repository::open_with(store, name, &credential).await
                }
                (Purpose::Commit(_), Some(first)) if store.may_be_mount_point() => {
                    let open = first.through(store)?;
                    open.check_there().await.map(|()| open)
                }
                (Purpose::Write(_) | Purpose::Commit(_), Some(first)) => first.through(store),
                (Purpose::Read(_) | Purpose::Write(_) | Purpose::Commit(_), _) => {
                    coffer_repo::Repository::reopen_with(store, name, &credential).await
                }
            }
        };
        let open = match purpose.task() {
            Some(task) => opening.await.inspect(|open| _ = task.first_handle.get_or_init(|| open.clone()))?,
            None => opening.await.context(|| target(record))?,
        };
        let open = self.configured(record, open)?;
        let open = match purpose {
            // These never look at the archive, which may have a segment for each of a thousand databases.
            Purpose::Write(_) | Purpose::Commit(_) => open,
            _ => open.with_open_segments(self.meta.view(|state| segments::open_in(state, record.id))?),
        };
        if purpose.task().is_none() && !record.read_only {
            if let Err(error) = open.store_info().await {
                tracing::warn!(repository = %record.name, %error, "cannot rewrite the missing __repo_info");
            }
            // Record the use of Object Lock in the repository, because earlier releases did not.
            if let Err(error) = open.record_object_lock().await {
                tracing::warn!(repository = %record.name, %error, "cannot record the use of Object Lock");
            }
        }
        Ok(open)
    }

    /// A new handle for a schedule step, to a repository that was opened a moment ago. It makes no request, and does not know
    /// which segments of the archive are being written.
    pub async fn reconnect(
        self,
        record: &Repository,
        opened: &coffer_repo::Repository,
    ) -> Result<coffer_repo::Repository> {
        let (store, _) = self.connect(record, Purpose::Statement).await.context(|| target(record))?;
        self.configured(record, opened.through(store)?.with_open_segments(Vec::new()))
    }

    /// Applies the Object Lock of the repository's properties, or else the one that this cluster has adopted.
    pub fn with_lock(self, record: &Repository, open: coffer_repo::Repository) -> Result<coffer_repo::Repository> {
        let adopted = self.meta.view(|state| state.extensions().locks.get(&record.id)?.adopted);
        Ok(match (protection::object_lock(&record.properties)?, adopted) {
            (None, Some((period_ms, is_compliance))) => {
                open.with_adopted_lock(Some(coffer_repo::ObjectLock::new(period_ms, is_compliance)))
            }
            (own, _) => open.with_object_lock(own),
        })
    }

    /// Applies the repository's properties and the damage that this cluster knows of.
    fn configured(self, record: &Repository, open: coffer_repo::Repository) -> Result<coffer_repo::Repository> {
        let open = self.with_lock(record, open)?;
        let has_folders = record.location.starts_with("hdfs:") || open.may_be_mount_point();
        let open = open.listing_by_folder(has_folders);
        Ok(self.meta.view(|state| {
            let damage = || state.unrecorded_damage.get(&record.id).into_iter().flatten();
            let packs = damage().filter_map(|found| found.pack.as_ref()?.parse().ok()).collect();
            let mut labels = BTreeMap::<String, String>::new();
            for (label, found) in damage().flat_map(|found| found.labels.iter().map(move |label| (label, found))) {
                let last = labels.entry(label.clone()).or_default();
                *last = found.timestamp.as_str().max(last).to_owned();
            }
            let wrong = state.extensions().wrong_snapshots.iter().flat_map(wrong_rows).collect();
            open.with_unrecorded_damage(packs, labels).with_wrong_rows(wrong)
        }))
    }

    /// Returns the store of a repository, which need not exist yet, and its credential from the catalog.
    pub async fn connect(self, record: &Repository, purpose: Purpose<'_>) -> Result<(Arc<dyn Store>, Credential)> {
        let turn = purpose.task().map_or(0, |task| u64::from(task.turn));
        let spec = self.meta.view(|state| self.backends.storage_spec(state, record, &self.config.host, turn))?;
        let mut spec = match purpose.task() {
            None => StorageSpec { patience_ms: Timeouts::current().broker_call_ms, ..spec },
            Some(task) => {
                // Confirm leadership, so that a stale leader does not write. If leadership is lost later, brokers
                // reject the writes.
                self.meta.barrier().await?;
                StorageSpec { job_id: task.job.0, task_id: task.name.to_owned(), ..spec }
            }
        };
        spec.leader = Some(self.meta.mark()?);
        let access = LocalAccess { roots: self.config.local_roots.clone(), conf_dir: self.config.conf_dir.clone() };
        let (store, credential) = protection::connect(&spec, &access).await?;
        Ok((coffer_store::metered::wrap(store, &record.remote_name, Activity::current()), credential))
    }
}

impl<'a> Purpose<'a> {
    fn task(self) -> Option<JobTask<'a>> {
        match self {
            Purpose::Statement => None,
            Purpose::Read(task) | Purpose::Write(task) | Purpose::Commit(task) | Purpose::Cleanup(task) => Some(task),
        }
    }
}

/// A finding of the metadata in the form that a repository takes.
pub fn wrong_rows(found: &WrongSnapshot) -> Result<WrongRows> {
    let id = coffer_repo::SnapshotId::new(&found.label, &found.timestamp)?;
    Ok(WrongRows::new(id, found.identity.clone(), found.problem.clone()))
}

/// Runs `work` with the repository timeout, which starts again at each answer from a repository. A timeout error
/// includes the cause of the last failed attempt.
pub async fn within<T>(what: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    within_more(what, Duration::ZERO, work).await
}

/// Like [`within`], with the timeout extended by `more`.
pub async fn within_more<T>(what: &str, more: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let limit = Duration::from_millis(Timeouts::current().repository_ms).saturating_add(more);
    let late = || {
        Error::timeout(format!(
            "{what} did not answer within {} s; check that the location and its endpoint are right and can be reached, \
             and see SHOW BROKER",
            limit.as_secs()
        ))
    };
    retry::unless_stalled(limit, late, work).await.map_err(numbered)
}

/// Gives a storage error the generic MySQL error number, so that a denied request is not reported as a missing
/// privilege.
pub fn numbered(error: Error) -> Error {
    if error.number() == 0 { error.numbered(COMMON_ERROR) } else { error }
}

/// Describes a repository for error messages: `repository r (s3://b/p at http://host:9000 through broker b)`.
pub fn target(repository: &Repository) -> String {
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
    use super::*;
    use coffer_fe_meta::error::ErrorKind;
    use coffer_fe_meta::fixtures::repository;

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

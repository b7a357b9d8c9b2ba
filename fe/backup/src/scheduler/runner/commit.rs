//! The leader's own repository tasks: writing `__meta`, committing, and cleaning up after a cancelled backup.

use super::Runner;
use crate::backup::bases::Bases;
use crate::backup::snapshot;
use crate::job::action::Key;
use crate::job::lease;
use coffer_fe_meta::catalog::job::BackupState;
use coffer_proto::ids::JobId;
use coffer_repo::{PackPrefix, SnapshotId};
use coffer_stdx::{Error, ErrorKind, Result};
use std::time::Duration;

/// Timeout for one attempt to write or remove a snapshot's metadata.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a broker may still complete a write after its client is gone.
const LATE_WRITE_GRACE: Duration = Duration::from_millis(1_500);

impl Runner {
    pub(super) async fn write_meta(&self, job: JobId) -> Result<String> {
        let job = self.backup(job)?;
        let id = SnapshotId::new(&job.label, &job.timestamp)?;
        let repository = self.open(job.id, Key::Meta, job.repository).await?;
        Ok(repository.write_meta(&id, &snapshot::meta(&job)).await?.name)
    }

    pub(super) async fn write_info(&self, job: JobId) -> Result<()> {
        let job = self.backup(job)?;
        let BackupState::UploadInfo { manifests, meta } = &job.state else {
            return Err(Error::cancelled(format!("job {} is {}", job.id, job.state.name())));
        };
        let id = SnapshotId::new(&job.label, &job.timestamp)?;
        let repository = self.open(job.id, Key::Info, job.repository).await?;
        let content = snapshot::meta(&job);
        let meta = match snapshot::meta_ref(&content, meta) {
            Some(known) => known,
            // The checksum differs, so another Coffer version wrote `__meta`. Write a new one for `__info` to use.
            None => repository.write_meta(&id, &content).await?,
        };
        let cluster = self.context.meta.view(|state| state.cluster_id.clone());
        let info = snapshot::info(&job, manifests, meta, cluster);
        let bases = self.bases(job.id).await?.map(Bases::ids).unwrap_or_default();
        let written = repository.commit(info, snapshot::origin(&job), &bases).await;
        if written.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt) {
            // Rewrite `__meta` in case it is missing, so that the retry can commit.
            repository.write_meta(&id, &content).await?;
        }
        written
    }

    pub(super) async fn remove_leftovers(&self, job: JobId) -> Result<()> {
        let job = self.backup(job)?;
        let id = SnapshotId::new(&job.label, &job.timestamp)?;
        let packs: PackPrefix = job.pack_prefix.parse()?;
        let meta = snapshot::meta(&job);
        match self.open(job.id, Key::Leftovers, job.repository).await {
            Ok(repository) => {
                let remover = self.context.meta.view(|state| lease::remover(state, self.clock.now_ms()));
                let remove = || async {
                    match job.times.transfer_finished {
                        0 => repository.abandon(&id, &packs, &meta).await,
                        _ => repository.withdraw(&id, &packs, &meta, &remover).await,
                    }
                };
                remove().await?;
                // Delete a second time, because a broker may still have been completing a write for a stopped backend.
                tokio::time::sleep(LATE_WRITE_GRACE).await;
                remove().await
            }
            // Skip the cleanup if the repository was dropped. Otherwise return the error, as it may only be unmounted.
            Err(_) if !self.context.meta.view(|state| state.repositories.contains_key(&job.repository)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

pub(super) async fn with_timeout<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::timeout(format!("the repository took longer than {} s", REPOSITORY_TIMEOUT.as_secs()));
    tokio::time::timeout(REPOSITORY_TIMEOUT, work).await.map_err(late)?
}

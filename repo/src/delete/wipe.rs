//! Deletes a whole repository, for `delete_if_exists`.

use crate::crypto::Credential;
use crate::format::layout::{SnapshotId, SnapshotObject};
use crate::repository::{EncryptionEvidence, Repository};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_store::Store;
use futures::FutureExt;
use std::sync::Arc;

impl Repository {
    /// Deletes the folder of the repository `remote_name`, which the caller knows as `local_name`. Idempotent. Deletes
    /// nothing if a snapshot is on hold, unreadable, or was made under another name than `local_name`.
    pub async fn wipe(store: Arc<dyn Store>, remote_name: &str, local_name: &str) -> Result<()> {
        Repository::wipe_with(store, remote_name, local_name, &Credential::None).await
    }

    /// Like [`Repository::wipe`]. An encrypted repository needs its key, and one under Object Lock is not deleted.
    pub async fn wipe_with(
        store: Arc<dyn Store>,
        remote_name: &str,
        local_name: &str,
        credential: &Credential,
    ) -> Result<()> {
        let mut repository = Repository::with_defaults(Arc::clone(&store), remote_name, 0)?;
        if repository.encryption_evidence().await? == EncryptionEvidence::Encrypted {
            repository = Repository::open_with(store, remote_name, credential).await?;
        }
        let repository = repository.lock_aware().await?;
        let (folder, mut clock) = (repository.layout.root(), Some(now_ms()));
        // Checking `__repo_info` first fails early: it stays locked for as long as the newest snapshot does.
        if let Some(lock) = repository.lock_on(&repository.layout.repo_info(), &mut clock).await? {
            return Err(Error::conflict(format!("'{folder}' was not deleted because it is {lock}")));
        }
        if let Some(stray) = repository.strays().await?.first() {
            return Err(Error::conflict(format!(
                "'{folder}' was not deleted because of '{}': {}",
                stray.path, stray.problem
            )));
        }
        let mut checks = Vec::new();
        let holds = repository.holds().await?;
        for (snapshot, info) in repository.all_infos().await? {
            if holds.contains(&snapshot) {
                return Err(Error::conflict(format!(
                    "'{}' was not deleted because its snapshot {snapshot} is on hold. Release it with ALTER SNAPSHOT first",
                    repository.layout.root()
                )));
            }
            if let Some(lock) = repository.lock_on(&repository.layout.path_of(&snapshot, &info), &mut clock).await? {
                return Err(Error::conflict(format!(
                    "'{folder}' was not deleted because its snapshot {snapshot} is {lock}"
                )));
            }
            let (repository, name) = (repository.clone(), local_name.to_owned());
            checks.push(
                async move {
                    repository.check_made_under(&name, &snapshot, &info).await?;
                    Ok(vec![repository.layout.snapshot_object(snapshot.label(), &info.name())])
                }
                .boxed(),
            );
        }
        let infos = repository.gather(checks.into_iter()).await?;
        tracing::warn!(%folder, snapshots = infos.len(), "deleting a repository");
        // Delete the `__info_` objects first, so that a crash leaves no snapshot that looks complete.
        repository.delete_all(infos).await?;
        repository.delete(folder.to_owned(), true).await
    }

    async fn check_made_under(&self, name: &str, snapshot: &SnapshotId, info: &SnapshotObject) -> Result<()> {
        let stored = self.read_stored_info(snapshot, info).await;
        // A snapshot that records no repository name is assumed to have been made under the folder's name.
        let reason =
            match stored.map(|stored| stored.origin.repository_name.unwrap_or_else(|| self.info().name.clone())) {
                Ok(other) if other != name => format!("was made under the repository name '{other}'"),
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                Err(error) if error.kind().is_transient() => return Err(error),
                Err(error) => format!("may belong to another repository name ({error})"),
            };
        Err(Error::conflict(format!(
            "'{}' was not deleted because its snapshot {snapshot} {reason}. Use another remote_name or location, or, to \
             delete that backup permanently, run DROP SNAPSHOT first",
            self.layout.root()
        )))
    }
}

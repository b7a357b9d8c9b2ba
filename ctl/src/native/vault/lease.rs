//! A lease that keeps drops and prunes away from what a command reads or writes in the vault.

use coffer_repo::{Lease, NewSnapshot, PackPrefix, Repository, SnapshotId};
use coffer_stdx::Result;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// How long the lease outlives a killed command.
const DURATION_MS: u64 = 120_000;
const RENEWAL: Duration = Duration::from_secs(20);

/// A lease that is renewed until it is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    vault: Repository,
    name: String,
    renewal: AbortOnDropHandle<()>,
}

/// The name of the lease of the job that writes under this prefix.
pub(crate) fn name_of_writer(job: PackPrefix) -> String {
    format!("backup-{job}")
}

impl Held {
    pub(crate) async fn take(vault: &Repository, reads: Vec<SnapshotId>, writes: Option<NewSnapshot>) -> Result<Held> {
        let reader = || format!("restore-{}", PackPrefix::random());
        let name = writes.as_ref().map_or_else(reader, |new| name_of_writer(new.pack_prefix));
        let lease = Lease { holder: "cofferctl native".to_owned(), duration_ms: DURATION_MS, writes, reads };
        vault.put_lease(&name, &lease).await?;
        let (renewing, renewed) = (vault.clone(), name.clone());
        let renewal = tokio::spawn(async move {
            loop {
                tokio::time::sleep(RENEWAL).await;
                // A commit checks for itself that nothing was deleted while the lease had lapsed.
                renewing.put_lease(&renewed, &lease).await.ok();
            }
        });
        Ok(Held { vault: vault.clone(), name, renewal: AbortOnDropHandle::new(renewal) })
    }

    /// Ends the lease of a snapshot that has been committed. The snapshot must not count as stored if this fails.
    pub(crate) async fn finish(self) -> Result<()> {
        self.renewal.abort();
        self.renewal.await.ok();
        self.vault.release_or_void_lease(&self.name).await
    }

    /// A lease that cannot be deleted expires.
    pub(crate) async fn release(self) {
        self.renewal.abort();
        self.renewal.await.ok();
        self.vault.release_lease(&self.name).await.ok();
    }
}

//! Writes a backup's meta and info to its repository.

use super::bases::Bases;
use super::snapshot;
use crate::job::carried::is_uploaded;
use coffer_fe_meta::catalog::job::{BackupJob, BackupState, ManifestPart};
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;
use coffer_repo::{Draft, Published, Repository, Sharing, SnapshotId, Tally};
use coffer_stdx::{Error, ErrorKind, Result};

pub(crate) struct Commit<'a> {
    job: &'a BackupJob,
    manifests: &'a [ManifestPart],
    id: SnapshotId,
    cluster: String,
    may_share: bool,
    pub(crate) tally: Option<Tally>,
}

impl<'a> Commit<'a> {
    pub(crate) fn new(state: &State, job: &'a BackupJob) -> Result<Commit<'a>> {
        let (BackupState::SaveMeta { manifests } | BackupState::UploadInfo { manifests, .. }) = &job.state else {
            return Err(Error::cancelled(format!("job {} is {}", job.id, job.state.name())));
        };
        Ok(Commit {
            job,
            manifests,
            id: SnapshotId::new(&job.label, &job.timestamp)?,
            cluster: state.cluster_id.clone(),
            may_share: state.rules >= feature_version::SHARED_METADATA,
            tally: None,
        })
    }

    /// Whether `__meta` is written during the commit's first checks, which saves a small backup a round trip.
    fn defers_meta(&self) -> bool {
        self.may_share && self.job.incremental && self.manifests.iter().any(is_uploaded)
    }

    /// Returns the name of `__meta`, and writes it unless that is deferred.
    pub(crate) async fn save_meta(&self, repository: &Repository) -> Result<String> {
        let meta = snapshot::meta(self.job);
        let stored = meta.placeholder().filter(|_| self.may_share).unwrap_or(meta);
        match self.defers_meta() {
            true => Ok(stored.reference(&self.id)?.name),
            false => Ok(repository.write_meta(&self.id, &stored).await?.name),
        }
    }

    pub(crate) async fn publish(&self, repository: &Repository, bases: &Bases) -> Result<Published> {
        let meta = snapshot::meta(self.job);
        let placeholder = meta.placeholder().filter(|_| self.may_share);
        let stored = placeholder.as_ref().unwrap_or(&meta);
        let reference = stored.reference(&self.id)?;
        // If the name differs, another Coffer version wrote `__meta`.
        if !matches!(&self.job.state, BackupState::UploadInfo { meta, .. } if *meta == reference.name) {
            repository.write_meta(&self.id, stored).await?;
        }
        let (ids, ancestors) = (bases.ids(), bases.ancestors());
        let info = snapshot::info(self.job, self.manifests, reference, self.cluster.clone());
        let mut draft = Draft::new(info, snapshot::origin(self.job), &ids);
        draft.tally.clone_from(&self.tally);
        draft.expects_own_packs = self.manifests.iter().any(|part| part.data_bytes > part.reused_bytes);
        draft.unwritten_meta = self.defers_meta().then_some(stored);
        draft.fresh_bases = bases.is_fresh().then_some(&bases.contents);
        draft.sharing = self.may_share.then(|| Sharing::new(&meta, &bases.contents, &ancestors));
        let published = repository.publish(draft).await;
        // Rewrite `__meta` in case it is missing, so that the retry can commit. But if everything is carried over, its
        // absence is the only sign that the snapshot was already committed and dropped.
        if published.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corrupt)
            && self.manifests.iter().all(is_uploaded)
        {
            repository.write_meta(&self.id, stored).await?;
        }
        published
    }
}

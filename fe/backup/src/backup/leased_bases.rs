//! Chooses, leases and reads the bases of an incremental backup, once under each leader.

use super::bases::{Bases, Candidates};
use crate::damage::remembered;
use crate::job::carried::Carried;
use crate::job_context::{JobContext, gone, with_timeout};
use crate::job_lease::JobLease;
use coffer_fe_meta::catalog::job::{BackupJob, BackupState};
use coffer_repo::{Repository, SnapshotId};
use coffer_stdx::Result;
use futures::FutureExt;
use futures::future::try_join_all;
use std::time::Duration;
use tokio::sync::OnceCell;

/// How long unchanged partitions stay without hard links while the bases are read.
const CARRY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct LeasedBases {
    bases: OnceCell<Bases>,
    /// Covers the new snapshot as well as its bases.
    pub(super) lease: JobLease,
}

pub(super) fn record_of(job: &JobContext) -> Result<BackupJob> {
    job.context.meta.view(|state| state.backups.get(&job.id).cloned()).ok_or_else(|| gone(job.id))
}

/// What an incremental backup that has yet to plan its uploads expects to carry over.
pub(super) fn tentatively_carried(job: &JobContext) -> Carried {
    let partitions = job.context.meta.view(|state| {
        let record = state.backups.get(&job.id).filter(|record| record.incremental)?;
        matches!(record.state, BackupState::Pending | BackupState::Snapshoting | BackupState::UploadSnapshot { .. })
            .then(|| Candidates::of(state, record).unchanged)
    });
    let partitions = partitions.unwrap_or_default();
    Carried { is_tentative: !partitions.is_empty(), partitions, ..Carried::default() }
}

impl LeasedBases {
    /// The bases of an active incremental backup. The first call chooses and leases them.
    pub(super) async fn get(&self, job: &JobContext) -> Result<Option<&Bases>> {
        let has_bases = |record: &BackupJob| record.incremental && !record.state.is_over();
        if !job.context.meta.view(|state| state.backups.get(&job.id).is_some_and(has_bases)) {
            return Ok(None);
        }
        self.bases.get_or_try_init(|| with_timeout(self.choose(job).boxed())).await.map(Some)
    }

    /// What the bases allow to carry over. Nothing if they cannot be read soon: the job must not stay without links.
    pub(super) async fn carried(&self, job: &JobContext) -> Carried {
        match tokio::time::timeout(CARRY_TIMEOUT, self.get(job)).await {
            Ok(Ok(Some(bases))) => bases.carried.clone(),
            _ => Carried::default(),
        }
    }

    /// Leases the likely bases while it chooses and reads the real ones. If they differ, the lease is rewritten. If a base
    /// is being dropped, the index is rebuilt without it.
    async fn choose(&self, job: &JobContext) -> Result<Bases> {
        let (context, record) = (&job.context, record_of(job)?);
        let (repository, known) = (job.open_for_lease(record.repository).await?, context.state_of(record.repository));
        let candidates = context.meta.view(|state| Candidates::of(state, &record));
        let choosing = candidates.choose(&repository, &record, &known.foreign_bases).boxed().shared();
        let claims = async {
            let likely = candidates.likely(&record)?;
            let mut claimed = self.claim(job, &repository, &likely).await?;
            let mut chosen = choosing.clone().await?;
            let ids: Vec<SnapshotId> = chosen.iter().map(|base| base.id.clone()).collect();
            if ids != likely {
                claimed = self.claim(job, &repository, &ids).await?;
            }
            context.shared.lease_attempts.record(job.id);
            chosen.retain(|base| claimed.contains(&base.id));
            Ok((chosen.len() < ids.len()).then_some(chosen))
        };
        let index = async { candidates.index(&repository, &record, choosing.clone().await?).await };
        let (fewer, index): (Result<_>, _) = futures::join!(claims, index);
        let bases = match fewer? {
            Some(usable) => candidates.index(&repository, &record, usable).await?,
            None => index?,
        };
        if let Some(damage) = context.meta.view(|state| remembered::of_bases(state, job.id, bases.damaged())) {
            repository.check_there().await?;
            context.meta.propose(damage).await?;
        }
        Ok(bases)
    }

    /// Writes the lease for these bases, and returns those that are not being dropped.
    async fn claim(&self, job: &JobContext, repository: &Repository, bases: &[SnapshotId]) -> Result<Vec<SnapshotId>> {
        self.lease.write(job, Some(bases.to_vec())).await?;
        let claimed = try_join_all(bases.iter().map(|base| repository.claim_base(base))).await?;
        Ok(bases.iter().zip(claimed).filter(|(_, is_claimed)| *is_claimed).map(|(base, _)| base.clone()).collect())
    }
}

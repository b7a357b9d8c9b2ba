//! A job's repository lease, and this frontend's attempts to take and release it. No I/O.

use coffer_fe_meta::catalog::long_jobs::{KEEP_LEFTOVERS_MS, Uploads};
use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_proto::ids::JobId;
use coffer_repo::{Checksum, Lease, NewSnapshot, Remover, SnapshotId};
use coffer_stdx::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// The job's lease name: unique across clusters, including copies of one cluster, and stable across leaders. A
/// verification takes no lease, so that it never delays retention.
pub(crate) fn name(state: &State, job: JobRef<'_>) -> Option<String> {
    match job {
        JobRef::Backup(job) => Some(backup_name(&job.pack_prefix)),
        JobRef::Restore(job) => Some(format!("restore-{}", unique(state, job.id, job.times.created))),
        JobRef::Verify(_) => None,
    }
}

pub(crate) fn backup_name(pack_prefix: &str) -> String {
    format!("backup-{pack_prefix}")
}

/// The name and content of the lease that keeps an interrupted backup's uploads. It outlasts them by an ordinary lease.
pub(crate) fn of_uploads(state: &State, job: JobId, uploads: &Uploads, lease_ms: u64) -> Result<(String, Lease)> {
    let snapshot = SnapshotId::new(&uploads.label, &uploads.timestamp)?;
    let (days, cluster) = (KEEP_LEFTOVERS_MS / 86_400_000, &state.cluster_id);
    let lease = Lease {
        holder: format!(
            "interrupted backup job {job} of cluster {cluster}, which the next backup continues within {days} days"
        ),
        duration_ms: KEEP_LEFTOVERS_MS + lease_ms,
        writes: Some(NewSnapshot { snapshot, pack_prefix: uploads.pack_prefix.parse()? }),
        reads: Vec::new(),
    };
    Ok((backup_name(&uploads.pack_prefix), lease))
}

/// Identifies a job among those of all clusters. A rolled-back cluster may reuse job ids.
pub(crate) fn unique(state: &State, job: JobId, created_ms: u64) -> String {
    let identity = format!("{} {job} {created_ms}", state.cluster_id);
    format!("{:.16}", Checksum::of(identity.as_bytes()).to_string())
}

pub(crate) fn content(state: &State, job: JobRef<'_>, bases: &[SnapshotId], duration_ms: u64) -> Result<Lease> {
    let snapshot = SnapshotId::new(job.label(), job.timestamp())?;
    let (writes, reads) = match job {
        JobRef::Backup(job) => (Some(NewSnapshot { snapshot, pack_prefix: job.pack_prefix.parse()? }), bases.to_vec()),
        JobRef::Restore(_) | JobRef::Verify(_) => (None, vec![snapshot]),
    };
    let holder = format!("{} job {} of cluster {}", job.kind().name(), job.id(), state.cluster_id);
    Ok(Lease { holder, duration_ms, writes, reads })
}

/// A `Remover` for DROP SNAPSHOT and PRUNE. It lists the leases of this cluster's ended jobs, which can be ignored
/// unless they keep uploads for the next backup.
pub fn remover(state: &State, now_ms: u64) -> Remover {
    let keeps_uploads = |job: &JobRef<'_>| matches!(job, JobRef::Backup(_)) && state.needs_leftover(job.id());
    let jobs = state.jobs().filter(|job| !job.is_active() && !keeps_uploads(job)).filter_map(|job| name(state, job));
    let discarded = state.extensions().long_jobs.leftovers.iter().filter(|(job, _)| !state.needs_leftover(**job));
    let jobs = jobs.chain(discarded.filter_map(|(_, one)| Some(backup_name(&one.uploads()?.pack_prefix))));
    let copies = state.extensions().copies.values().filter(|job| job.is_over());
    let copies = copies.flat_map(|job| coffer_repo::copy::Leases::names(&unique(state, job.id, job.created_ms)));
    Remover { now_ms, ended_leases: jobs.chain(copies).collect() }
}

/// Maximum jobs remembered in [`LeaseAttempts`].
const MAX_ATTEMPTS: usize = 1_024;
/// How long a statement waits for a lease's first write, and an ending job for its release.
pub(crate) const LEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// This frontend's attempts to take and release the leases of recent jobs.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseAttempts {
    /// The jobs that have tried to take their lease.
    taken: watch::Sender<BTreeSet<JobId>>,
    /// Names of the leases whose release failed. Kept here because DROP DATABASE may remove the job's record.
    unreleased: watch::Sender<BTreeMap<JobId, String>>,
}

impl LeaseAttempts {
    pub(crate) fn record(&self, job: JobId) {
        self.taken.send_modify(|jobs| {
            jobs.insert(job);
            if jobs.len() > MAX_ATTEMPTS {
                jobs.pop_first();
            }
        });
    }

    pub(crate) fn record_unreleased(&self, job: JobId, name: String) {
        self.unreleased.send_modify(|leases| {
            leases.insert(job, name);
            if leases.len() > MAX_ATTEMPTS {
                leases.pop_first();
            }
        });
    }

    pub(crate) fn forget_unreleased(&self, job: JobId) {
        self.unreleased.send_modify(|leases| drop(leases.remove(&job)));
    }

    /// Like [`remover`], but also lists the leases of ended jobs that this frontend failed to release.
    pub(crate) fn remover(&self, state: &State, now_ms: u64) -> Remover {
        let (mut remover, unreleased) = (remover(state, now_ms), self.unreleased.borrow());
        let ended = unreleased.iter().filter(|(job, _)| !is_active(state, **job));
        remover.ended_leases.extend(ended.map(|(_, name)| name.clone()));
        remover
    }

    pub(crate) async fn wait(&self, job: JobId) {
        let mut attempts = self.taken.subscribe();
        if tokio::time::timeout(LEASE_TIMEOUT, attempts.wait_for(|jobs| jobs.contains(&job))).await.is_err() {
            tracing::info!(job = job.0, "the job is acknowledged before its lease is written");
        }
    }
}

pub(crate) fn is_active(state: &State, job: JobId) -> bool {
    state.job_summary(job).is_some_and(|job| job.is_active)
}

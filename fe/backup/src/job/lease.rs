//! The repository lease of a job. Pure.

use coffer_fe_meta::jobs::JobRef;
use coffer_fe_meta::state::State;
use coffer_repo::{Checksum, Lease, NewSnapshot, Remover, SnapshotId};
use coffer_stdx::Result;

/// Unique across clusters, including copies of one cluster, and the same under every leader. A verification takes no
/// lease, so that it never delays retention.
pub(crate) fn name(state: &State, job: JobRef<'_>) -> Option<String> {
    match job {
        JobRef::Backup(job) => Some(format!("backup-{}", job.pack_prefix)),
        JobRef::Restore(job) => {
            let identity = format!("{} {} {}", state.cluster_id, job.id, job.times.created);
            Some(format!("restore-{:.16}", Checksum::of(identity.as_bytes()).to_string()))
        }
        JobRef::Verify(_) => None,
    }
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

/// Describes this cluster to DROP SNAPSHOT and PRUNE, so that they do not wait for the leases of its ended jobs.
pub fn remover(state: &State, now_ms: u64) -> Remover {
    Remover {
        now_ms,
        ended_leases: state.jobs().filter(|job| !job.is_active()).filter_map(|job| name(state, job)).collect(),
    }
}

//! Which part of the cluster a finding is about. [`problems`](super::problems) groups findings by it.

use coffer_proto::ids::{JobId, RepositoryId};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The database itself. The finding's cause says the rest.
    Database,
    LostTablets,
    /// The repository cannot be read or written.
    Repository(RepositoryId),
    Damage(RepositoryId),
    /// With the schedule's id.
    Schedule(String, Part),
    /// A manual backup to this repository failed, or has to be repeated.
    Backup(RepositoryId),
    /// The job is stalled or paused.
    Job(JobId),
    /// A drill in this repository failed or was cancelled.
    Drill(RepositoryId),
    /// Drills in this repository leave tablets out.
    DrillLimit(RepositoryId),
    WrongRows(RepositoryId),
    /// Backups in this repository lack its Object Lock.
    Lock(RepositoryId),
    /// The copy with this label is gone from this repository, or is damaged.
    LostCopy(String, RepositoryId),
    /// The verification of the schedule with this id needs this many milliseconds for a pass.
    SlowPass(String, u64),
    /// With the command that ends the write pause.
    Cutover(String),
    Standby,
    /// RESTORE ALL DATABASES failed for the database.
    Recovery,
}

/// What a schedule does, most telling first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Pause,
    Run,
    Archive,
    Copy,
    Retention,
    Verification,
    /// Nothing has failed, but a backup that the next run would take is missing.
    Coverage,
}

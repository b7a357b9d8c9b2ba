//! Mistakes that a run can plant in Coffer, to prove that the checks notice them.
//!
//! Most are made outside the product: `store` changes what the storage does, and `sql/planted.rs` changes statements and
//! replies. The last ten are in Coffer's code, behind `coffer_stdx::simulation::is_planted`.

pub(crate) mod store;
pub(crate) mod thresholds;

use clap::ValueEnum;
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Plant {
    /// A restore over a live database says FINISHED, and changes nothing.
    RestoreChangesNothing,
    /// A restore over a live database always fails.
    RestoreInPlaceFails,
    /// Every restore fails once its repository has any damage.
    DamageFailsRestores,
    /// Retention deletes an intact snapshot once its repository has any damage.
    DamageExpiresSnapshots,
    /// A restore whose archive ends before the AS OF time gives earlier rows without a warning.
    AsOfEndsShort,
    /// A backup fails with CONFLICT for no reason.
    BackupConflicts,
    /// A copy fails with NOT_FOUND for no reason.
    CopyFindsNothing,
    /// A drill fails with INVALID for no reason.
    DrillIsInvalid,
    /// Time travel is always refused.
    TimeTravelRefused,
    /// Health is OK for a damaged backup.
    HealthHidesDamage,
    /// The verdict is SAFE unless the damage is in the newest backup.
    HealthHidesOlderDamage,
    /// Health is OK for an overdue backup.
    HealthHidesOverdue,
    /// Health calls a recent backup overdue.
    FalseAlarm,
    /// Health says FAILING for ever.
    AlarmNeverClears,
    /// Setting a hold sends the event `weakened`.
    FalseWeakening,
    /// A full verification does not read the data in packs.
    VerifyMissesBit,
    /// A verification does not store the damage that it has found.
    VerifyForgetsDamage,
    /// A scheduled verification does not report damage in the metadata of snapshots.
    ScheduleHidesDamage,
    /// A READ ONLY repository lists a snapshot as OK after a restore has failed on it.
    ReadOnlyForgetsDamage,
    /// PRUNE deletes the meta and the parts of a snapshot that has lost its info.
    PruneTakesLostInfo,
    /// Retention takes a successor with a flipped bit in its meta or a part to be intact.
    SuccessorUnchecked,
    /// Retention and PRUNE do not notice that the verification results are damaged.
    ExpiryIgnoresResults,
    /// REPAIR leaves the damaged pack as it is.
    RepairDoesNothing,
    /// A drill compares no row, and says so.
    DrillSkipsComparison,
    /// A drill counts rows as compared, whatever their values are.
    DrillIgnoresValues,
    /// Holds and DROP PARTITION are always refused, which breaks no invariant within one seed.
    NothingToCheck,
    /// Deleting a snapshot also deletes the packs that others share.
    DeletionTakesSharedPacks,
    /// Deleting a snapshot also deletes the mirrors of the layers that others share.
    DeletionTakesSharedLayers,
    /// Deleters do not see the leases of restores and attachments.
    LeasesIgnored,
    /// A copy leaves out the archive's records with changes.
    CopyOmitsChanges,
    /// A COPY statement's job says FINISHED, and copies nothing.
    CopyDoesNothing,
    /// Packs are not locked.
    PacksUnlocked,
    /// A replica keeps the staged rows that it could not publish.
    ReplicaKeepsStagedRows,
    /// A held snapshot keeps all later changes in the archive.
    HoldKeepsWholeArchive,
    /// Retention does not follow a renamed database.
    RetentionIgnoresRename,
    /// Retention lets an unverified snapshot replace the last verified one.
    UnverifiedReplacesVerified,
    /// EXPLAIN RESTORE takes every segment to be intact and without changes, unless it reads the whole history.
    SurveyReadsNothing,
    /// A scheduled verification takes every listed object for one that it has checked.
    BaselineHasEverything,
    /// Retention and copies take an overwritten pack for the one that they have checked.
    ChecksIgnoreOverwrites,
    /// Retention does not read the layers of a manifest part that it has decoded before.
    ChecksSkipKnownLayers,
    /// A backup does not extend a lock that an earlier one has set.
    KnownLocksSuffice,
    /// Retention takes the listing of packs that an earlier run has made.
    ChecksTakeOldListings,
}

/// Makes restores by time read all snapshots and segments. That is no fault, but it uses the same hook.
pub(crate) static READS_WHOLE_HISTORY: AtomicBool = AtomicBool::new(false);

/// Whether two surveys are being compared. Otherwise `archive` would find [`Plant::SurveyReadsNothing`] before `surveys`.
pub(crate) static COMPARES_SURVEYS: AtomicBool = AtomicBool::new(false);

static ACTIVE: OnceLock<Plant> = OnceLock::new();

/// The fault of this run, if it has one.
pub(crate) fn active() -> Option<Plant> {
    ACTIVE.get().copied()
}

/// Answers the product's hook.
pub(crate) fn is_planted(fault: &str) -> bool {
    let applies = |plant: &Plant| *plant != Plant::SurveyReadsNothing || COMPARES_SURVEYS.load(Ordering::Relaxed);
    active().filter(applies).is_some_and(|plant| plant.to_string() == fault)
        || thresholds::is_lowered(fault)
        || fault == "full-survey" && READS_WHOLE_HISTORY.load(Ordering::Relaxed)
}

impl Plant {
    pub(crate) fn activate(self) {
        ACTIVE.set(self).expect("a run has one planted fault");
    }

    pub(crate) fn is_active(self) -> bool {
        active() == Some(self)
    }

    /// The invariant that must find it. A seed that breaks another one does not count.
    pub(crate) fn invariant(self) -> &'static str {
        match self {
            Plant::RestoreChangesNothing => "acknowledged rows",
            Plant::RestoreInPlaceFails | Plant::DamageFailsRestores => "snapshots",
            Plant::DamageExpiresSnapshots
            | Plant::UnverifiedReplacesVerified
            | Plant::SuccessorUnchecked
            | Plant::ChecksIgnoreOverwrites
            | Plant::ChecksSkipKnownLayers
            | Plant::ChecksTakeOldListings
            | Plant::ExpiryIgnoresResults => "retention",
            Plant::AsOfEndsShort => "archive",
            Plant::CopyOmitsChanges | Plant::ReadOnlyForgetsDamage => "damage",
            Plant::CopyDoesNothing => "copies",
            Plant::BackupConflicts | Plant::CopyFindsNothing | Plant::DrillIsInvalid => "jobs",
            Plant::TimeTravelRefused => "time travel",
            Plant::HealthHidesDamage | Plant::HealthHidesOlderDamage | Plant::HealthHidesOverdue => "health",
            Plant::FalseAlarm | Plant::AlarmNeverClears | Plant::FalseWeakening => "false alarm",
            Plant::VerifyMissesBit
            | Plant::ScheduleHidesDamage
            | Plant::VerifyForgetsDamage
            | Plant::BaselineHasEverything => "verification",
            Plant::SurveyReadsNothing => "surveys",
            Plant::RepairDoesNothing => "repair",
            Plant::DrillSkipsComparison | Plant::DrillIgnoresValues => "drills",
            Plant::NothingToCheck => "coverage",
            Plant::DeletionTakesSharedPacks | Plant::DeletionTakesSharedLayers | Plant::PruneTakesLostInfo => {
                "deletion"
            }
            Plant::LeasesIgnored => "leases",
            Plant::PacksUnlocked | Plant::KnownLocksSuffice => "locks",
            Plant::ReplicaKeepsStagedRows => "leftovers",
            Plant::HoldKeepsWholeArchive | Plant::RetentionIgnoresRename => "surplus",
        }
    }
}

impl fmt::Display for Plant {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

//! The kinds of checks, and how often a batch of seeds must make each.

use crate::trace;
use std::fmt::Display;

/// What a batch of seeds must achieve for one kind of check.
#[derive(Debug)]
pub(crate) struct Quota {
    pub(crate) name: &'static str,
    /// At least one seed in this many must make the check.
    pub(crate) one_in: u64,
    /// The largest share of a seed's attempts that may be excused, on average.
    pub(crate) excused_percent: u64,
}

macro_rules! checks {
    ($($check:ident $one_in:literal $excused_percent:literal $name:literal,)*) => {
        #[derive(Debug, Clone, Copy)]
        pub(crate) enum Check {
            $($check,)*
        }

        pub(crate) const QUOTAS: &[Quota] =
            &[$(Quota { name: $name, one_in: $one_in, excused_percent: $excused_percent },)*];
    };
}

// The numbers are `one_in` and `excused_percent`. They leave room for chance, because a change to Coffer changes the
// course of every seed.
checks! {
    Rows 5 0 "a database has its acknowledged rows",
    TimeTravel 20 30 "time travel gives the rows of its time",
    PartitionDropped 50 0 "a partition was dropped",
    DatabaseDropped 30 0 "a scheduled database was dropped",
    SnapshotRestored 5 10 "a snapshot restores",
    LayersRestored 12 0 "a snapshot with metadata packs restores",
    CarriedRestored 15 0 "a snapshot with carried partitions restores",
    PointRestored 5 10 "a listed point restores",
    AnyTime 10 15 "a time outside the listed points is restored or refused as documented",
    Shortfall 200 0 "a restore that ends before its time warns",
    Surveys 5 10 "a restore plans the same with and without the whole history",
    InPlace 30 20 "a restore replaces a live database",
    Attached 20 10 "an attached snapshot has its rows",
    ReadOnly 25 0 "a READ ONLY repository refuses a write",
    Passphrase 600 60 "a new passphrase replaces the old one",
    Job 5 10 "a job finishes",
    Progress 5 10 "a wait ends without outliving a lease",
    Copied 10 0 "a copy has arrived",
    HoldCopied 250 0 "a copy has brought its hold",
    ScheduledCopy 10 25 "an idle schedule has copied its last snapshot",
    ArchiveCurrent 150 15 "an archive without lag has the present rows",
    ArchiveReach 100 15 "an archive has a change within its retention",
    Held 15 10 "a hold is in force",
    Dropped 20 0 "a snapshot was dropped",
    Expired 5 10 "a snapshot has expired by its policy",
    SuccessorChecked 15 0 "a snapshot stays because its successor is damaged",
    OverwriteNoticed 15 10 "a pack that was overwritten after its check stops an expiry or is copied again",
    LayersRechecked 80 0 "a snapshot stays because its successor's layers have decayed after their check",
    ResultsReplaced 15 0 "nothing expires until damaged verification results are replaced",
    LostInfoKept 15 0 "a snapshot that has lost its info is kept and reported",
    LostInfoEnded 15 0 "a snapshot that has lost its info is healed or dropped",
    Leased 25 10 "an attached snapshot cannot be dropped",
    Locked 100 0 "all objects of a snapshot are locked",
    NoSurplus 5 20 "a retention pass has left no surplus snapshot",
    NoSurplusArchive 10 10 "a retention pass has left no surplus archive",
    Emptied 44 15 "PRUNE empties a repository without snapshots",
    StagedRows 110 0 "a lagging replica's staged rows are discarded",
    Healthy 5 10 "an OK status has a backup without damage",
    HealthDamaged 11 0 "health reports known damage",
    HealthHistory 15 0 "health reports known damage outside the newest backup",
    HealthOverdue 22 0 "health reports an overdue backup",
    HealthUnreadable 60 0 "health reports a table that cannot be read",
    HealthSetAside 250 0 "health reports rows that are set aside",
    Vanished 60 0 "a dropped database is announced",
    ReadBack 10 0 "the packs of a verified snapshot were read",
    AllClear 5 25 "no alarm is left after the faults",
    Alarm 5 0 "an alarm has a cause",
    Weakened 10 0 "a weakened event has a cause",
    Announced 10 10 "a finished backup was announced",
    Logged 10 40 "a finished backup is in the log",
    DamageFound 11 0 "a verification finds the damage",
    DamageReal 11 10 "reported damage is real",
    ScheduledVerification 200 0 "a scheduled verification finds the damage",
    OlderVerified 80 10 "a scheduled verification finds damage in an idle database's older snapshot",
    InheritedVerified 25 15 "a scheduled verification finds damage in what the schedule has inherited",
    RestoreRemembered 15 0 "damage that a restore has met is listed until it is gone",
    Repaired 44 0 "REPAIR heals a pack",
    CopiedBack 200 0 "COPY heals a snapshot's metadata",
    ManyRuns 55 0 "the recommended schedule outruns its keep_last",
    Drilled 10 35 "a drill compares every row",
    WrongRows 22 10 "a drill finds wrong rows",
    Index 11 0 "restores do without a damaged index",
    GlobalSnapshot 200 10 "a global snapshot has its schedule",
    Recovered 11 0 "a lost cluster is recovered",
    LostTablets 66 30 "lost tablets get the rows of their last backup",
}

impl Check {
    pub(crate) fn passed(self) {
        trace::count(format!("checked: {}", QUOTAS[self as usize].name));
    }

    /// The check could not be made, or a fault that the test caused explains its outcome.
    pub(crate) fn excuse(self, why: &str) {
        let outcome = format!("excused: {}: {why}", QUOTAS[self as usize].name);
        trace::note(format_args!("{outcome}"));
        trace::count(outcome);
    }

    /// Excuses the check for a damaged object, which the trace names.
    pub(crate) fn excuse_for(self, damage: impl Display) {
        trace::note(format_args!("the test has damaged {damage}"));
        self.excuse("the test has damaged an object that it needs");
    }
}

//! Why a database is not safely backed up.

/// The kind of a finding. Those up to `Clock` are in the order of their urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// A snapshot in the repository of the newest backup is known to be damaged.
    Damaged,
    /// The repository is full, refuses writes, or cannot be reached by a schedule.
    Unwritable,
    /// A job makes no progress.
    Stalled,
    /// The last attempt failed for another reason.
    Failing,
    Overdue,
    /// There is no backup.
    Unprotected,
    /// The newest backup could not be looked up in its repository.
    Unreadable,
    /// The last attempt was cancelled by a statement or a metadata recovery.
    Cancelled,
    /// Tables are left out.
    Incomplete,
    /// A job or schedule is paused.
    Paused,
    /// The leader's clock has made a long step that may be wrong.
    Clock,
    /// Backups lack the Object Lock that their repository asks for.
    Unlocked,
    /// A table has tablets that no working backend has.
    Unavailable,
    /// Acknowledged rows are on a backend, but in no table and no backup.
    SetAside,
    /// The passes of a standby have stopped or are slow.
    StandbyBehind,
    /// A pass of the scheduled verification takes longer than `verify_every`.
    Slow,
}

impl Cause {
    /// The causes of Coffer 0.2.0; see [`Cause::all`].
    pub const ALL: [Cause; 10] = [
        Cause::Damaged,
        Cause::Unwritable,
        Cause::Stalled,
        Cause::Failing,
        Cause::Overdue,
        Cause::Unprotected,
        Cause::Unreadable,
        Cause::Cancelled,
        Cause::Incomplete,
        Cause::Paused,
    ];

    pub fn all() -> impl Iterator<Item = Cause> {
        Cause::ALL.into_iter().chain([
            Cause::Clock,
            Cause::Unlocked,
            Cause::Unavailable,
            Cause::SetAside,
            Cause::StandbyBehind,
            Cause::Slow,
        ])
    }

    pub fn name(self) -> &'static str {
        match self {
            Cause::Damaged => "DAMAGED",
            Cause::Unwritable => "UNWRITABLE",
            Cause::Stalled => "STALLED",
            Cause::Failing => "FAILING",
            Cause::Overdue => "OVERDUE",
            Cause::Unprotected => "UNPROTECTED",
            Cause::Unreadable => "UNREADABLE",
            Cause::Cancelled => "CANCELLED",
            Cause::Incomplete => "INCOMPLETE",
            Cause::Paused => "PAUSED",
            Cause::Clock => "CLOCK",
            Cause::Unlocked => "UNLOCKED",
            Cause::Unavailable => "UNAVAILABLE",
            Cause::SetAside => "SET_ASIDE",
            Cause::StandbyBehind => "STANDBY_BEHIND",
            Cause::Slow => "SLOW",
        }
    }
}

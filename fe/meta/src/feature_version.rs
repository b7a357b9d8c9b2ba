//! Feature versions, which determine how log entries are applied.
//!
//! During a rolling upgrade, frontends of two releases apply the same log and must reach the same state. Every change
//! to the effect of an entry, and every new kind of entry, therefore gets a version number here. A version takes effect
//! with [`Command::UseRules`], which the leader writes once every frontend supports it (`raft::upgrade`). A frontend
//! stops if the active version is newer than it supports.

mod required;

use crate::command::Command;
use crate::error::{Error, Result};
use crate::state::State;

/// The newest feature version that this binary supports.
pub const KNOWN: u32 = COMPARISONS;
/// The recycle bin keeps every dropped object, even one with a duplicate name or loads in flight. Jobs record their
/// running time. A restore downloads files again that were lost before its commit, and protects its partitions from
/// dynamic partitioning with `reserved_history_periods`. A DELETE is refused if the columns changed concurrently.
pub const WHOLE_BIN: u32 = 1;
/// New accounts get an id, so that sessions of a dropped account are not attributed to a new one of the same name.
pub const ACCOUNT_IDS: u32 = 2;
/// A table's properties cannot be changed while it is being restored.
pub const GUARDED_PROPERTIES: u32 = 3;
/// A table that a restore with `clean_tables` will drop cannot be altered, since even a renamed table is dropped.
pub const GUARDED_CLEANING: u32 = 4;
/// A backup or restore may have more tablets than the default of `max_backup_tablets_per_job`.
pub const LARGER_JOBS: u32 = 5;
/// A widened SUM column records its earlier types, and a restore rewrites files for a table with a different column history.
pub const COLUMN_HISTORY: u32 = 5;

/// Incremental backups, the backup history and backup schedules.
pub const INCREMENTAL: u32 = 6;
/// Verification, repair, encrypted and locked repositories, global snapshots, and database properties in snapshots.
pub const PROTECTION: u32 = 7;
/// Read-only and standby databases, load labels in snapshots, and restores that mirror a snapshot or reuse local files.
pub const STANDBY: u32 = 8;
/// PRIMARY KEY tables, JSON, binary and nested types, sequence and AUTO_INCREMENT columns, automatic partitions, statements
/// that rewrite rows, and Broker Load.
pub const ADOPTION: u32 = 9;
/// Recovery epochs, and schedules that record their snapshots. Restores keep AUTO_INCREMENT counters, and a database that
/// becomes a standby keeps its old data in the recycle bin.
pub const RECOVERY: u32 = 10;
/// Paused and yielding jobs, rate limits for hours of the day, notifications, and replica moves that balance backends.
pub const UNATTENDED: u32 = 11;
/// Snapshots share metadata, and a backup's upload number 0 stands for the partitions that it carries over unchanged.
pub const SHARED_METADATA: u32 = 11;

/// The journal of changes, continuous backup, attached snapshots, and recycling by TRUNCATE and INSERT OVERWRITE.
pub const UNDO: u32 = 12;

/// Copies between repositories, restore drills, and RESTORE ALL DATABASES.
pub const RESILIENCE: u32 = 13;

/// The log's clock gives each commit a distinct time and records clock steps. A full journal trims the table that fills
/// it. Retention keeps the snapshot before a sudden loss of rows.
pub const RECOVERY_POINTS: u32 = 14;

/// Copies record their running time. Copies, verifications and drills can be paused and stalled. Every job keeps its
/// brokers from being dropped, and a copy's notification names its first warning.
pub const LIFE_CYCLE: u32 = 15;

/// A schedule's copy follows the archive and is verified and drilled, and a schedule can be pointed at another repository.
/// Lost tablets are recorded, left out of scheduled backups and restored. Repositories keep a log.
/// The journal keeps the time at which a table was dropped.
pub const LOSSES: u32 = 16;

/// A schedule claims a global snapshot's label and sequence number before it writes it, and owns the copies that it gives up.
pub const CLAIMS: u32 = 17;
/// A migration's backups are marked, and the restore of a standby keeps what has not changed.
pub const MIGRATIONS: u32 = 17;

/// The metadata also remembers damage in a READ ONLY repository.
pub const READ_ONLY_DAMAGE: u32 = 18;

/// Jobs record their pace, interrupted ones leave their work to their successors, and a timeout can be raised.
pub const LONG_JOBS: u32 = 19;

/// Drills advance by tablets and record their coverage, and a standby remembers which versions were compared. Restored
/// tables remember their origin, accounts have default variables, and the history counts deleted rows and
/// remembers when the clock was wrong.
pub const COMPARISONS: u32 = 20;

/// Refuses a command that needs a feature version above the active one.
pub fn check(state: &State, command: &Command) -> Result<()> {
    if required::version(state, command) <= state.rules {
        return Ok(());
    }
    Err(Error::not_supported(
        "some frontends run an earlier build that does not support this operation: upgrade all of them; SHOW \
         FRONTENDS lists their versions",
    ))
}

/// Refuses a state whose feature version is newer than this binary supports.
pub fn readable(state: &State) -> Result<()> {
    if state.rules <= KNOWN {
        return Ok(());
    }
    Err(Error::not_supported(format!(
        "metadata version {} was written by a newer build; this frontend (version {}) supports up to {KNOWN}: upgrade \
         this frontend",
        state.rules,
        env!("CARGO_PKG_VERSION")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_proto::ids::JobId;

    #[test]
    fn new_kinds_of_entries_wait_for_the_last_frontend() {
        let mut state = State::default();
        let time = Command::JobTime { job: JobId(1), used_ms: 1 };
        let once = Command::Once { request: "r".to_owned(), now_ms: 1, command: Box::new(time.clone()) };
        for command in [&time, &once] {
            assert!(check(&state, command).unwrap_err().message().contains("upgrade all of them"));
        }
        check(&state, &Command::CreateDatabase { name: "d".to_owned() }).unwrap();
        state.rules = WHOLE_BIN;
        check(&state, &once).unwrap();
    }

    #[test]
    fn a_state_with_a_newer_feature_version_is_refused() {
        readable(&State { rules: KNOWN, ..State::default() }).unwrap();
        let error = readable(&State { rules: KNOWN + 1, ..State::default() }).unwrap_err();
        assert!(error.message().contains("upgrade this frontend"), "{error}");
    }
}

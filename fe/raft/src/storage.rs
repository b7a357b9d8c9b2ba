//! Opens the log and the snapshot as a pair, and finishes a snapshot installation that a crash interrupted.
//!
//! A follower installs a snapshot in four steps:
//!
//! | step | recovery from a crash after this step |
//! |---|---|
//! | receive it in `snapshot.*.tmp` | the file is deleted and the leader sends it again |
//! | truncate the log, if it conflicts | as above; the log may be left without entries |
//! | verify, sync and rename the file | [`open`] purges a log that ends before the snapshot |
//! | purge the log | nothing to do |
//!
//! openraft starts the last two concurrently, so the log is told to wait for the rename before it purges.

use crate::directory::MetaDir;
use crate::log::{self, LogStore};
use crate::snapshot;
use crate::state_machine::Machine;
use crate::types::Stop;
use coffer_fe_meta::error::{Error, Result};
use openraft::storage::RaftLogStorage;

/// Opens the log and the state machine of a metadata directory, and checks that no entries are missing between them.
pub(super) async fn open(home: &MetaDir) -> Result<(LogStore, Machine)> {
    if !snapshot::temp_files(&home.snapshot())?.is_empty()
        && let Some(purged) = log::read(&home.log())?.purged
    {
        snapshot::recover_received(&home.snapshot(), purged)?;
    }
    let machine = Machine::open(&home.snapshot())?;
    let log = LogStore::open(&home.log())?;
    home.check_log(log.is_empty())?;
    if let Some(purged) = log.purged().filter(|purged| machine.last_applied() < Some(*purged)) {
        return Err(Error::corrupt(format!(
            "metadata snapshot {} is missing or too old: the log behind it starts after entry {}. DROP this frontend, ADD it \
             again and start it with --helper and an empty directory; if it is the only one, import an exported image",
            home.snapshot().display(),
            purged.index
        )));
    }
    let mut log = log.purging_after(machine.durable_snapshot());
    let failed = |error: Stop| Error::corrupt(format!("open metadata log {}: {error}", home.log().display()));
    let last_index = log.get_log_state().await.map_err(failed)?.last_log_id.map(|last| last.index);
    // Purge a log that ends before the snapshot. openraft compares terms first, and misses one with a later term.
    if let Some(installed) = machine.last_applied().filter(|installed| last_index < Some(installed.index)) {
        log.purge(installed).await.map_err(failed)?;
    }
    Ok((log, machine))
}

//! Log and snapshot statistics since startup, for `/metrics`. Also triggers a snapshot when the log grows large in
//! bytes rather than in entries.

use crate::log::LogCounters;
use crate::types::TypeConfig;
use coffer_fe_meta::limits;
use openraft::Raft;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Statistics of the snapshots that this frontend has written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotFigures {
    pub written: u64,
    /// Size of the last snapshot in bytes.
    pub bytes: u64,
    pub took: Duration,
    /// How long the last snapshot blocked changes to the state.
    pub held_up: Duration,
    /// Whether a snapshot is being written.
    pub running: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    /// Batches of the log made durable, one fsync each.
    pub fsyncs: u64,
    pub entries: u64,
    /// Bytes of log entries written.
    pub bytes: u64,
    pub snapshots: SnapshotFigures,
}

impl Figures {
    pub(super) fn new(log: Option<&Arc<LogCounters>>, snapshots: SnapshotFigures) -> Figures {
        let read = |counter: fn(&LogCounters) -> &std::sync::atomic::AtomicU64| {
            log.map_or(0, |log| counter(log).load(Ordering::Relaxed))
        };
        Figures {
            fsyncs: read(|log| &log.fsyncs),
            entries: read(|log| &log.entries),
            bytes: read(|log| &log.bytes),
            snapshots,
        }
    }
}

/// Triggers a snapshot whenever the log has grown by [`limits::SNAPSHOT_EVERY_BYTES`]. Returns when Raft stops.
pub(super) async fn bound_log_bytes(raft: Raft<TypeConfig>, log: Arc<LogCounters>) {
    let mut metrics = raft.metrics();
    let mut written_at = 0;
    while metrics.changed().await.is_ok() {
        let bytes = log.bytes.load(Ordering::Relaxed);
        if bytes - written_at < limits::SNAPSHOT_EVERY_BYTES {
            continue;
        }
        written_at = bytes;
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

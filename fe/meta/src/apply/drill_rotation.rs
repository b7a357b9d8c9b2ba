//! Records how far the scheduled drills of a database have come. Pure.

use crate::catalog::database::Database;
use crate::catalog::drill::{Drill, DrillRecord, DrillRound};
use crate::catalog::verify::VerifyJob;
use crate::error::ErrorKind;
use coffer_proto::ids::PartitionId;

/// After a timeout, the next drill starts with the interrupted batch's size divided by this.
const TIMEOUT_DIVISOR: u64 = 4;

/// Counts the batches that a scheduled drill without faults has finished, however its job has ended.
pub(super) fn advance(record: &mut DrillRecord, job: &VerifyJob, drill: &Drill) {
    let (rotation, detail) = (&mut record.rotation, drill.detail);
    let has_timed_out = job.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Timeout.name());
    rotation.batch_bytes = match detail.running_bytes {
        bytes @ 1.. if has_timed_out => bytes.div_ceil(TIMEOUT_DIVISOR),
        _ => detail.batch_bytes,
    };
    (record.next, rotation.next_bucket) = (drill.next, detail.next_bucket);
    if drill.bytes == 0 && job.error.is_some() {
        return;
    }
    rotation.oversized_bytes = detail.oversized_bytes;
    let (began_ms, ended_ms) = (job.times.created, job.times.finished);
    let with = |round: DrillRound, bytes: u64| DrillRound {
        drills: round.drills + 1,
        bytes: round.bytes.saturating_add(bytes),
        snapshot_bytes: drill.snapshot_bytes,
        began_ms: if round.drills == 0 { began_ms } else { round.began_ms },
        ended_ms,
    };
    let (round, none) = (rotation.round, DrillRound::default());
    (rotation.last_round, rotation.round) = match detail.bytes_after_end {
        _ if drill.bytes.saturating_add(detail.oversized_bytes) >= drill.snapshot_bytes => {
            (with(none, drill.bytes), none)
        }
        None => (rotation.last_round, with(round, drill.bytes)),
        Some(0) => (with(round, drill.bytes), none),
        Some(after) => (with(round, drill.bytes.saturating_sub(after)), with(none, after)),
    };
}

/// Removes what a passed `drill` has restored from the faulty tablets, and those that the database no longer has.
pub(super) fn recheck(record: &mut DrillRecord, drill: &Drill, database: Option<&Database>) {
    let tables = || database.into_iter().flat_map(|database| database.tables.values());
    record.faulty.0.retain(|id, faulty| {
        match drill.rechecked.0.get(id) {
            Some(restored) if restored.start <= faulty.start => faulty.start = faulty.start.max(restored.end),
            Some(restored) if restored.end >= faulty.end => faulty.end = faulty.end.min(restored.start),
            _ => {}
        }
        faulty.start < faulty.end && tables().any(|table| table.partitions.contains_key(&PartitionId(*id)))
    });
    // Without progress, the rotation goes on. The schedule's snapshots may lack the remaining tablets.
    if let Some((id, faulty)) = record.faulty.0.first_key_value().filter(|_| !drill.rechecked.0.is_empty()) {
        (record.next, record.rotation.next_bucket) = (*id, faulty.start);
    }
}

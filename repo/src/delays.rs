//! The delays that make deletion safe, each with the race that it closes.
//!
//! A committed snapshot depends on none of them: intents protect it, whatever the clocks say (invariants I3 and I4 of
//! `FORMAT.md`). The delays cover what a remover cannot see, which is mostly whether another process is still at work.

pub(crate) const DAY_MS: u64 = 86_400_000;

/// The age at which an unfinished job counts as abandoned, because no job runs this long.
///
/// A full backup may run without a lease. If it uploads packs on Monday and commits on Tuesday, a prune on Monday night finds
/// packs that nothing references, and only their age tells it to keep them.
///
/// An intent that covers an unfinished job or a copy stays equally long. Otherwise a paused remover could wake up after its
/// intent was removed, and delete a pack that the resumed job has written again and committed.
pub(crate) const ABANDONED_MS: u64 = 7 * DAY_MS;

/// The duration assumed for a lease that cannot be parsed.
///
/// A restore's lease is damaged, so a drop cannot tell which snapshot the restore reads, and refuses to drop any. A running
/// job rewrites its lease long before this time is over, and a dead job's lease stops blocking retention after it.
pub(crate) const UNREADABLE_LEASE_MS: u64 = DAY_MS;

/// The duration of a global snapshot's lease, which is not renewed.
///
/// The writer stores the meta and then the info. A prune between the two sees the lease, and keeps the meta.
pub(crate) const GLOBAL_LEASE_MS: u64 = 600_000;

/// The age at which an unconfirmed marker that reveals nothing is deleted with the next health record.
///
/// A copy writes the marker before the info, so a verification in between finds nothing wrong. If the verification deleted the
/// marker, and the copy were killed after writing the info, nobody would check that snapshot's objects and lock.
pub(crate) const SETTLED_MS: u64 = DAY_MS;

/// How long a write may be on its way. Other jobs leave a rewrite marker that long, and the lease of a copy or a global
/// backup whose meta has not arrived.
///
/// A repair writes the marker and begins to upload a pack. A verification meanwhile finds the old version locked. If it deleted
/// the marker, and the repair were killed after the upload, the new version would stay unlocked.
///
/// A leader dies or freezes while it writes such a meta, and the storage applies that write late. If a prune had deleted the
/// expired lease meanwhile, the meta would count as a snapshot that has lost its info.
pub(crate) const MAX_WRITE_MS: u64 = DAY_MS;

/// How long a cut marker stays without its segment.
///
/// A copy writes the marker before the segment's first record. If a prune deleted it in between, and the copy were interrupted,
/// the records that never arrived would count as damage instead of a gap.
pub(crate) const CUT_MARKER_GRACE_MS: u64 = 7 * DAY_MS;

/// How long another cluster's newest segment stays after its last record, even if no snapshot leads to it.
///
/// Cluster A writes a segment whose snapshot was dropped. If cluster B pruned records 0 to 9, A would go on with record 10,
/// and the deleted records would count as damage.
pub(crate) const FOREIGN_GRACE_MS: u64 = 7 * DAY_MS;

/// An interval between two segments that exceeds this, and twice the usual one, is a clock jump or an outage, and ages nothing.
///
/// A leader's clock jumps a year ahead, and it starts a segment. By that date, a prune would expire all earlier segments.
pub(crate) const MIN_JUMP_MS: u64 = 8 * DAY_MS;

/// Added to the period that another cluster's schedule promises.
///
/// Cluster A promises 7 days, and may measure them from an earlier run, or doubt a jump of its clock by up to this much. If
/// cluster B pruned at exactly 7 days, it would delete segments that A still counts on.
pub(crate) const FOREIGN_MARGIN_MS: u64 = 8 * DAY_MS;

/// The age at which a prune deletes the probe of a write test, which takes seconds.
///
/// CREATE REPOSITORY writes a probe and reads it back. If another cluster's prune deleted it in between, the statement would fail.
pub(crate) const PROBE_LIFETIME_MS: u64 = DAY_MS;

/// A verification deletes another schedule's baseline once that is this much older than its own.
///
/// A daily verification cannot tell a dropped schedule from a monthly one. If it deleted the monthly one's baseline, that
/// schedule's next job would read all metadata again.
pub(crate) const ABANDONED_BASELINE_MS: u64 = 60 * DAY_MS;

/// The days with entries that the log keeps.
///
/// The days are counted, not aged. A writer whose clock is two years ahead thus adds one day, and does not expire all others.
pub(crate) const LOG_DAYS: usize = 400;

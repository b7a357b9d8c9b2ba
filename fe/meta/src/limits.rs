//! The frontend's limits, each with its unit in the name or comment. Limits on replicated state are constants rather
//! than options, because every frontend must reach the same decision.

pub use crate::compat::in_limits::*;
use std::time::Duration;

/// Maximum log entries that wait for one repository, and the same for deletions that have begun.
pub(crate) const MAX_PENDING_LOG_ENTRIES: usize = 10_000;
pub(crate) const MAX_LOG_DETAIL_CHARS: usize = 1_000;
/// Maximum replaced tablets whose returning replicas are set aside. The oldest are forgotten first.
pub(crate) const MAX_REPLACED_TABLETS: usize = 100_000;
pub const MAX_DATABASES: usize = 10_000;
pub const MAX_TABLES_PER_DATABASE: usize = 100_000;
/// Maximum columns per table.
pub const MAX_COLUMNS: usize = 4_096;
pub const MAX_PARTITIONS_PER_TABLE: usize = 20_000;
/// Maximum recycle bin entries with the same kind, parent and name. Bounds memory when a script keeps dropping and
/// recreating an object. Above the limit, an entry from the middle is erased before it expires.
pub const MAX_NAMESAKES_IN_BIN: usize = 1_000;
/// Maximum buckets per partition.
pub const MAX_BUCKETS: u32 = 10_000;
/// Maximum tablets per CREATE TABLE or TRUNCATE.
pub const MAX_TABLETS_PER_STATEMENT: usize = 200_000;
/// Maximum replicas per tablet.
pub const MAX_REPLICAS: u32 = 16;
pub const MAX_BACKENDS: usize = 1_000;
pub const MAX_FRONTENDS: usize = 64;
/// The largest frontend id. The id must fit in the low bits of the fencing term sent to backends and brokers.
pub const MAX_FRONTEND_ID: u64 = (1 << FRONTEND_ID_BITS) - 1;
pub const FRONTEND_ID_BITS: u32 = 12;
/// Maximum outcomes kept to deduplicate retries. Covers all statements that arrive while a retry awaits a leader.
pub const MAX_KEPT_REQUESTS: usize = 16_384;
pub const KEEP_REQUESTS_MS: u64 = 10 * 60 * 1_000;
/// Maximum brokers per cluster, across all groups.
pub const MAX_BROKERS: usize = 1_000;
pub const MAX_REPOSITORIES: usize = 1_000;
pub const MAX_SCHEDULES: usize = 256;
pub const MAX_NOTIFICATIONS: usize = 32;
/// Undelivered events that one notification keeps.
pub const MAX_OUTBOX_EVENTS: usize = 1_000;
/// Characters in the description of an event.
pub const MAX_EVENT_CHARS: usize = 1_000;
pub const MAX_LEDGER_SNAPSHOTS: usize = 100_000;
/// Maximum labels that one log entry adds to or removes from the list of snapshots that a schedule owns.
pub const MAX_LEDGER_CHANGE: usize = 5_000;
/// Maximum characters of an error message that a schedule records.
pub const MAX_SCHEDULE_ERROR_CHARS: usize = 1_000;
pub const MAX_USERS: usize = 10_000;
pub const MAX_ROLES: usize = 1_000;
/// Maximum scopes on which one account or role holds privileges.
pub const MAX_GRANTS: usize = 10_000;
/// Maximum loads per database that are neither visible nor aborted.
pub const MAX_OPEN_TRANSACTIONS: usize = 1_000;
/// Maximum labels per ALTER DATABASE ... ADD LOAD LABELS.
pub const MAX_LABELS_PER_STATEMENT: usize = 10_000;
/// Maximum load labels that a standby database holds until its next restore commits.
pub const MAX_PENDING_LABELS: usize = 5_000_000;
/// Tablets of one backup or restore: the default of `max_backup_tablets_per_job`, and the fixed limit of earlier releases.
pub const MAX_TABLETS_PER_JOB: usize = 300_000;
/// The highest value of `max_backup_tablets_per_job`.
pub const TABLETS_PER_JOB_CEILING: usize = 1_000_000;
/// Ended backup and restore jobs kept per database, for SHOW.
pub const MAX_ENDED_JOBS_PER_DATABASE: usize = 10;
pub const MAX_RUNNING_VERIFICATIONS: usize = 16;
pub(crate) const MAX_RUNNING_DRILLS: usize = 2;
/// Each one can cost a request when a repository is listed or verified.
pub(crate) const MAX_WRONG_SNAPSHOTS: usize = 100;
/// Maximum dropped databases whose finding of wrong rows is kept.
pub(crate) const MAX_DROPPED_WITH_WRONG_ROWS: usize = 1_000;
/// Maximum databases of other clusters whose finding of wrong rows is kept.
pub(crate) const MAX_SOURCES_WITH_WRONG_ROWS: usize = 10_000;
/// Maximum running COPY jobs that statements started, and again that schedules started.
pub(crate) const MAX_RUNNING_COPIES: usize = 16;
/// Ended COPY jobs that are kept, of statements and of schedules each.
pub(crate) const MAX_ENDED_COPIES: usize = 50;
/// Maximum backups per database that wait for a schedule's copy.
pub(crate) const MAX_PENDING_COPIES: usize = 1_000;
/// Ended VERIFY and REPAIR jobs kept for SHOW: this many manual ones, and this many scheduled ones.
pub const MAX_ENDED_VERIFICATIONS: usize = 50;
/// Maximum extra records of cancelled backups kept per database while their repository cleanup must be repeated.
pub const MAX_SWEPT_JOBS_PER_DATABASE: usize = 100;
/// Maximum INDEX definitions per table. They are stored but have no effect.
pub const MAX_INDEXES: usize = 64;
/// Maximum properties per object.
pub const MAX_PROPERTIES: usize = 256;
/// Maximum bytes of a property key, property value or comment.
pub const MAX_TEXT_BYTES: usize = 64 << 10;

/// How long a proposal may take to enter the log before the statement fails.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(30);
pub const HEARTBEAT: Duration = Duration::from_millis(150);
/// Timeout for one AppendEntries round trip, after which it is resent. Much longer than the heartbeat interval, because
/// replies are slow on a busy machine and a leader that gets none steps down.
pub const APPEND_TIMEOUT: Duration = Duration::from_millis(400);
/// How long after the leader's last message a frontend refuses to vote for another candidate.
pub const LEADER_LEASE: Duration = Duration::from_millis(800);
/// Range of the random delay between the expiry of the leader's lease and a frontend's pre-vote.
pub const ELECTION_WAIT: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(600));
/// Range of the random delay before a frontend stands for election again.
pub const ELECTION_PAUSE: (Duration, Duration) = (Duration::from_millis(800), Duration::from_millis(1_200));
/// Timeout for a vote request, including the time to persist the vote.
pub const VOTE_TIMEOUT: Duration = Duration::from_millis(750);
/// A leader steps down when it has not heard from a majority for this long.
pub const STEP_DOWN_AFTER: Duration = Duration::from_millis(1_500);
/// The leader counts as unreachable once calls to it have failed for this long, even if its heartbeats arrive.
pub const LEADER_SILENT: Duration = Duration::from_secs(3);
/// Total time a statement may wait for a leader, excluding its execution time.
pub const LEADER_WAIT: Duration = Duration::from_secs(15);
/// Timeout for one read index request to the leader.
pub const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);
pub const LEADER_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Startup completes after this time even if no leader has contacted the frontend.
pub const READY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a status request to another frontend.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum bytes of a statement forwarded to the leader. The MySQL server accepts no larger one.
pub const MAX_FORWARDED_BYTES: usize = 80 << 20;
/// Maximum rows that the leader returns for a forwarded query.
pub const MAX_FORWARDED_ROWS: usize = 1_000_000;
/// How long a new frontend tries to join through its `helper`, an existing frontend of the cluster.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum bytes of a Raft message. Large enough for the largest log entry.
pub const MAX_RAFT_MESSAGE_BYTES: u64 = 512 << 20;
/// Size of the chunks in which a metadata snapshot is sent to another frontend.
pub const SNAPSHOT_PIECE_BYTES: u64 = 1 << 20;
/// Timeout for sending one snapshot chunk, and for installing the snapshot.
pub const SNAPSHOT_PIECE_TIMEOUT: Duration = Duration::from_secs(60);
/// A follower that lags by more entries than this is sent a snapshot.
pub const MAX_LAG_ENTRIES: u64 = 20_000;
/// Maximum lag, in entries, at which a new follower is promoted to voter.
pub const VOTE_LAG_ENTRIES: u64 = 1_000;
/// How long startup waits for this frontend to become the leader.
pub const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long startup may take to replay the log after the last snapshot.
pub const REPLAY_TIMEOUT: Duration = Duration::from_secs(600);
/// Log entries after which the state is written as a snapshot.
pub const SNAPSHOT_EVERY_ENTRIES: u64 = 10_000;
/// Bytes of log after which the state is written as a snapshot.
pub const SNAPSHOT_EVERY_BYTES: u64 = 64 << 20;
/// Number of log entries retained although a snapshot covers them.
pub const LOG_KEEP_ENTRIES: u64 = 1_000;
/// Target size of a log segment. A large batch may exceed it.
pub const LOG_SEGMENT_BYTES: u64 = 32 << 20;
/// How many bytes of a log segment are zero-filled ahead of the write position.
pub const LOG_FILL_BYTES: u64 = 4 << 20;
/// Bytes of entries kept in memory for followers and for the state machine.
pub const LOG_CACHE_BYTES: usize = 16 << 20;
/// Maximum bytes of entries read at a time for replication.
pub const LOG_READ_BYTES: usize = 4 << 20;
/// Capacity of the proposal queue. Further proposals block until there is room.
pub const MAX_WAITING_PROPOSALS: usize = 4_096;
/// Maximum proposals batched into one log entry.
pub const GROUP_COMMANDS: usize = 256;
/// Maximum bytes of proposals batched into one log entry.
pub const GROUP_BYTES: usize = 1 << 20;
/// Maximum log entries that this frontend has proposed and is still waiting for.
pub const GROUPS_IN_FLIGHT: usize = 3;
/// Maximum appends that the log writer batches into one fsync.
pub const LOG_GROUP_APPENDS: usize = 512;

/// How long shutdown waits for open statements and streams.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum session variables per connection.
pub const MAX_SESSION_VARIABLES: usize = 1_024;
/// Maximum bytes of a name pattern, or of a value in the WHERE clause of SHOW. Names are much shorter.
pub const MAX_PATTERN_BYTES: usize = 1_024;
/// Warnings kept for SHOW WARNINGS.
pub const MAX_WARNINGS: usize = 64;
/// Maximum concurrent queries per frontend. Each runs in a worker process.
pub const MAX_QUERY_WORKERS: usize = 64;
/// How long a query waits for a worker.
pub const QUERY_QUEUE_TIMEOUT: Duration = Duration::from_secs(30);
/// Memory of each worker that does not count against `query_memory_mb`: its runtime, function registry and buffers.
pub const QUERY_WORKER_BASE_BYTES: usize = 32 << 20;
/// Maximum CPU time for planning one query, including constant folding. Queries of wide tables get more.
pub const MAX_PLANNING_CPU: Duration = Duration::from_secs(10);
/// Maximum operators in a logical plan, with views and CTEs expanded.
pub const MAX_PLAN_NODES: usize = 10_000;
/// Maximum size of one result row.
pub const MAX_RESULT_ROW_BYTES: usize = 64 << 20;
/// Stack size of query threads, enough for the deepest expression that `sql::depth` accepts. Unused pages cost no
/// memory.
pub const THREAD_STACK_BYTES: usize = 16 << 20;

/// Maximum weight of each part of a database's journal: its commits, its catalog changes, and what an archive lacks.
/// About 110,000 commits to one partition each, or 50 MB.
pub(crate) const MAX_JOURNAL_WEIGHT: u64 = 1_000_000;
/// Maximum segments that a lagging archive has yet to open. Further backups start none.
pub(crate) const MAX_PENDING_SEGMENTS: usize = 64;
pub(crate) const MAX_ATTACHMENTS: usize = 100;

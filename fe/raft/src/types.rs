//! The type configuration for openraft.

use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::Error;
use openraft::{BasicNode, ErrorSubject, ErrorVerb, StorageError, StorageIOError};

openraft::declare_raft_types!(
    /// openraft's type parameters: requests are commands and responses are outcomes.
    pub TypeConfig:
        D = Command,
        R = Outcome,
        NodeId = u64,
        Node = BasicNode,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = crate::snapshot_file::SnapshotFile,
        AsyncRuntime = openraft::TokioRuntime,
);

pub type NodeId = u64;
pub(super) type Entry = openraft::Entry<TypeConfig>;
pub(super) type LogId = openraft::LogId<NodeId>;
/// A frontend's term and the candidate it voted for.
pub(super) type Vote = openraft::Vote<NodeId>;
/// A snapshot's last log id and membership.
pub(super) type SnapshotMeta = openraft::SnapshotMeta<NodeId, BasicNode>;
/// The membership, and the log entry that established it.
pub(super) type Membership = openraft::StoredMembership<NodeId, BasicNode>;
/// A storage error, which stops openraft and the process.
pub(super) type Stop = StorageError<NodeId>;

pub(super) fn stop(subject: ErrorSubject<NodeId>, verb: ErrorVerb, error: &Error) -> Stop {
    StorageIOError::new(subject, verb, openraft::AnyError::new(error)).into()
}

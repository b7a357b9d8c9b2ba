//! The actions that a job planner can request, and the events that report their results.

use crate::job::verify_state::Listing;
use coffer_fe_meta::catalog::job::{ManifestPart, RestoredBytes};
use coffer_fe_meta::catalog::verify::VerifyResult;
use coffer_fe_meta::command::{Command, Counts};
use coffer_proto::ids::{BackendId, JobId, TabletId};
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::fmt;

/// An action requested by a planner. Every action is idempotent.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a plan holds a handful of them, for a moment")]
pub enum Action {
    /// Change the replicated state. A plan with a proposal has no other action, so the next plan sees the change.
    Propose(Command),
    Start(Task),
    /// Stop a task that is no longer needed.
    Stop(Key),
    /// Plan again at this time (Unix milliseconds) unless an event arrives first.
    WakeAt(u64),
}

/// Identifies a task within a job. At most one task runs per key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// Create tablet snapshots on one backend.
    Snapshot(BackendId),
    /// An upload, identified by its manifest part number.
    Upload(u32),
    /// Remove the hard links of a finished upload, identified by its part number.
    Unlink(u32),
    Meta,
    Info,
    /// Check disk space and create the restore directories on one backend.
    Prepare(BackendId),
    /// A download, identified by its number in the plan.
    Download(u32),
    /// Move downloaded tablets into place on one backend.
    Activate(BackendId),
    /// Remove the job's files on one backend.
    Release(BackendId),
    /// Delete the objects that a cancelled backup wrote to the repository.
    Leftovers,
    /// For a verification: check the metadata and list the packs to verify, starting at this position in pack order.
    Inventory(u64),
    /// For a verification: read the batch of packs with this number.
    Check(u32),
    /// For a verification: recheck or repair the packs that failed their check, and record the result.
    Conclude,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Snapshot(backend) => write!(f, "snapshot-{backend}"),
            Key::Upload(part) | Key::Download(part) => part.fmt(f),
            Key::Unlink(part) => write!(f, "unlink-{part}"),
            Key::Meta => f.write_str("meta"),
            Key::Info => f.write_str("info"),
            Key::Prepare(backend) => write!(f, "prepare-{backend}"),
            Key::Activate(backend) => write!(f, "activate-{backend}"),
            Key::Release(backend) => write!(f, "release-{backend}"),
            Key::Leftovers => f.write_str("leftovers"),
            Key::Inventory(_) => f.write_str("inventory"),
            Key::Check(batch) => write!(f, "check-{batch}"),
            Key::Conclude => f.write_str("conclude"),
        }
    }
}

impl Key {
    /// The task's name in backend logs. The runner appends a further suffix to some names.
    pub fn name_of(self, job: JobId) -> String {
        match self {
            Key::Snapshot(_) => format!("snapshot/{job}"),
            Key::Upload(part) => format!("upload/{job}/{part}"),
            Key::Unlink(part) => format!("unlink/{job}/{part}"),
            Key::Prepare(backend) => format!("prepare/{job}/{backend}"),
            Key::Download(part) => format!("download/{job}/{part}"),
            Key::Activate(backend) => format!("activate/{job}/{backend}"),
            Key::Release(_) => format!("release/{job}"),
            Key::Check(batch) => format!("check/{job}/{batch}"),
            Key::Meta | Key::Info | Key::Leftovers | Key::Inventory(_) | Key::Conclude => format!("{self}/{job}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    pub key: Key,
    /// The backend that runs the task; `None` if this frontend runs it.
    pub backend: Option<BackendId>,
    /// The task's tablets, each with its version for snapshots and downloads (0 otherwise).
    pub tablets: Vec<(TabletId, u64)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub key: Key,
    pub now_ms: u64,
    pub outcome: Result<Fact>,
}

/// The result of a successful task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fact {
    /// Snapshots were created for all of the task's tablets except those in `failures`.
    Made {
        /// Tablets that this backend cannot snapshot, with the reason.
        failures: Vec<(TabletId, Error)>,
        /// The sizes of the snapshots that were created.
        sizes: BTreeMap<TabletId, Counts>,
    },
    Uploaded(ManifestPart),
    /// The file name of `__meta`.
    Meta(String),
    /// The bytes of a download, from an older backend that cannot copy from peers and reports only a total.
    Downloaded(u64),
    /// Bytes of a download, by source.
    Restored(RestoredBytes),
    /// The packs to verify.
    Listed(Listing),
    /// The ids of the packs that failed their check.
    Checked(Vec<String>),
    Concluded(VerifyResult),
    Done,
}

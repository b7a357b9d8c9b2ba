//! The closed list of what a job may ask for, and of what comes back.

use crate::job::verify_state::Listing;
use coffer_fe_meta::catalog::job::{ManifestPart, RestoredBytes};
use coffer_fe_meta::catalog::verify::VerifyResult;
use coffer_fe_meta::command::{Command, Counts};
use coffer_proto::ids::{BackendId, JobId, TabletId};
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;
use std::fmt;

/// One thing to do. Every one may be done twice.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a plan holds a handful of them, for a moment")]
pub enum Action {
    /// Change the replicated state. When a plan asks for it, it asks for nothing else: the next plan sees the change.
    Propose(Command),
    /// Begin a task; its end is an [`Event`].
    Start(Task),
    /// Nobody needs this task any more.
    Stop(Key),
    /// Plan again at this time (milliseconds since the epoch) if nothing happens before.
    WakeAt(u64),
}

/// Which task of a job; at most one of each runs at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// Snapshots on one backend.
    Snapshot(BackendId),
    /// An upload, by the number of its manifest part.
    Upload(u32),
    /// Remove the links of an upload that is recorded, by its number.
    Unlink(u32),
    /// Write `__meta`.
    Meta,
    /// Write `__info`.
    Info,
    /// Make room on one backend.
    Prepare(BackendId),
    /// A download, by the number in the plan.
    Download(u32),
    /// Move downloaded tablets into place on one backend.
    Activate(BackendId),
    /// Remove what the job owns on one backend.
    Release(BackendId),
    /// Remove what the job owns in the repository.
    Leftovers,
    /// Check the metadata and list the packs to verify, from this position on.
    Inventory(u64),
    /// Read one batch of packs.
    Check(u32),
    /// Examine or repair the suspects, and record the result.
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
    /// How the logs of backends call this task of a job; some have another part behind it.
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

/// A task: which, where, and what is in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// Which.
    pub key: Key,
    /// Where; `None` for what this frontend does itself.
    pub backend: Option<BackendId>,
    /// The tablets it is about, with the version for snapshots and downloads (0 otherwise).
    pub tablets: Vec<(TabletId, u64)>,
}

/// A task ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Which.
    pub key: Key,
    /// When, milliseconds since the epoch.
    pub now_ms: u64,
    /// How.
    pub outcome: Result<Fact>,
}

/// What a task found or made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fact {
    /// Snapshots of all tablets of the task but these.
    Made {
        /// Tablets that this backend cannot give.
        failures: Vec<(TabletId, Error)>,
        /// What the others have.
        sizes: BTreeMap<TabletId, Counts>,
    },
    /// The manifest part of an upload.
    Uploaded(ManifestPart),
    /// The file name of `__meta`.
    Meta(String),
    /// Bytes of a download by a backend that knows no other source than the repository.
    Downloaded(u64),
    /// Bytes of a download, by source.
    Restored(RestoredBytes),
    /// The packs to verify.
    Listed(Listing),
    /// The ids of the packs that failed their check.
    Checked(Vec<String>),
    /// The result of a verification.
    Concluded(VerifyResult),
    /// Nothing more to say.
    Done,
}

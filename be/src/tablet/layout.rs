//! Builds and parses the paths in a data directory.
//!
//! ```text
//! <data dir>/
//!   lock                              held while a process uses the directory
//!   cluster_id                        the cluster this directory belongs to
//!   backend_address                   "host:port" of this backend in the catalog
//!   leader_term                       the highest term of a leader seen here
//!   epoch                             the recovery epoch that its tablets were reconciled with; absent before the first
//!   data/<tablet>/meta                the tablet's definition and file list
//!   data/<tablet>/<name>.parquet      rows, never changed
//!   data/<tablet>/replaced            rowsets that compaction replaced and that are kept for a while
//!   staging/<transaction>/manifest    rows of a load that is written but not published
//!   staging/<transaction>/<tablet>/<name>.parquet
//!   snapshot/<job>/<first>-<last>-<run>/  hard links of a backup; see `snapshot::bundle`
//!   restore/<job>/<tablet>/           tablets of a restore in progress
//!   restore/<job>/<source key>.kept/  what an interrupted restore has downloaded; see `transfer::downloaded`
//!   clone/<tablet>/                   a complete copy of another backend's replica, not yet moved to data/
//!   set_aside/<epoch>/<tablet>/       tablets with data that recovered metadata lacks; only the operator deletes them
//!   trash/<milliseconds>-<tablet>/    dropped tablets, kept for a while; the time is that of `trash_clock`
//!   cache/                            files of attached snapshots; emptied at start-up
//!   trash_clock                       milliseconds for which a process has had the directory open
//! ```

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

pub const META: &str = "meta";
pub const REPLACED: &str = "replaced";
/// Name of the marker file that records which of a tablet's files failed its checksum.
pub const BAD: &str = "bad";
pub(crate) const KEPT_SUFFIX: &str = ".kept";
pub const ROWS_SUFFIX: &str = coffer_rowset::write::ROWS_SUFFIX;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirLayout {
    root: PathBuf,
}

impl DirLayout {
    pub fn new(root: impl Into<PathBuf>) -> DirLayout {
        DirLayout { root: root.into() }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }

    pub fn cluster_id(&self) -> PathBuf {
        self.root.join("cluster_id")
    }

    pub fn leader_term(&self) -> PathBuf {
        self.root.join("leader_term")
    }

    pub(crate) fn backend_address(&self) -> PathBuf {
        self.root.join("backend_address")
    }

    pub(crate) fn epoch(&self) -> PathBuf {
        self.root.join("epoch")
    }

    pub(crate) fn set_aside(&self) -> PathBuf {
        self.root.join("set_aside")
    }

    pub(crate) fn set_aside_tablet(&self, folder: u64, tablet: u64) -> PathBuf {
        self.set_aside().join(folder.to_string()).join(tablet.to_string())
    }

    /// The file that is written periodically to check that the disk works.
    pub fn probe(&self) -> PathBuf {
        self.root.join("probe")
    }

    pub fn trash_clock(&self) -> PathBuf {
        self.root.join("trash_clock")
    }

    /// The directories that must exist.
    pub fn folders(&self) -> [PathBuf; 6] {
        [self.data(), self.staging(), self.snapshots(), self.restores(), self.clones(), self.trash()]
    }

    /// The directory of active tablets.
    pub fn data(&self) -> PathBuf {
        self.root.join("data")
    }

    pub fn tablet(&self, tablet: u64) -> PathBuf {
        self.data().join(tablet.to_string())
    }

    /// The directory of unpublished loads.
    pub fn staging(&self) -> PathBuf {
        self.root.join("staging")
    }

    pub fn staged_load(&self, transaction: u64) -> PathBuf {
        self.staging().join(transaction.to_string())
    }

    /// The file that lists a load's data files. Once this file exists, the load is complete on this disk.
    pub fn staged_manifest(&self, transaction: u64) -> PathBuf {
        self.staged_load(transaction).join("manifest")
    }

    pub fn staged_tablet(&self, transaction: u64, tablet: u64) -> PathBuf {
        self.staged_load(transaction).join(tablet.to_string())
    }

    /// A temporary file for spooling data, which is unlinked right after it is opened.
    pub fn spool(&self, name: &str) -> PathBuf {
        self.root.join(format!("spool-{name}"))
    }

    pub fn snapshots(&self) -> PathBuf {
        self.root.join("snapshot")
    }

    pub fn snapshot_job(&self, job: u64) -> PathBuf {
        self.snapshots().join(job.to_string())
    }

    /// The directory of restored tablets that are not active yet, with one subdirectory per job.
    pub fn restores(&self) -> PathBuf {
        self.root.join("restore")
    }

    pub fn restore_job(&self, job: u64) -> PathBuf {
        self.restores().join(job.to_string())
    }

    pub fn restore_tablet(&self, job: u64, tablet: u64) -> PathBuf {
        self.restore_job(job).join(tablet.to_string())
    }

    pub(crate) fn kept_tablet(&self, job: u64, source_key: u64) -> PathBuf {
        self.restore_job(job).join(format!("{source_key}{KEPT_SUFFIX}"))
    }

    /// The directory of replicas that were copied from other backends and are not active yet.
    pub fn clones(&self) -> PathBuf {
        self.root.join("clone")
    }

    pub fn clone_tablet(&self, tablet: u64) -> PathBuf {
        self.clones().join(tablet.to_string())
    }

    pub(crate) fn cache(&self) -> PathBuf {
        self.root.join("cache")
    }

    pub fn trash(&self) -> PathBuf {
        self.root.join("trash")
    }

    /// The trash entry of a tablet that was dropped at `time_ms`, on the clock of `Disk::trash_now`.
    pub fn trashed(&self, time_ms: u64, tablet: u64) -> PathBuf {
        self.trash().join(format!("{time_ms}-{tablet}"))
    }
}

pub fn meta_file(tablet_dir: &Path) -> PathBuf {
    tablet_dir.join(META)
}

pub fn replaced_file(tablet_dir: &Path) -> PathBuf {
    tablet_dir.join(REPLACED)
}

pub fn parse_id(name: &OsStr) -> Option<u64> {
    name.to_str().and_then(|name| name.parse().ok())
}

/// Parse a trash entry's name into its drop time and tablet id.
pub fn parse_trashed(name: &OsStr) -> Option<(u64, u64)> {
    let (time, tablet) = name.to_str()?.split_once('-')?;
    Some((time.parse().ok()?, tablet.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_parse_back() {
        let layout = DirLayout::new("/d");
        assert_eq!(parse_id(layout.tablet(7).file_name().unwrap()), Some(7));
        assert_eq!(parse_trashed(layout.trashed(123, 7).file_name().unwrap()), Some((123, 7)));
        assert_eq!(parse_trashed(OsStr::new("7")), None);
        assert_eq!(parse_id(OsStr::new("meta")), None);
        assert_eq!(layout.staged_manifest(3), Path::new("/d/staging/3/manifest"));
        assert_eq!(layout.restore_tablet(1, 2), Path::new("/d/restore/1/2"));
        assert_eq!(layout.snapshot_job(1), Path::new("/d/snapshot/1"));
    }
}

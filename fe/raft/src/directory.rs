//! The metadata directory: its lock and its identity.
//!
//! ```text
//! <meta_dir>/lock       held by the running process
//! <meta_dir>/new        written before the identity, removed once the first entry is applied
//! <meta_dir>/identity   cluster id and node id, written once
//! <meta_dir>/log/       the Raft log and vote
//! <meta_dir>/joining    a new frontend's join token, needed until it has an identity
//! <meta_dir>/snapshot   the state up to some entry
//! ```
//!
//! A crash during the first start leaves at most an identity and an empty log, and the next start resumes from there. A
//! crash before the identity is written leaves at most `new` and `joining`, which makes the next join idempotent. An
//! empty log without `new` means that the log was lost. Using it would forget votes and entries that other frontends
//! rely on.

use crate::types::NodeId;
use coffer_fe_meta::error::{Context, Error, Result};
use coffer_stdx::fsx;
use serde::{Deserialize, Serialize};
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

const FORMAT: u32 = 1;
/// Name of the marker file of a new directory, whose log may still be empty.
const NEW: &str = "new";
pub const FIRST_NODE: NodeId = 1;

/// An open metadata directory. Dropping it releases the lock.
pub(super) struct MetaDir {
    dir: PathBuf,
    pub(super) identity: Identity,
    _lock: File,
}

/// The cluster and node that own a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    format: u32,
    pub(super) cluster_id: String,
    pub(super) node_id: NodeId,
}

/// A locked metadata directory, with or without an identity.
pub(super) enum Found {
    Known(MetaDir),
    Fresh(Fresh),
}

/// A locked directory without an identity.
pub(super) struct Fresh {
    dir: PathBuf,
    lock: File,
}

impl Fresh {
    /// Makes this directory the first node of a new cluster.
    pub(super) fn create_cluster(self) -> Result<MetaDir> {
        let cluster_id = uuid::Uuid::new_v4().simple().to_string();
        self.assign_identity(cluster_id, FIRST_NODE)
    }

    /// The join token, which distinguishes this directory from another that claims the same id. Stable across retries.
    pub(super) fn token(&self) -> Result<String> {
        let path = self.dir.join("joining");
        match std::fs::read_to_string(&path) {
            Ok(token) if !token.is_empty() => return Ok(token),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(error).context(|| format!("read {}", path.display()));
            }
            Ok(_) | Err(_) => {}
        }
        let token = uuid::Uuid::new_v4().simple().to_string();
        fsx::write_durably(&path, token.as_bytes())?;
        Ok(token)
    }

    pub(super) fn assign_identity(self, cluster_id: String, node_id: NodeId) -> Result<MetaDir> {
        fsx::write_durably(&self.dir.join(NEW), b"")?;
        let identity = Identity::write(&self.dir, cluster_id, node_id)?;
        Ok(MetaDir { dir: self.dir, identity, _lock: self.lock })
    }
}

impl MetaDir {
    /// Locks the directory and reads its identity. A new directory starts a new cluster.
    #[cfg(test)]
    pub(super) fn open(dir: &Path) -> Result<MetaDir> {
        match MetaDir::find(dir)? {
            Found::Known(home) => Ok(home),
            Found::Fresh(fresh) => fresh.create_cluster(),
        }
    }

    /// Locks the directory and reads its identity, if it has one.
    pub(super) fn find(dir: &Path) -> Result<Found> {
        fsx::create_dir(dir)?;
        let lock_path = dir.join("lock");
        let lock = File::options().create(true).truncate(false).write(true).open(&lock_path);
        let lock = lock.context(|| format!("open {}", lock_path.display()))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(Error::conflict(format!(
                    "metadata directory {} is in use by another frontend process; stop it first",
                    dir.display()
                )));
            }
            Err(TryLockError::Error(error)) => {
                return Err(error).context(|| format!("lock {}", lock_path.display()));
            }
        }
        let dir = dir.to_owned();
        Ok(match identity(&dir)? {
            Some(identity) => Found::Known(MetaDir { dir, identity, _lock: lock }),
            None => Found::Fresh(Fresh { dir, lock }),
        })
    }

    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    pub(super) fn snapshot(&self) -> PathBuf {
        self.dir.join("snapshot")
    }

    /// Refuses an empty log unless the directory is new.
    pub(super) fn check_log(&self, empty: bool) -> Result<()> {
        if !empty || self.is_new()? {
            return Ok(());
        }
        Err(Error::corrupt(format!(
            "metadata directory {} belongs to frontend {} of cluster {}, but its log is gone: restore the directory's \
             latest contents; otherwise DROP this frontend, ADD it again and start it with --helper and an empty \
             directory, or, when it is the only one, import an exported image",
            self.dir.display(),
            self.identity.node_id,
            self.identity.cluster_id
        )))
    }

    /// Whether the `new` marker file exists. It is removed once the first log entry has been applied.
    pub(super) fn is_new(&self) -> Result<bool> {
        self.dir.join(NEW).try_exists().context(|| format!("look into {}", self.dir.display()))
    }

    /// Removes the `new` marker. From now on an empty log is an error.
    pub(super) fn clear_new_marker(&self) -> Result<()> {
        fsx::remove(&self.dir.join(NEW))?;
        fsx::sync_dir(&self.dir)
    }

    /// Whether this frontend created its cluster.
    pub(super) fn is_first(&self) -> bool {
        self.identity.node_id == FIRST_NODE
    }
}

impl Identity {
    pub(super) fn read(dir: &Path) -> Result<Option<Identity>> {
        let path = dir.join("identity");
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).context(|| format!("read {}", path.display())),
        };
        let identity: Identity = serde_json::from_slice(&bytes)
            .map_err(|error| Error::corrupt(format!("identity file {}: {error}", path.display())))?;
        if identity.format != FORMAT {
            let (path, format) = (path.display(), identity.format);
            return Err(Error::not_supported(format!(
                "identity file {path} has format {format}, this program reads {FORMAT}"
            )));
        }
        Ok(Some(identity))
    }

    /// Durably writes a directory's identity.
    pub(super) fn write(dir: &Path, cluster_id: String, node_id: NodeId) -> Result<Identity> {
        let identity = Identity { format: FORMAT, cluster_id, node_id };
        let bytes = serde_json::to_vec_pretty(&identity)
            .map_err(|error| Error::bug(format!("encode the identity: {error}")))?;
        fsx::write_durably(&dir.join("identity"), &bytes)?;
        Ok(identity)
    }
}

fn identity(dir: &Path) -> Result<Option<Identity>> {
    match Identity::read(dir)? {
        Some(identity) => Ok(Some(identity)),
        None => {
            if dir.join("log").try_exists().context(|| format!("look into {}", dir.display()))? {
                return Err(Error::corrupt(format!(
                    "metadata directory {} has a log but its identity file is gone",
                    dir.display()
                )));
            }
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    #[test]
    fn the_lock_is_exclusive_and_the_identity_persists() {
        let dir = tempfile::tempdir().unwrap();
        let first = MetaDir::open(dir.path()).unwrap();
        let refused = MetaDir::open(dir.path()).err().unwrap();
        assert_eq!(refused.kind(), ErrorKind::Conflict);
        assert!(refused.message().contains("another frontend process"));
        let identity = first.identity.clone();
        drop(first);
        assert_eq!(MetaDir::open(dir.path()).unwrap().identity, identity);
    }

    #[test]
    fn the_join_token_is_stable_across_retries() {
        let dir = tempfile::tempdir().unwrap();
        let fresh = || match MetaDir::find(dir.path()).unwrap() {
            Found::Fresh(fresh) => fresh,
            Found::Known(_) => panic!("it has no identity yet"),
        };
        let token = fresh().token().unwrap();
        assert_eq!(fresh().token().unwrap(), token);
        let home = fresh().assign_identity("c".to_owned(), 7).unwrap();
        assert!(!home.is_first());
        drop(home);
        let Found::Known(home) = MetaDir::find(dir.path()).unwrap() else { panic!("it has an identity") };
        assert_eq!((home.identity.cluster_id.as_str(), home.identity.node_id), ("c", 7));
    }

    #[test]
    fn a_crash_between_the_marker_and_the_identity_is_harmless() {
        for joins in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let fresh = || match MetaDir::find(dir.path()).unwrap() {
                Found::Fresh(fresh) => fresh,
                Found::Known(_) => panic!("it has no identity yet"),
            };
            let token = joins.then(|| fresh().token().unwrap());
            fsx::write_durably(&dir.path().join(NEW), b"").unwrap();
            let home = match token {
                Some(token) => {
                    assert_eq!(fresh().token().unwrap(), token);
                    fresh().assign_identity("c".to_owned(), 7).unwrap()
                }
                None => fresh().create_cluster().unwrap(),
            };
            assert_eq!(home.is_first(), !joins);
            assert!(home.is_new().unwrap());
            home.check_log(true).unwrap();
            home.clear_new_marker().unwrap();
            assert_eq!(home.check_log(true).unwrap_err().kind(), ErrorKind::Corrupt);
        }
    }

    #[test]
    fn a_damaged_or_missing_identity_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let identity = dir.path().join("identity");
        for content in ["{", r#"{"format":9,"cluster_id":"c","node_id":1}"#] {
            std::fs::write(&identity, content).unwrap();
            assert!(MetaDir::open(dir.path()).err().unwrap().message().contains("identity"));
        }
        std::fs::remove_file(&identity).unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        assert_eq!(MetaDir::open(dir.path()).err().unwrap().kind(), ErrorKind::Corrupt);
    }
}

//! The follower's durable state: its id, and one file per table that says which source versions the target holds.
//!
//! Records are checked against the target's partition ids and versions before use, so an outdated file causes only
//! repeated work.

use crate::import::journal::unique_name;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const FORMAT_VERSION: u32 = 1;

/// The visible version and its time, by partition id. A rolled-back server issues a version number again, but at another
/// time. A StarRocks partition can consist of several physical partitions.
pub(super) type Version = BTreeMap<u64, String>;
/// Versions by partition name. The only partition of an unpartitioned table has the empty name.
pub(super) type Versions = BTreeMap<String, Version>;

/// The copy of one source partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartitionCopy {
    /// The source's version before the rows were read.
    pub(super) source: Version,
    /// The partitions that hold the rows. Automatic partitions can have other names than at the source.
    pub(super) targets: Versions,
    pub(super) rows: u64,
    pub(super) checksum: u64,
    /// Number of consecutive passes in which the partition changed while it was read.
    pub(super) unsettled_passes: u64,
}

/// The verified content of a table at the target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TableCopy {
    pub(super) table: String,
    /// Digests of the two definitions, without their partition lists.
    pub(super) source_schema: String,
    pub(super) target_schema: String,
    /// The source's last column change before the rows were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) column_change: Option<String>,
    /// By the source's partition name.
    pub(super) partitions: BTreeMap<String, PartitionCopy>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TableState {
    pub(super) source_name: String,
    pub(super) target_name: String,
    /// The copy has everything that the source had at this time.
    pub(super) synced_ms: Option<u64>,
    /// `None` until the follower owns the table's name in the target database.
    pub(super) published: Option<TableCopy>,
    pub(super) staged: Option<TableCopy>,
    /// The ids of the published table and of the one that it replaces. Any other table of its name is not the follower's.
    pub(super) table_ids: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    content: T,
}

pub(super) struct Store {
    pub(super) follower_id: String,
    tables: PathBuf,
}

impl Store {
    /// The caller must hold the directory's lock.
    pub(super) fn open(dir: &Path) -> Result<Store> {
        let (id, tables) = (dir.join("follower.json"), dir.join("tables"));
        fsx::create_dir(&tables)?;
        if !id.try_exists().context(|| format!("read {}", id.display()))? {
            write(&id, &unique_name("follower"))?;
        }
        Ok(Store { follower_id: read(&id)?, tables })
    }

    /// Every table's state, by its name at the target.
    pub(super) fn load(&self) -> Result<BTreeMap<String, TableState>> {
        let listing = || format!("list {}", self.tables.display());
        let mut states = BTreeMap::new();
        for entry in std::fs::read_dir(&self.tables).context(listing)? {
            let path = entry.context(listing)?.path();
            if path.extension().is_some_and(|extension| extension == "json") {
                let state: TableState = read(&path)?;
                states.insert(state.target_name.clone(), state);
            }
        }
        Ok(states)
    }

    pub(super) fn save(&self, state: &TableState) -> Result<()> {
        write(&self.path(state), state)
    }

    pub(super) fn remove(&self, state: &TableState) -> Result<()> {
        fsx::remove(&self.path(state))?;
        fsx::sync_dir(&self.tables)
    }

    fn path(&self, state: &TableState) -> PathBuf {
        self.tables.join(format!("{}.json", blake3::hash(state.target_name.as_bytes())))
    }
}

fn write(path: &Path, content: &impl Serialize) -> Result<()> {
    let json = serde_json::to_vec(&Versioned { version: FORMAT_VERSION, content });
    fsx::write_durably(path, &json.map_err(|error| Error::bug(format!("encode the follower's state: {error}")))?)
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let bytes = std::fs::read(path).context(|| format!("read {}", path.display()))?;
    let damaged = |error| Error::corrupt(format!("{} is damaged ({error}); start a new copy", path.display()));
    let Versioned { version, content } = serde_json::from_slice(&bytes).map_err(damaged)?;
    if version != FORMAT_VERSION {
        return Err(Error::not_supported(format!("{} has format {version}; use a newer cofferctl", path.display())));
    }
    serde_json::from_value(content).map_err(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_stable_and_newer_formats_are_refused() {
        let golden = include_str!("golden-table-1.json").trim_end();
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("follower.json"), r#"{"version":1,"content":"follower_1"}"#).unwrap();
        let store = Store::open(dir.path()).unwrap();
        assert_eq!(store.follower_id, "follower_1");
        let path = store.path(&TableState { target_name: "t_a".into(), ..TableState::default() });
        std::fs::write(&path, golden).unwrap();
        store.save(&store.load().unwrap()["t_a"]).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), golden);
        std::fs::write(&path, r#"{"version":2,"content":[]}"#).unwrap();
        assert!(store.load().unwrap_err().message().contains("newer cofferctl"));
    }
}

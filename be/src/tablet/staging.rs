//! Staged rows: loads that are written but not yet published.
//!
//! A load writes files to `staging/<transaction>/<tablet>/`, on the disk where the tablet is or will be. They are
//! synced, and then each disk durably gets a `manifest`. From then on the rows survive a crash and await a publish or a
//! discard.
//!
//! A directory without a manifest is left by a crash during a load. Its rows were never acknowledged, so opening the
//! store removes it. A directory with an unreadable manifest is kept until the load is discarded; publishing its
//! tablets fails with that reason.

use crate::sync;
use crate::tablet::disk::{Disk, id_entries};
use crate::tablet::meta::{self, DataFile};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// All loads that are staged or being written on this backend.
#[derive(Debug, Default)]
pub(crate) struct Staging {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    writing: HashSet<u64>,
    loads: HashMap<u64, StagedLoad>,
    /// Loads with a manifest that cannot be read.
    broken: HashMap<u64, Vec<Broken>>,
}

#[derive(Debug)]
struct Broken {
    dir: PathBuf,
    reason: Error,
}

pub(super) type StagedLoad = BTreeMap<u64, StagedTablet>;

#[derive(Debug, Clone)]
pub(crate) struct StagedTablet {
    pub(crate) disk: Arc<Disk>,
    pub(crate) files: Vec<DataFile>,
}

/// A staging manifest: the tablets and files of a load on one disk.
#[derive(Debug, Serialize, Deserialize)]
struct Manifest {
    transaction_id: u64,
    tablets: BTreeMap<u64, Vec<DataFile>>,
}

impl Staging {
    /// Read the staged loads on a disk and remove the unfinished ones.
    pub(crate) fn load(&self, disk: &Arc<Disk>) -> Result<()> {
        for transaction in id_entries(&disk.layout().staging())? {
            let dir = disk.layout().staged_load(transaction);
            let manifest = match read_manifest(&disk.layout().staged_manifest(transaction)) {
                Ok(Some(manifest)) => manifest,
                Ok(None) => {
                    fsx::remove(&dir)?;
                    continue;
                }
                Err(reason) => {
                    tracing::error!(transaction, error = %reason, "rows of a load cannot be published here");
                    let broken = Broken { dir, reason };
                    sync::lock(&self.state).broken.entry(transaction).or_default().push(broken);
                    continue;
                }
            };
            let mut state = sync::lock(&self.state);
            let load = state.loads.entry(transaction).or_default();
            for (tablet, files) in manifest.tablets {
                load.insert(tablet, StagedTablet { disk: disk.clone(), files });
            }
        }
        Ok(())
    }

    /// The transaction ids of the loads that wait for a publish or a discard.
    pub(crate) fn transactions(&self) -> Vec<u64> {
        let state = sync::lock(&self.state);
        let mut ids: Vec<u64> = state.loads.keys().chain(state.broken.keys()).copied().collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    pub(crate) fn tablet(&self, transaction: u64, tablet: u64) -> Option<StagedTablet> {
        sync::lock(&self.state).loads.get(&transaction).and_then(|load| load.get(&tablet)).cloned()
    }

    pub(crate) fn missing(&self, transaction: u64, tablet: u64) -> Error {
        if transaction == 0 {
            return Error::not_found(format!("tablet {tablet}: a load continued without this backend"));
        }
        let what = format!("tablet {tablet}: the rows of transaction {transaction} are not on this backend");
        match sync::lock(&self.state).broken.get(&transaction).and_then(|broken| broken.first()) {
            Some(broken) => Error::new(broken.reason.kind(), format!("{what}: {}", broken.reason)),
            None => Error::not_found(what),
        }
    }

    /// Discard the rows of loads that will not be published. Fails with `Unavailable` if one is still being written.
    pub(super) fn discard(&self, transactions: &[u64]) -> Result<()> {
        for transaction in transactions {
            if self.is_writing(*transaction) {
                return Err(Error::unavailable(format!("rows of transaction {transaction} are being written now")));
            }
            let tablets: Vec<u64> = {
                let state = sync::lock(&self.state);
                state.loads.get(transaction).map(|load| load.keys().copied().collect()).unwrap_or_default()
            };
            self.forget(*transaction, tablets);
            self.forget_broken(*transaction);
        }
        Ok(())
    }

    /// Remove the directories of a discarded load whose manifests are unreadable.
    fn forget_broken(&self, transaction: u64) {
        let broken = sync::lock(&self.state).broken.remove(&transaction).unwrap_or_default();
        remove_all(&broken.into_iter().map(|broken| broken.dir).collect::<Vec<_>>());
    }

    /// Remove the staged files of `tablets` after a publish or discard, and the load once it has no tablets left. A
    /// crash before then leaves the tablets in the manifest, which is harmless: publishing them again has no effect.
    pub(crate) fn forget(&self, transaction: u64, tablets: impl IntoIterator<Item = u64>) {
        let mut gone: Vec<PathBuf> = Vec::new();
        let mut state = sync::lock(&self.state);
        let Some(load) = state.loads.get_mut(&transaction) else { return };
        let mut disks: Vec<Arc<Disk>> = load.values().map(|staged| staged.disk.clone()).collect();
        disks.dedup_by(|a, b| Arc::ptr_eq(a, b));
        for tablet in tablets {
            if let Some(staged) = load.remove(&tablet) {
                gone.push(staged.disk.layout().staged_tablet(transaction, tablet));
            }
        }
        if load.is_empty() {
            state.loads.remove(&transaction);
            gone = disks.iter().map(|disk| disk.layout().staged_load(transaction)).collect();
        }
        drop(state);
        remove_all(&gone);
    }

    pub(super) fn begin(&self, transaction: u64) -> Result<()> {
        let mut state = sync::lock(&self.state);
        let known = state.loads.contains_key(&transaction) || state.broken.contains_key(&transaction);
        if known || !state.writing.insert(transaction) {
            return Err(Error::conflict(format!(
                "rows of transaction {transaction} were already sent to this backend"
            )));
        }
        Ok(())
    }

    pub(super) fn end(&self, transaction: u64, load: Option<StagedLoad>) {
        let mut state = sync::lock(&self.state);
        state.writing.remove(&transaction);
        if let Some(load) = load.filter(|load| !load.is_empty()) {
            state.loads.insert(transaction, load);
        }
    }

    fn is_writing(&self, transaction: u64) -> bool {
        sync::lock(&self.state).writing.contains(&transaction)
    }
}

/// Make the files of a load durable, with a manifest on each disk that has some of them.
pub(super) fn write_manifests(transaction: u64, load: &StagedLoad) -> Result<()> {
    let mut manifests: Vec<(Arc<Disk>, Manifest)> = Vec::new();
    for (tablet, staged) in load {
        let position = manifests.iter().position(|(disk, _)| Arc::ptr_eq(disk, &staged.disk));
        let position = position.unwrap_or_else(|| {
            let manifest = Manifest { transaction_id: transaction, tablets: BTreeMap::new() };
            manifests.push((staged.disk.clone(), manifest));
            manifests.len() - 1
        });
        manifests[position].1.tablets.insert(*tablet, staged.files.clone());
    }
    for (disk, manifest) in &manifests {
        let has_tombstones = manifest.tablets.values().flatten().any(coffer_rowset::tombstone::is_in_file);
        let mut batch = fsx::Batch::new();
        batch.write(&disk.layout().staged_manifest(transaction), &meta::encode_listing(manifest, has_tombstones)?)?;
        let mut written = Vec::new();
        for (tablet, files) in &manifest.tablets {
            let dir = disk.layout().staged_tablet(transaction, *tablet);
            written.extend(files.iter().map(|file| dir.join(&file.name)));
            written.push(dir);
        }
        written.extend([disk.layout().staged_load(transaction), disk.layout().staging()]);
        batch.commit_with(disk.root(), &written)?;
    }
    Ok(())
}

/// The manifest of a load; `None` when it was never written.
fn read_manifest(path: &Path) -> Result<Option<Manifest>> {
    let read = match std::fs::read(path) {
        Ok(bytes) => meta::decode(&bytes).map(Some),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::from(error)),
    };
    read.context(|| format!("staging manifest {}", path.display()))
}

pub(super) fn remove_all(paths: &[PathBuf]) {
    for path in paths {
        if let Err(error) = fsx::remove(path) {
            tracing::warn!(%error, "staged files stay until the next start");
        }
    }
}

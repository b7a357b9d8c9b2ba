//! Finds the directories in which an earlier run or an earlier job has begun to download a tablet. Blocking.
//!
//! A run builds a tablet in `<tablet>-<source key>-<run>.tmp`, and the next run takes that over. When a restore is suspended,
//! its tablets, finished or not, become `<source key>.kept`. The file `earlier` lists the jobs whose kept tablets a restore may
//! take. No file in these directories is used without checking its hash, so none of this is synced.

use crate::snapshot::RunId;
use crate::sync;
use crate::tablet::layout::{KEPT_SUFFIX, meta_file, parse_id};
use crate::tablet::{Disk, TabletMeta, TabletStore};
use coffer_proto::v1;
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use coffer_stdx::fsx::{self, TMP_SUFFIX};
use std::collections::{HashMap, HashSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const EARLIER: &str = "earlier";

/// The directory in which one run builds a tablet.
pub(super) fn tmp_dir(disk: &Disk, job: u64, tablet: &v1::RestoreTablet, run: &RunId) -> PathBuf {
    let key = tablet.source_key.map(|key| format!("-{key}")).unwrap_or_default();
    run.tmp(&disk.layout().restore_job(job).join(format!("{}{key}", tablet.tablet_id)))
}

/// The tablet id and the source key in the name of a [`tmp_dir`].
fn parse_tmp(path: &Path) -> Option<(u64, Option<u64>)> {
    let name = path.file_name()?.to_str()?.strip_suffix(TMP_SUFFIX)?.strip_suffix('.')?;
    let (tablet, rest) = name.split_once('-')?;
    Some((tablet.parse().ok()?, rest.split_once('-').and_then(|(key, _)| key.parse().ok())))
}

pub(super) fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let listed = fs::read_dir(dir).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
    listed.context(|| format!("list {}", dir.display()))
}

/// The space that removing a directory would free. Links to the files of other tablets free none.
pub(super) fn own_bytes(dir: &Path) -> u64 {
    let files = entries(dir).unwrap_or_default().into_iter().filter_map(|path| fs::metadata(path).ok());
    files.filter(|stat| stat.nlink() == 1).map(|stat| stat.len().min(stat.blocks() * 512)).sum()
}

/// A directory with some of a tablet's files, under its name in this run.
pub(super) struct Begun {
    pub(super) disk: Arc<Disk>,
    pub(super) dir: PathBuf,
    /// Whether this job has fetched the files.
    pub(super) is_own: bool,
}

/// What one run of a download task can continue.
#[derive(Default)]
pub(super) struct Downloaded {
    own: Mutex<HashMap<u64, (Arc<Disk>, PathBuf)>>,
    /// Newest first.
    earlier_jobs: Vec<u64>,
}

impl Downloaded {
    /// Finds the unfinished directories of `open` tablets, and removes those of `finished` ones.
    pub(super) fn find(
        store: &TabletStore,
        job: u64,
        open: &HashSet<u64>,
        finished: &HashSet<u64>,
    ) -> Result<Downloaded> {
        let (mut own, mut earlier_jobs) = (HashMap::new(), Vec::new());
        for disk in store.usable_disks() {
            let folder = disk.layout().restore_job(job);
            fsx::create_dir(&folder)?;
            let listed = fs::read_to_string(folder.join(EARLIER)).unwrap_or_default();
            earlier_jobs.extend(listed.lines().filter_map(|line| line.parse::<u64>().ok()));
            for path in entries(&folder)? {
                match parse_tmp(&path) {
                    Some((tablet, _)) if open.contains(&tablet) && !own.contains_key(&tablet) => {
                        own.insert(tablet, (Arc::clone(disk), path));
                    }
                    Some((tablet, _)) if open.contains(&tablet) || finished.contains(&tablet) => fsx::remove(&path)?,
                    _ => {}
                }
            }
        }
        earlier_jobs.sort_unstable_by(|left, right| right.cmp(left));
        earlier_jobs.dedup();
        Ok(Downloaded { own: Mutex::new(own), earlier_jobs })
    }

    /// Remembers a directory whose source has failed, for the next source.
    pub(super) fn put_back(&self, tablet: u64, disk: Arc<Disk>, dir: PathBuf) {
        sync::lock(&self.own).insert(tablet, (disk, dir));
    }

    /// Takes a tablet's directory over. The new name keeps a run that is still stopping from creating files in it.
    pub(super) fn take(&self, store: &TabletStore, job: u64, tablet: &v1::RestoreTablet, run: &RunId) -> Option<Begun> {
        let own = sync::lock(&self.own).remove(&tablet.tablet_id);
        if let Some((disk, old)) = own {
            let dir = tmp_dir(&disk, job, tablet, run);
            return fsx::rename(&old, &dir).is_ok().then_some(Begun { disk, dir, is_own: true });
        }
        let key = tablet.source_key?;
        let mut places = self.earlier_jobs.iter().flat_map(|earlier| store.usable_disks().map(|disk| (*earlier, disk)));
        places.find_map(|(earlier, disk)| {
            let dir = tmp_dir(disk, job, tablet, run);
            disk.take_kept_tablet(earlier, key, &dir).then(|| Begun { disk: Arc::clone(disk), dir, is_own: false })
        })
    }
}

/// Lets `job` take the kept tablets of the `earlier` jobs.
pub(crate) fn allow(store: &TabletStore, job: u64, earlier: &[u64]) -> Result<()> {
    let text = String::from_iter(earlier.iter().map(|job| format!("{job}\n")));
    store.usable_disks().try_for_each(|disk| {
        let folder = disk.layout().restore_job(job);
        fsx::create_dir(&folder).and_then(|()| fsx::write_durably(&folder.join(EARLIER), text.as_bytes()))
    })
}

/// Keeps the tablets of an ended restore for the next one.
pub(crate) fn suspend(store: &TabletStore, job: u64) -> Result<()> {
    for disk in store.usable_disks().filter(|disk| disk.layout().restore_job(job).is_dir()) {
        for path in entries(&disk.layout().restore_job(job))? {
            match source_key(&path) {
                Some(key) => disk.keep_tablet(job, key, &path, own_bytes(&path))?,
                None => fsx::remove(&path)?,
            }
        }
    }
    Ok(())
}

fn source_key(dir: &Path) -> Option<u64> {
    let name = dir.file_name()?;
    if parse_id(name).is_some() {
        return TabletMeta::load(&meta_file(dir)).ok()?.provenance?.source_key;
    }
    name.to_str()?.strip_suffix(KEPT_SUFFIX).map_or_else(|| parse_tmp(dir)?.1, |key| key.parse().ok())
}

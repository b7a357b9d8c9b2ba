//! The on-disk form of snapshots. A *bundle* is a directory `snapshot/<job>/<first>-<last>-<run>/` for several tablets,
//! with ids from `first` to `last`. It holds hard links named `<tablet>-<file>`, the tablets' concatenated metadata
//! (`metas`) and an index into that file (`index`).
//!
//! Creating a directory and a meta file per tablet would take longer than all the links together.

use crate::snapshot::RunId;
use crate::tablet::meta::{decode, encode};
use crate::tablet::{DataFile, TabletMeta, TabletStore};
use coffer_stdx::error::Context;
use coffer_stdx::fsx::{self, TMP_SUFFIX};
use coffer_stdx::{Error, Result};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::{AddAssign, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const INDEX: &str = "index";
const METAS: &str = "metas";

/// The range of tablet ids in a bundle's name; `None` for a temporary or invalid name.
fn range(name: &str) -> Option<RangeInclusive<u64>> {
    if name.ends_with(TMP_SUFFIX) {
        return None;
    }
    let (first, rest) = name.split_once('-')?;
    let (last, _run) = rest.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Size {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    pub(crate) rows: u64,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        self.files += other.files;
        self.bytes += other.bytes;
        self.rows += other.rows;
    }
}

/// One tablet's entry in a bundle's `index` file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Entry {
    tablet: u64,
    version: u64,
    size: Size,
    /// Byte offset of the tablet's metadata in the bundle's `metas` file.
    offset: u64,
    length: usize,
}

pub(super) struct Writer {
    bundle: TempBundle,
    index: Vec<Entry>,
    metas: Vec<u8>,
}

/// A bundle directory that has not been renamed to its final name yet.
pub(super) struct TempBundle {
    pub(super) tmp: PathBuf,
    /// The bundle's final path.
    pub(super) path: PathBuf,
}

impl Writer {
    pub(super) fn new(job_dir: &Path, tablets: &RangeInclusive<u64>, run: &RunId) -> Result<Writer> {
        let path = job_dir.join(format!("{}-{}-{}", tablets.start(), tablets.end(), run.0));
        let tmp = path.with_extension(TMP_SUFFIX);
        fs::create_dir_all(&tmp).context(|| format!("create directory {}", tmp.display()))?;
        Ok(Writer { bundle: TempBundle { tmp, path }, index: Vec::new(), metas: Vec::new() })
    }

    pub(super) fn tablets(&self) -> impl Iterator<Item = (u64, Size)> + use<> {
        self.index.iter().map(|entry| (entry.tablet, entry.size)).collect::<Vec<_>>().into_iter()
    }

    /// Hard-link a tablet's files from `from` into the bundle. An error comes with the file that caused it, if any.
    pub(super) fn add<'a>(&mut self, from: &Path, meta: &'a TabletMeta) -> Result<(), (Option<&'a DataFile>, Error)> {
        for file in meta.files() {
            let linked = self.bundle.tmp.join(linked_name(meta.tablet_id, &file.name));
            link(&from.join(&file.name), &linked, file.bytes).map_err(|error| (Some(file), error))?;
        }
        let encoded = meta.encode().map_err(|error| (None, error))?;
        self.index.push(Entry {
            tablet: meta.tablet_id,
            version: meta.version,
            size: Size { files: meta.files().count() as u64, bytes: meta.bytes(), rows: meta.rows() },
            offset: self.metas.len() as u64,
            length: encoded.len(),
        });
        self.metas.extend_from_slice(&encoded);
        Ok(())
    }

    /// Write the bundle's `metas` and `index` files. They are durable only after the file system is synced.
    pub(super) fn finish(self) -> Result<TempBundle> {
        for (name, bytes) in [(METAS, self.metas), (INDEX, encode(&self.index)?)] {
            let path = self.bundle.tmp.join(name);
            fs::write(&path, bytes).context(|| format!("write {}", path.display()))?;
        }
        Ok(self.bundle)
    }
}

fn linked_name(tablet: u64, file: &str) -> String {
    format!("{tablet}-{file}")
}

fn link(from: &Path, to: &Path, wanted: u64) -> Result<()> {
    fsx::link(from, to)?;
    let bytes = fs::metadata(to).context(|| format!("look at {}", to.display()))?.len();
    if bytes == wanted {
        return Ok(());
    }
    Err(Error::corrupt(format!("file {} has {bytes} bytes, but {wanted} were written", from.display())))
}

#[derive(Debug, Clone)]
pub(crate) struct TabletSnapshot {
    bundle: Arc<Path>,
    entry: Entry,
}

impl TabletSnapshot {
    pub(crate) fn tablet(&self) -> u64 {
        self.entry.tablet
    }

    pub(crate) fn version(&self) -> u64 {
        self.entry.version
    }

    pub(crate) fn size(&self) -> Size {
        self.entry.size
    }

    /// The path of the snapshot's hard link to the tablet file `name`.
    pub(crate) fn file_path(&self, name: &str) -> PathBuf {
        self.bundle.join(linked_name(self.entry.tablet, name))
    }

    /// Read the tablet's meta. Blocking.
    pub(crate) fn meta(&self) -> Result<TabletMeta> {
        let path = self.bundle.join(METAS);
        let read = || -> Result<TabletMeta> {
            let meta = TabletMeta::decode(&fsx::read_at(&File::open(&path)?, self.entry.offset, self.entry.length)?)?;
            if (meta.tablet_id, meta.version) == (self.entry.tablet, self.entry.version) {
                return Ok(meta);
            }
            Err(Error::corrupt("it belongs to another tablet or version"))
        };
        read().context(|| format!("meta of tablet {} in {}", self.entry.tablet, path.display()))
    }
}

/// The directory of a complete bundle: the snapshots of several tablets.
pub(crate) struct Bundle(Arc<Path>);

impl Bundle {
    pub(crate) fn dir(&self) -> &Path {
        &self.0
    }

    /// The tablet snapshots in the bundle. Blocking.
    pub(crate) fn snapshots(&self) -> Result<impl Iterator<Item = TabletSnapshot> + use<>> {
        let path = self.0.join(INDEX);
        let read = || -> Result<Vec<Entry>> { decode(&fs::read(&path)?) };
        let (index, bundle) = (read().context(|| format!("index {}", path.display()))?, self.0.clone());
        Ok(index.into_iter().map(move |entry| TabletSnapshot { bundle: bundle.clone(), entry }))
    }
}

/// The job's bundles (snapshot directories) whose id range includes one of `tablets`. Blocking.
pub(crate) fn bundles(store: &TabletStore, job: u64, tablets: &[u64]) -> Result<Vec<Bundle>> {
    let mut wanted = tablets.to_vec();
    wanted.sort_unstable();
    let has_wanted = |range: RangeInclusive<u64>| {
        wanted.get(wanted.partition_point(|tablet| tablet < range.start())).is_some_and(|next| next <= range.end())
    };
    let mut found = Vec::new();
    for disk in store.usable_disks() {
        let dir = disk.layout().snapshot_job(job);
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries.context(|| format!("list {}", dir.display()))?,
        };
        for entry in entries {
            let entry = entry.context(|| format!("list {}", dir.display()))?;
            if entry.file_name().to_str().and_then(range).is_some_and(has_wanted) {
                found.push(Bundle(entry.path().into()));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_name_encodes_its_tablet_range() {
        let dir = tempfile::tempdir().unwrap();
        let TempBundle { tmp, path } = Writer::new(dir.path(), &(7..=70), &RunId::new()).unwrap().finish().unwrap();
        assert_eq!(range(path.file_name().unwrap().to_str().unwrap()), Some(7..=70));
        assert_eq!(range(tmp.file_name().unwrap().to_str().unwrap()), None);
        for other in ["part-3.json", "7", "7-x-1", "x-7-1"] {
            assert_eq!(range(other), None, "{other}");
        }
    }
}

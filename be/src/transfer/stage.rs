//! The directory of a tablet that is being restored: its disk, the links to local files, and its meta. Blocking.

use crate::snapshot::RunId;
use crate::sync;
use crate::tablet::convert::convert;
use crate::tablet::layout::meta_file;
use crate::tablet::{DataFile, Disk, SpaceReservation, TabletMeta, TabletStore};
use crate::task::TaskContext;
use crate::transfer::downloaded::{self, Begun, Downloaded};
use crate::transfer::local::{Donor, LocalFile, Search};
use crate::transfer::partial::{self, Found};
use crate::transfer::restored_meta::{TargetMeta, name_of};
use crate::transfer::verified;
use coffer_proto::v1;
use coffer_rowset::{Directory, has_wider_column};
use coffer_stdx::error::Context;
use coffer_stdx::fsx::{self, Batch};
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_table::Schema;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::OsStr;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// State shared by all tablets in one run of a download task.
#[derive(Clone)]
pub(super) struct Staging {
    pub(super) ctx: TaskContext,
    pub(super) job: u64,
    pub(super) run: RunId,
    /// This field and `standby` are copied from [`v1::DownloadTablets`].
    pub(super) same_lineage: bool,
    pub(super) standby: bool,
    /// Held while a tablet is rewritten, so that a task needs memory for only one.
    pub(super) converting: Arc<Mutex<()>>,
    pub(super) downloaded: Arc<Downloaded>,
}

/// A tablet in its temporary directory.
pub(super) struct Staged {
    pub(super) tmp: PathBuf,
    pub(super) meta: TabletMeta,
    /// The files that are still to be fetched.
    pub(super) missing: Vec<DataFile>,
    /// The files of which only some ranges are.
    pub(super) partial: Vec<(DataFile, Vec<Range<u64>>)>,
    /// The size of those files and ranges.
    pub(super) missing_bytes: u64,
    /// The bytes that no run of this job has fetched.
    pub(super) reused_bytes: u64,
    pub(super) disk: Arc<Disk>,
    convert_to: Option<Schema>,
    /// Reserves the tablet's space on its disk, as a hint to other batches.
    _promise: SpaceReservation,
}

impl Staging {
    /// Create the tablet's temporary directory, and link the files that can be reused from local tablets. A directory that was
    /// begun earlier keeps its intact files, and its partial ones if the source `reads_ranges`.
    pub(super) fn begin(
        &self,
        target: &v1::RestoreTablet,
        wanted: TargetMeta,
        reads_ranges: bool,
        room: &Mutex<FreeSpace>,
    ) -> Result<Staged> {
        let donors = Donor::open(&self.ctx.store, &target.donor_tablet_ids);
        let original = (self.same_lineage && !wanted.converted).then_some(target.source_tablet_id);
        let search = Search { ctx: &self.ctx, donors: &donors, original, standby: self.standby };
        let (meta, local) = search.run(wanted.meta)?;
        let begun = self.downloaded.take(&self.ctx.store, self.job, target, &self.run);
        let (disk, promise, begun) = match self.stay_on_disk(begun, &meta, room)? {
            Some((begun, promise)) => (Arc::clone(&begun.disk), promise, Some(begun)),
            None => {
                let (disk, promise) = choose_disk(&meta, &local, &mut sync::lock(room)).context(|| name_of(target))?;
                (disk, promise, None)
            }
        };
        let tmp = downloaded::tmp_dir(&disk, self.job, target, &self.run);
        if begun.is_some() {
            let names = HashSet::<&str>::from_iter(
                meta.files().map(|file| &*file.name).filter(|name| !local.contains_key(*name)),
            );
            let is_wanted =
                |path: &PathBuf| path.file_name().and_then(OsStr::to_str).is_some_and(|name| names.contains(name));
            downloaded::entries(&tmp)?.iter().filter(|path| !is_wanted(path)).try_for_each(|path| fsx::remove(path))?;
        } else {
            fs::create_dir(&tmp).context(|| format!("create directory {}", tmp.display()))?;
        }
        let (mut missing, mut partial, mut missing_bytes, mut linked_bytes) = (Vec::new(), Vec::new(), 0, 0);
        for file in meta.files() {
            let path = tmp.join(&file.name);
            if let Some(found) = local.get(&file.name) {
                link_or_copy(&found.path, &path)?;
                linked_bytes += file.bytes;
                continue;
            }
            match if begun.is_some() { partial::examine(&path, file, || self.ctx.check())? } else { Found::Useless } {
                Found::Whole => {}
                Found::Partial(gaps) if reads_ranges => {
                    missing_bytes += gaps.iter().map(|gap| gap.end - gap.start).sum::<u64>();
                    partial.push((file.clone(), gaps));
                }
                Found::Partial(_) | Found::Useless => {
                    missing_bytes += file.bytes;
                    missing.push(file.clone());
                }
            }
        }
        let is_own = begun.is_some_and(|begun| begun.is_own);
        let reused_bytes = if is_own { linked_bytes } else { meta.bytes() - missing_bytes };
        let convert_to = wanted.convert_to;
        Ok(Staged { tmp, meta, missing, partial, missing_bytes, reused_bytes, disk, convert_to, _promise: promise })
    }

    /// Reserves the space for the rest of a begun tablet on its disk. If that is too full, removes the directory.
    fn stay_on_disk(
        &self,
        begun: Option<Begun>,
        meta: &TabletMeta,
        room: &Mutex<FreeSpace>,
    ) -> Result<Option<(Begun, SpaceReservation)>> {
        let Some(begun) = begun else { return Ok(None) };
        // The kept tablets of earlier jobs count as free space.
        let used = if begun.is_own { downloaded::own_bytes(&begun.dir) } else { 0 };
        let reserved = sync::lock(room).take_on(&begun.disk, meta.bytes().saturating_sub(used));
        match reserved {
            Some((_, promise)) => Ok(Some((begun, promise))),
            None => fsx::remove(&begun.dir).map(|()| None),
        }
    }

    /// Called once all files are present. Checks their column types and writes the meta.
    pub(super) fn finish(&self, staged: &mut Staged) -> Result<()> {
        let Staged { tmp, meta, missing, partial, convert_to, .. } = staged;
        for (file, _) in partial.iter() {
            if !partial::confirm(&tmp.join(&file.name), file, || self.ctx.check())? {
                let (name, tablet) = (&file.name, meta.tablet_id);
                return Err(Error::unavailable(format!(
                    "file {name} of tablet {tablet} has a wrong checksum after its download was continued; it is fetched again"
                )));
            }
            self.ctx.progress.add(0, 1);
        }
        let is_wider = has_wider_file(tmp, meta).context(|| format!("check the files of tablet {}", meta.tablet_id))?;
        if let Some(schema) = convert_to.as_ref().or(is_wider.then_some(&meta.schema)) {
            let _converting = sync::lock(&self.converting);
            let converted = convert(tmp, meta, schema, || self.ctx.check());
            *meta = converted.context(|| format!("rewrite tablet {} for its table", meta.tablet_id))?;
        } else if self.standby {
            for file in missing.iter() {
                let path = tmp.join(&file.name);
                verified::insert(&fs::metadata(&path).context(|| format!("look at {}", path.display()))?, file);
            }
        }
        // In a standby restore, put a compaction boundary after every rowset, so nothing merges before the first load.
        meta.boundaries = meta.rowsets.iter().filter(|_| self.standby).map(|rowset| rowset.to).collect();
        let path = meta_file(tmp);
        fs::write(&path, meta.encode()?).context(|| format!("write {}", path.display()))
    }

    /// The renames that give `finished` tablets their final names, by disk.
    pub(super) fn renames(&self, finished: &[Staged]) -> BTreeMap<PathBuf, Batch> {
        let mut batches: BTreeMap<PathBuf, Batch> = BTreeMap::new();
        for Staged { tmp, meta, disk, .. } in finished {
            let dir = disk.layout().restore_tablet(self.job, meta.tablet_id);
            batches.entry(disk.root().to_owned()).or_default().rename(tmp, &dir);
        }
        batches
    }
}

/// Check the column types of all files, fetched or reused. Returns whether one is wider than the snapshot's schema.
fn has_wider_file(dir: &Path, meta: &TabletMeta) -> Result<bool> {
    let origin = Directory(dir.to_owned());
    meta.files().try_fold(false, |found, file| Ok(has_wider_column(&origin, file, &meta.schema)? || found))
}

/// Reserve space on the disk where most bytes can be hard-linked, or failing that on the disk with the most space.
fn choose_disk(
    meta: &TabletMeta,
    local: &HashMap<String, LocalFile>,
    room: &mut FreeSpace,
) -> Result<(Arc<Disk>, SpaceReservation)> {
    let mut linkable: BTreeMap<&Path, (u64, &Arc<Disk>)> = BTreeMap::new();
    for (file, LocalFile { disk, .. }) in meta.files().filter_map(|file| Some((file, local.get(&file.name)?))) {
        linkable.entry(disk.root()).or_insert((0, disk)).0 += file.bytes;
    }
    let best = linkable.into_values().max_by_key(|(bytes, _)| *bytes);
    best.and_then(|(linked, disk)| room.take_on(disk, meta.bytes() - linked))
        .map_or_else(|| room.take(meta.bytes()), Ok)
}

/// Hard-link a file, or copy it if it is on another file system or has too many links.
fn link_or_copy(from: &Path, to: &Path) -> Result<()> {
    let copy = || std::io::copy(&mut fs::File::open(from)?, &mut fs::File::create_new(to)?).map(drop);
    let linked = fs::hard_link(from, to).or_else(|_| copy());
    match linked.context(|| format!("link or copy {} to {}", from.display(), to.display())) {
        // Return a retryable error; the next attempt will not use the local tablet that lost the file.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(Error::unavailable(format!("a local file was removed while it was reused: {error}")))
        }
        linked => linked,
    }
}

/// Each disk, its free bytes minus this batch's planned writes, and the bytes that other batches have reserved.
pub(super) struct FreeSpace {
    disks: Vec<(Arc<Disk>, u64, u64)>,
}

impl FreeSpace {
    pub(super) fn new(store: &TabletStore) -> FreeSpace {
        FreeSpace {
            disks: store.usable_disks().map(|disk| (disk.clone(), disk.room(), disk.promised_bytes())).collect(),
        }
    }

    /// Reserve `bytes` on the disk `wanted`, if they fit.
    fn take_on(&mut self, wanted: &Arc<Disk>, bytes: u64) -> Option<(Arc<Disk>, SpaceReservation)> {
        let (disk, left, _) =
            self.disks.iter_mut().find(|(disk, left, _)| Arc::ptr_eq(disk, wanted) && *left >= bytes)?;
        *left -= bytes;
        Some((disk.clone(), disk.reserve_space(bytes)))
    }

    /// Reserve `bytes` on the disk with the most space left. Reservations of other batches affect the choice but never
    /// cause a failure, because some of those bytes may already be written.
    fn take(&mut self, bytes: u64) -> Result<(Arc<Disk>, SpaceReservation)> {
        let best =
            |(_, left, promised): &&mut (Arc<Disk>, u64, u64)| (*left >= bytes, left.saturating_sub(*promised), *left);
        let Some((disk, left, _)) = self.disks.iter_mut().max_by_key(best) else {
            return Err(Error::unavailable("no data directory of this backend works"));
        };
        if *left < bytes {
            let root = disk.root().display();
            return Err(Error::no_space(format!(
                "{bytes} bytes are needed, {root} has {left} left: free or add space"
            )));
        }
        *left -= bytes;
        Ok((disk.clone(), disk.reserve_space(bytes)))
    }
}

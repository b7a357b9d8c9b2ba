//! Merges adjacent rowsets of a tablet into one.
//!
//! The rows are merged into a new file, which is synced. Then, with publishing locked, the inputs are recorded as
//! replaced, the tablet's meta file is replaced durably, and readers switch over. A crash before that replacement
//! leaves an unreferenced file, which the next start removes; after it the merge is complete. The meta file names
//! either the old rowsets or the new one, so no rows are lost or duplicated.
//!
//! Readers pin the files of the old rowsets, and the old versions stay readable for `replaced_keep_s`.

use super::policy::{self, Size};
use super::{Claimed, Compaction, segment};
use crate::sync;
use crate::tablet::layout::meta_file;
use crate::tablet::pinned::Pinned;
use crate::tablet::rowset::from_arrow;
use crate::tablet::{DataFile, Rowset, Tablet, TabletMeta};
use arrow::array::RecordBatch;
use coffer_rowset::{FileWriter, MergeColumns, Origin, ReadPlan};
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result, fsx};
use coffer_table::Schema;
use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Longest sleep between shutdown checks while a merge is throttled.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Runs one merge, and returns whether there was anything to merge. Blocking.
pub(super) fn once(compaction: &Compaction, id: u64, size: Size) -> Result<bool> {
    chosen_by(compaction, id, |segment, busy| policy::choose(segment, busy, size))
}

/// Runs the first merge that `choose` picks, given each run from `segment::split` and the version ranges to skip.
pub(super) fn chosen_by(
    compaction: &Compaction,
    id: u64,
    mut choose: impl FnMut(&TabletMeta, &[(u64, u64)]) -> Option<Range<usize>>,
) -> Result<bool> {
    let Some(tablet) = compaction.store.tablet(id) else { return Ok(false) };
    let (held, pin) = tablet.pin_current();
    let segments = segment::split(&tablet, held)?;
    // Choose under the lock, so that no rowset is in two merges.
    let mut merging = sync::lock(&compaction.merging);
    let mut busy = versions(&merging, id);
    // Also skip rowsets that another merge has replaced since `segment::split` ran.
    let range = |rowset: &Rowset| (rowset.from, rowset.to);
    let current: BTreeSet<(u64, u64)> = tablet.meta().rowsets.iter().map(range).collect();
    busy.extend(segments.iter().flat_map(|segment| &segment.rowsets).map(range).filter(|old| !current.contains(old)));
    let Some((window, meta)) = segments.into_iter().find_map(|segment| Some((choose(&segment, &busy)?, segment)))
    else {
        return Ok(false);
    };
    let inputs = meta.rowsets[window].to_vec();
    let (from, to) = (inputs[0].from, inputs[inputs.len() - 1].to);
    merging.push((id, from, to));
    drop(merging);
    let _until_the_end = Claim { compaction, claimed: (id, from, to) };
    let bytes = check_space(&tablet, &inputs)?;
    let origin = Pinned::origin(&compaction.store, pin);
    let output = write(compaction, &tablet, &meta, origin, &inputs)?;
    let rowsets = inputs.len();
    install(compaction, &tablet, inputs, output)?;
    compaction.metrics.compactions.inc();
    compaction.metrics.compaction_bytes.inc_by(bytes);
    tracing::debug!(tablet = id, from, to, rowsets, bytes, "rowsets merged");
    Ok(true)
}

/// Runs one merge among the replaced rowsets that make up version `floor`, and returns whether there was one. Blocking.
pub(super) fn of_history(compaction: &Compaction, tablet: &Arc<Tablet>, floor: u64) -> Result<bool> {
    let Ok((past, pin)) = tablet.pinned(floor, |_| true) else { return Ok(false) };
    let range = |rowset: &Rowset| (rowset.from, rowset.to);
    let replaced: BTreeSet<(u64, u64)> = tablet.replaced_rowsets().iter().map(range).collect();
    // An empty rowset at the floor may go on beyond it.
    let must_stay = |rowset: &&Rowset| !replaced.contains(&range(rowset)) || rowset.is_vacant() && rowset.to == floor;
    let busy: Vec<(u64, u64)> = past.rowsets.iter().filter(must_stay).map(range).collect();
    let choose = |segment: &TabletMeta| {
        [Size::Small, Size::Large].into_iter().find_map(|size| policy::choose(segment, &busy, size))
    };
    let segments = segment::split(tablet, TabletMeta { boundaries: Vec::new(), ..past })?;
    let Some((window, meta)) = segments.into_iter().find_map(|segment| Some((choose(&segment)?, segment))) else {
        return Ok(false);
    };
    let inputs = &meta.rowsets[window];
    compaction.metrics.compaction_bytes.inc_by(check_space(tablet, inputs)?);
    // The inputs stay pinned to the end, which keeps the DELETEs that apply to the output.
    let origin = Pinned::origin(&compaction.store, pin);
    let output = write(compaction, tablet, &meta, Arc::clone(&origin), inputs)?;
    let _no_publish = sync::lock(compaction.store.publishing());
    check_active(compaction, tablet)?;
    tablet.add_replaced(merged(inputs, output.as_ref()))?;
    output.into_iter().for_each(PendingOutput::keep);
    Ok(true)
}

/// Returns the size of `inputs`, if the disk has that much space.
fn check_space(tablet: &Tablet, inputs: &[Rowset]) -> Result<u64> {
    let bytes: u64 = inputs.iter().flat_map(|rowset| &rowset.files).map(|file| file.bytes).sum();
    tablet.disk().make_room(bytes);
    if tablet.disk().space().1 > bytes {
        return Ok(bytes);
    }
    let (disk, mib) = (tablet.disk().root().display(), bytes >> 20);
    Err(Error::no_space(format!("a merge needs {mib} MiB in data directory {disk}: free or add space")))
}

fn check_active(compaction: &Compaction, tablet: &Arc<Tablet>) -> Result<()> {
    if compaction.store.tablet(tablet.id()).is_some_and(|now| Arc::ptr_eq(&now, tablet)) {
        return Ok(());
    }
    Err(Error::cancelled(format!("tablet {} was dropped or replaced meanwhile", tablet.id())))
}

fn merged(inputs: &[Rowset], output: Option<&PendingOutput>) -> Rowset {
    let files = Vec::from_iter(output.map(|output| output.file.clone()));
    let emptied = files.is_empty() && !inputs.iter().all(Rowset::is_vacant);
    let rows = files.iter().map(|file| file.rows).sum();
    Rowset { from: inputs[0].from, to: inputs[inputs.len() - 1].to, rows, emptied, files }
}

/// The inclusive version ranges of tablet `id` that are being merged.
pub(super) fn versions(merging: &[Claimed], id: u64) -> Vec<(u64, u64)> {
    merging.iter().filter(|(tablet, ..)| *tablet == id).map(|(_, from, to)| (*from, *to)).collect()
}

/// Reserves a version range for one merge, until dropped.
struct Claim<'a> {
    compaction: &'a Compaction,
    claimed: Claimed,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        sync::lock(&self.compaction.merging).retain(|other| *other != self.claimed);
    }
}

/// A merged file that the tablet's metadata does not reference yet. Removed on drop unless `keep` is called.
struct PendingOutput {
    path: PathBuf,
    file: DataFile,
    kept: bool,
}

impl PendingOutput {
    fn keep(mut self) {
        self.kept = true;
    }
}

impl Drop for PendingOutput {
    fn drop(&mut self) {
        if !self.kept {
            remove(&self.path);
        }
    }
}

fn remove(path: &Path) {
    if let Err(error) = fsx::remove(path) {
        tracing::warn!(%error, "cannot remove an unreferenced file; the next start removes it");
    }
}

/// Writes the inputs' rows to one durable file. `None` if they have no rows.
fn write(
    compaction: &Compaction,
    tablet: &Arc<Tablet>,
    meta: &TabletMeta,
    origin: Arc<dyn Origin>,
    inputs: &[Rowset],
) -> Result<Option<PendingOutput>> {
    let rows: u64 = inputs.iter().map(|rowset| rowset.rows).sum();
    if rows == 0 {
        return Ok(None);
    }
    let files = inputs.iter().flat_map(|rowset| &rowset.files);
    // A tombstone is needed while older rows exist. With a sequence column it also hides rows that are loaded later.
    let has_older = meta.rowsets.iter().any(|rowset| rowset.to < inputs[0].from && !rowset.files.is_empty());
    let keeps_tombstones = has_older || meta.schema.sequence().is_some();
    let schema = if keeps_tombstones { meta.keeping_tombstones(&meta.schema) } else { meta.schema.clone() };
    let MergeColumns { read, written } = MergeColumns::new(&*origin, &schema, files)?;
    // Read in the table's current types, which a DELETE's values may require, and narrow the rows only for writing.
    let columns: Vec<usize> = (0..read.columns.len()).collect();
    let plan = ReadPlan::build(origin, &read, &meta.deletes, &columns, read.arrow(), None)?;
    let mut writer = FileWriter::create(&tablet.dir(), &written)?;
    let path = writer.path().to_owned();
    let mut pace = Throttle::new(compaction, inputs, rows);
    let fill = || -> Result<()> {
        for batch in plan.merge(inputs)? {
            let batch = batch?;
            writer.write(&narrow(&batch, &written)?)?;
            pace.advance(batch.num_rows() as u64)?;
        }
        Ok(())
    };
    if let Err(error) = fill() {
        remove(&path);
        return Err(error);
    }
    let written = writer.finish().inspect_err(|_| remove(&path))?;
    let output = PendingOutput { path, file: written, kept: false };
    let sync = File::open(&output.path).and_then(|file| file.sync_all());
    sync.context(|| format!("sync {}", output.path.display()))?;
    fsx::sync_dir(&tablet.dir())?;
    // Dropping an empty output removes its file.
    Ok(Some(output).filter(|output| output.file.rows > 0))
}

fn narrow(batch: &RecordBatch, schema: &Schema) -> Result<RecordBatch> {
    let columns = schema.columns.iter().zip(batch.columns()).map(|(column, values)| column.convert_stored(values));
    RecordBatch::try_new(schema.arrow(), columns.collect::<Result<_>>()?).map_err(from_arrow)
}

/// Replaces the inputs with the merged rowset, unless the tablet has been replaced in the meantime.
fn install(
    compaction: &Compaction,
    tablet: &Arc<Tablet>,
    inputs: Vec<Rowset>,
    output: Option<PendingOutput>,
) -> Result<()> {
    let merged = merged(&inputs, output.as_ref());
    let store = &compaction.store;
    let _no_publish = sync::lock(store.publishing());
    check_active(compaction, tablet)?;
    let mut meta = (*tablet.meta()).clone();
    let place = meta.rowsets.iter().position(|rowset| rowset.from == merged.from).unwrap_or(meta.rowsets.len());
    // A load without rows for this tablet extends its last empty rowset, say from versions 5-7 to 5-9. If that happened
    // during the merge, split the new versions 8-9 off, because the merge ends at 7.
    let end = place + inputs.len();
    if let Some(grown) =
        meta.rowsets.get_mut(end - 1).filter(|last| last.is_vacant() && last.from <= merged.to && merged.to < last.to)
    {
        let added = Rowset { from: merged.to + 1, ..grown.clone() };
        grown.to = merged.to;
        meta.rowsets.insert(end, added);
    }
    if meta.rowsets.get(place..end) != Some(inputs.as_slice()) {
        return Err(Error::cancelled(format!("the rowsets of tablet {} changed meanwhile", tablet.id())));
    }
    meta.rowsets.splice(place..end, [merged]);
    tablet.forget_deletes(&mut meta, &inputs);
    meta.check()?;
    tablet.begin_replacing(&inputs)?;
    let (path, encoded) = (meta_file(&tablet.dir()), meta.encode()?);
    let written = fsx::write_durably(&path, &encoded);
    // Remove the output on failure, so that failed merges do not fill the disk. But keep it if the new meta may have
    // been persisted despite the error; the next start removes it if it is unreferenced.
    if written.is_ok() || !TabletMeta::load(&path).is_ok_and(|found| found == *tablet.meta()) {
        output.into_iter().for_each(PendingOutput::keep);
    }
    written?;
    tablet.finish_replacing(inputs, meta);
    store.changed_routinely();
    Ok(())
}

/// Throttles a merge to the configured rate.
struct Throttle<'a> {
    compaction: &'a Compaction,
    began: Instant,
    /// How long the whole merge must take to stay within the configured rate.
    min_duration: Duration,
    rows: u64,
    done: u64,
}

impl Throttle<'_> {
    fn new<'a>(compaction: &'a Compaction, inputs: &[Rowset], rows: u64) -> Throttle<'a> {
        let bytes: u64 = inputs.iter().flat_map(|rowset| &rowset.files).map(|file| file.bytes).sum();
        let rate = compaction.config.compaction_mib_s.get() << 20;
        // Each byte counts twice: it is read and then written.
        let whole = if rate == 0 { 0.0 } else { 2.0 * bytes as f64 / rate as f64 };
        Throttle { compaction, began: Instant::now(), min_duration: Duration::from_secs_f64(whole), rows, done: 0 }
    }

    /// Records `rows` more rows and sleeps as the rate requires. Returns `Cancelled` on shutdown.
    fn advance(&mut self, rows: u64) -> Result<()> {
        self.done += rows;
        let due = self.min_duration.mul_f64((self.done as f64 / self.rows as f64).min(1.0));
        loop {
            if self.compaction.shutdown.is_begun() {
                return Err(Error::cancelled("this backend stops"));
            }
            match due.checked_sub(self.began.elapsed()) {
                Some(early) if !early.is_zero() => coffer_stdx::blocking::sleep(early.min(MAX_PAUSE)),
                _ => return Ok(()),
            }
        }
    }
}

//! Decides which files of a tablet an incremental backup uploads and which it takes from its base. Pure.
//!
//! Replicas compact independently, so equal rows have different bytes. But a rowset's rows depend only on its version
//! range. The rowsets of the replica and of the base are therefore cut into *spans*, the smallest version ranges that
//! no rowset with files crosses, and each span is taken from either side. The base's side needs no upload, so it is
//! preferred unless it has aged out (become too fragmented or wasteful).

use crate::format::layout::PackId;
use crate::format::manifest::{DeleteRecord, FileRecord, RowsetRecord, TabletRecord};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The first version that can have rows; version 1 is the empty tablet.
const FIRST_LOAD: u64 = 2;
/// Maximum number of files by which a tablet's backup may exceed the replica. A larger excess is cut to
/// [`REDUCED_EXTRA_FILES`].
const MAX_EXTRA_FILES: usize = 256;
const REDUCED_EXTRA_FILES: usize = 192;
/// Replicas of a backed-up tablet merge the small rowsets of each run of this many versions into one. A backup takes
/// that file if it replaces at least half as many that average less than 16 KiB. All tablets of a partition do so
/// together, so a snapshot needs few packs.
pub const VERSION_BLOCK: u64 = 32;
const TINY_FILE_BYTES: u64 = 16 << 10;
/// Overwritten or deleted rows that take less space than this are never worth an upload.
pub const MIN_WASTE_BYTES: u64 = 64 << 10;
/// Each tablet may be re-uploaded to remove overwritten rows once per this many backups (its turn). Turns are staggered
/// so that retention never holds two copies of a whole table.
const TURNS: u64 = 16;
/// A version range is uploaded again once the base stores this percentage of the replica's row count. `BLOAT_ON_TURN`
/// applies in the backup given by [`turn_of`], and `BLOAT_ANY_TIME` in all others.
const BLOAT_ON_TURN: u128 = 125;
const BLOAT_ANY_TIME: u128 = 300;

/// The inputs that decide which files of its base an incremental backup may reuse.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// Packs that must not be referenced.
    pub unusable: BTreeSet<PackId>,
    /// Packs that are mostly unreferenced.
    pub sparse: BTreeSet<PackId>,
    /// A counter that grows by one with each backup. `None` turns off ageing, the re-upload of wasteful old data.
    pub round: Option<u64>,
}

/// The value of `Rules::round` modulo `TURNS` at which a tablet may be re-uploaded to remove overwritten rows.
/// Fibonacci hashing spreads consecutive ids evenly.
pub fn turn_of(tablet_id: u64) -> u64 {
    tablet_id.wrapping_mul(0x9E37_79B9_7F4A_7C15) / (u64::MAX / TURNS + 1)
}

/// Whether a file of [`plan`]'s result must be uploaded.
pub fn is_new(file: &FileRecord) -> bool {
    file.pack.is_empty()
}

#[derive(Default)]
struct Span {
    local: Vec<RowsetRecord>,
    base: Vec<RowsetRecord>,
    end: u64,
    from_base: bool,
}

fn files(rowsets: &[RowsetRecord]) -> impl Iterator<Item = &FileRecord> {
    rowsets.iter().flat_map(|rowset| &rowset.files)
}

fn bytes(rowsets: &[RowsetRecord], counts: impl Fn(&FileRecord) -> bool) -> u64 {
    files(rowsets).filter(|file| counts(file)).map(|file| file.length).sum()
}

impl Rules {
    fn is_usable(&self, file: &FileRecord) -> bool {
        file.pack_id().is_ok_and(|pack| !self.unusable.contains(&pack))
    }

    fn is_sparse(&self, file: &FileRecord) -> bool {
        self.round.is_some() && file.pack_id().is_ok_and(|pack| self.sparse.contains(&pack))
    }
}

impl Span {
    /// A compaction only ever removes rows, so an equal count means that none was erased.
    fn has_same_rows(&self) -> bool {
        let rows = |rowsets| files(rowsets).map(|file| u128::from(file.rows)).sum::<u128>();
        rows(&self.base) == rows(&self.local)
    }

    fn extra_files(&self) -> usize {
        files(&self.base).count().saturating_sub(files(&self.local).count())
    }

    fn has_aged(&self, tablet_id: u64, rules: &Rules) -> bool {
        let Some(round) = rules.round else { return false };
        let stored = bytes(&self.base, |_| true);
        let rows = |rowsets| files(rowsets).map(|file| u128::from(file.rows)).sum::<u128>();
        let (stored_rows, live_rows) = (rows(&self.base), rows(&self.local));
        let waste = u128::from(stored) * stored_rows.saturating_sub(live_rows) / stored_rows.max(1);
        let limit = if round % TURNS == turn_of(tablet_id) { BLOAT_ON_TURN } else { BLOAT_ANY_TIME };
        let is_bloated = waste >= u128::from(MIN_WASTE_BYTES) && stored_rows * 100 >= live_rows * limit;
        let extra = self.extra_files() as u64;
        let is_fragmented =
            self.end.is_multiple_of(VERSION_BLOCK) && extra >= VERSION_BLOCK / 2 && stored < extra * TINY_FILE_BYTES;
        is_bloated || is_fragmented || bytes(&self.base, |file| rules.is_sparse(file)) > stored / 2
    }
}

/// Builds the manifest record for `local`, whose files have no pack location yet. Files reused from the base get the
/// base's location.
///
/// `same_lineage` guarantees that the base is an earlier state of the same tablet. Without it, only files with equal
/// hashes are reused.
pub fn plan(local: TabletRecord, base: TabletRecord, same_lineage: bool, rules: &Rules) -> TabletRecord {
    plan_with(local, base, rules, same_lineage.then_some(|_: &Span| true))
}

/// Like [`plan`], for a full backup that continues an interrupted one. It takes no file with rows that the replica no longer
/// stores, and no DELETE that the replica has forgotten.
pub fn plan_full(local: TabletRecord, uploaded: TabletRecord) -> TabletRecord {
    let accepts = knows_deletes(&local, &uploaded).then_some(Span::has_same_rows);
    plan_with(local, uploaded, &Rules::default(), accepts)
}

/// The stored files of `uploaded` that have only rows which the replica `local` stores too.
pub fn current_files(local: &TabletRecord, uploaded: &TabletRecord) -> Vec<FileRecord> {
    let hashes: BTreeSet<&[u8]> = local.files().map(|file| &file.blake3[..]).collect();
    let is_comparable = is_earlier_state(uploaded, local) && knows_deletes(local, uploaded);
    let mut current = Vec::new();
    for span in spans(local.rowsets.clone(), uploaded.rowsets.clone()) {
        let is_same = is_comparable && span.end <= uploaded.version && span.has_same_rows();
        let stored = files(&span.base).filter(|file| !is_new(file));
        current.extend(stored.filter(|file| is_same || hashes.contains(&file.blake3[..])).cloned());
    }
    current
}

fn knows_deletes(local: &TabletRecord, base: &TabletRecord) -> bool {
    base.deletes.iter().all(|delete| local.deletes.contains(delete))
}

fn is_earlier_state(base: &TabletRecord, local: &TabletRecord) -> bool {
    (local.tablet_id, local.partition_id) == (base.tablet_id, base.partition_id) && base.version <= local.version
}

/// `accepts` limits the spans that may come from the base. Without it, only files with equal hashes are reused.
fn plan_with(
    mut local: TabletRecord,
    base: TabletRecord,
    rules: &Rules,
    accepts: Option<impl Fn(&Span) -> bool>,
) -> TabletRecord {
    match_hashes(&mut local, &base, rules);
    let Some(accepts) = accepts.filter(|_| is_earlier_state(&base, &local)) else { return local };
    let mut spans = spans(std::mem::take(&mut local.rowsets), base.rowsets);
    for span in &mut spans {
        // A replica keeps every DELETE that is newer than one of its files. Requiring a local file in the span therefore
        // guarantees that the DELETEs after the base's version are still known.
        span.from_base = span.end <= base.version
            && files(&span.local).any(is_new)
            && files(&span.base).all(|file| rules.is_usable(file))
            && !span.has_aged(local.tablet_id, rules)
            && accepts(span);
    }
    if rules.round.is_some() {
        limit_files(&mut spans);
    }
    let chosen: Vec<RowsetRecord> =
        spans.into_iter().flat_map(|span| if span.from_base { span.base } else { span.local }).collect();
    let oldest = chosen.first().map_or(u64::MAX, |rowset| rowset.end_version);
    let deletes: BTreeMap<u64, DeleteRecord> =
        base.deletes.into_iter().chain(local.deletes).map(|delete| (delete.version, delete)).collect();
    TabletRecord {
        rows: chosen.iter().map(|rowset| rowset.rows).sum(),
        rowsets: fill_gaps(chosen, local.version),
        deletes: deletes.into_values().filter(|delete| delete.version > oldest).collect(),
        ..local
    }
}

fn match_hashes(local: &mut TabletRecord, base: &TabletRecord, rules: &Rules) {
    let offered = base.files().filter(|file| rules.is_usable(file) && !rules.is_sparse(file));
    let by_hash: HashMap<&[u8], &FileRecord> = offered.map(|file| (&file.blake3[..], file)).collect();
    for file in local.rowsets.iter_mut().flat_map(|rowset| &mut rowset.files) {
        if let Some(stored) = by_hash.get(&file.blake3[..]).filter(|stored| stored.length == file.length) {
            (file.pack, file.offset) = (stored.pack.clone(), stored.offset);
        }
    }
}

fn spans(local: Vec<RowsetRecord>, base: Vec<RowsetRecord>) -> Vec<Span> {
    let both = local.into_iter().map(|rowset| (rowset, true)).chain(base.into_iter().map(|rowset| (rowset, false)));
    let mut both: Vec<(RowsetRecord, bool)> = both.filter(|(rowset, _)| !rowset.files.is_empty()).collect();
    both.sort_by_key(|(rowset, _)| rowset.start_version);
    let mut spans: Vec<Span> = Vec::new();
    for (rowset, is_local) in both {
        let mut span = spans.pop_if(|last| rowset.start_version <= last.end).unwrap_or_default();
        span.end = span.end.max(rowset.end_version);
        if is_local { &mut span.local } else { &mut span.base }.push(rowset);
        spans.push(span);
    }
    spans
}

/// Above `MAX_EXTRA_FILES`, switches spans to the replica's compacted files, fewest bytes per saved file first.
fn limit_files(spans: &mut [Span]) {
    let mut fragmented: Vec<&mut Span> =
        spans.iter_mut().filter(|span| span.from_base && span.extra_files() > 0).collect();
    let mut extra: usize = fragmented.iter().map(|span| span.extra_files()).sum();
    if extra <= MAX_EXTRA_FILES {
        return;
    }
    fragmented.sort_by_cached_key(|span| bytes(&span.local, is_new) / span.extra_files() as u64);
    for span in fragmented {
        if extra <= REDUCED_EXTRA_FILES {
            break;
        }
        extra -= span.extra_files();
        span.from_base = false;
    }
}

/// Adds empty rowsets, so that every version up to `version` is covered.
fn fill_gaps(rowsets: Vec<RowsetRecord>, version: u64) -> Vec<RowsetRecord> {
    let gap = |start_version: u64, next: u64| {
        (start_version < next).then(|| RowsetRecord { start_version, end_version: next - 1, ..RowsetRecord::default() })
    };
    let (mut filled, mut next) = (Vec::with_capacity(rowsets.len()), FIRST_LOAD);
    for rowset in rowsets {
        filled.extend(gap(next, rowset.start_version));
        next = rowset.end_version + 1;
        filled.push(rowset);
    }
    filled.extend(gap(next, version + 1));
    filled
}

#[cfg(test)]
mod tests;

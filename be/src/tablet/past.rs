//! Chooses the rowsets that make up a tablet's past versions. Pure.

use crate::tablet::meta::{FIRST_VERSION, Rowset, TabletMeta};
use coffer_rowset::tombstone;
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};

/// For each version after `floor`, the shortest rowset that ends there. That is what its commit wrote, if it is kept.
fn originals<'a>(all: impl Iterator<Item = &'a Rowset>, floor: u64) -> BTreeMap<u64, &'a Rowset> {
    let mut found: BTreeMap<u64, &Rowset> = BTreeMap::new();
    let mut vacant = Vec::new();
    for rowset in all.filter(|rowset| rowset.to > floor) {
        if rowset.is_vacant() {
            vacant.push(rowset);
        } else if found.get(&rowset.to).is_none_or(|known| known.from < rowset.from) {
            found.insert(rowset.to, rowset);
        }
    }
    for rowset in vacant {
        found.extend((rowset.from.max(floor + 1)..=rowset.to).map(|version| (version, rowset)));
    }
    found
}

/// The version after which the tablet keeps the rowset of every commit.
pub(crate) fn oldest_version(meta: &TabletMeta, replaced: &[Rowset]) -> u64 {
    let originals = originals(meta.rowsets.iter().chain(replaced), FIRST_VERSION);
    let is_kept = |version: &u64| *version == FIRST_VERSION || originals.contains_key(version);
    (FIRST_VERSION..=meta.version).rev().take_while(is_kept).last().unwrap_or(meta.version)
}

/// Tells which of the `replaced` rowsets are needed to read every version from `floor` on.
pub(crate) fn needed(meta: &TabletMeta, replaced: &[Rowset], floor: u64) -> impl Fn(&Rowset) -> bool + use<> {
    let floor = floor.min(meta.version);
    let base = meta.at_with(floor, replaced, |_| true).ok();
    // If this replica lacks the floor, later versions may rest on any rowset.
    let keeps_all = base.is_none();
    let later = originals(meta.rowsets.iter().chain(replaced), floor).into_values();
    let ranges: BTreeSet<_> =
        base.iter().flat_map(|base| &base.rowsets).chain(later).map(|one| (one.from, one.to)).collect();
    move |rowset| keeps_all || ranges.contains(&(rowset.from, rowset.to)) || rowset.is_vacant() && rowset.to > floor
}

/// The rowsets and DELETEs that each version after `first`, up to `last`, added; with `is_whole`, after those of `first`.
/// A rowset that starts at version 2 replaces all before it. `Conflict` if a version is no longer kept.
pub(crate) fn commits(
    meta: &TabletMeta,
    replaced: &[Rowset],
    first: u64,
    last: u64,
    is_whole: bool,
) -> Result<TabletMeta> {
    let id = meta.tablet_id;
    if meta.version < last {
        return Err(Error::unavailable(format!("tablet {id} is at version {}, behind {last}", meta.version)));
    }
    // Needed even without its rowsets: a tablet keeps a DELETE only while it keeps a version before it.
    let mut span = meta.at_with(first, replaced, |_| true)?;
    span.rowsets.retain(|_| is_whole);
    let originals = originals(meta.rowsets.iter().chain(replaced), first);
    for version in first + 1..=last {
        match originals.get(&version) {
            Some(rowset) if rowset.is_vacant() => {}
            Some(rowset) if [version, FIRST_VERSION + 1].contains(&rowset.from) => span.rowsets.push((*rowset).clone()),
            _ => return Err(Error::conflict(format!("tablet {id} no longer keeps the files of version {version}"))),
        }
    }
    let has_files = span.files().next().is_some();
    let deletes = meta.deletes.iter().filter(|delete| match tombstone::is_marker(delete) {
        true => has_files,
        false => (is_whole || delete.version > first) && delete.version <= last,
    });
    Ok(TabletMeta { version: last, deletes: deletes.cloned().collect(), ..span })
}

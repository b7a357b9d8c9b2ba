//! Writes `extra/` in a tablet that metadata recovery set aside: the rows of later loads, as files for a stream load.

use crate::tablet::meta::{Rowset, TabletMeta};
use coffer_rowset::{Directory, FileWriter, ReadPlan};
use coffer_stdx::error::Context;
use coffer_stdx::{Result, fsx};
use coffer_table::{Past, Schema};
use std::fs;
use std::path::Path;
use std::sync::Arc;

pub(super) const EXTRA: &str = "extra";

/// Fills `extra/` with the rows of the versions after `version`, under file names that sort by version. `rowsets` must
/// include those that compaction replaced. `catalog` is the table's schema, if the table still exists.
pub(super) fn write(
    dir: &Path,
    meta: &TabletMeta,
    rowsets: &[Rowset],
    mut version: u64,
    catalog: Option<&Schema>,
) -> Result<()> {
    let extra = dir.join(EXTRA);
    fsx::remove(&extra)?;
    fs::create_dir(&extra).context(|| format!("create {}", extra.display()))?;
    let renamed = renamed(&meta.schema, catalog.unwrap_or(&meta.schema));
    while let Some(next) = next_rowset(rowsets, version) {
        let name = |file: &str| extra.join(format!("{:010}-{file}", next.to));
        match &renamed {
            Some(target) if !next.files.is_empty() => {
                let file =
                    rewrite(dir, &meta.keeping_tombstones(&meta.schema), next, &meta.keeping_tombstones(target))?;
                fsx::rename(&extra.join(&file), &name(&file))?;
            }
            _ => next.files.iter().try_for_each(|file| fsx::link(&dir.join(&file.name), &name(&file.name)))?,
        }
        version = next.to;
    }
    Ok(())
}

/// The next rowset after `version`: the longest that starts at `version + 1`, or else the shortest that spans
/// `version`. The latter is an empty rowset, or an overwrite, which spans all earlier versions.
fn next_rowset(rowsets: &[Rowset], version: u64) -> Option<&Rowset> {
    let later = || rowsets.iter().filter(|rowset| rowset.to > version);
    let starting = later().filter(|rowset| rowset.from == version + 1).max_by_key(|rowset| rowset.to);
    starting.or_else(|| later().filter(|rowset| rowset.from <= version).min_by_key(|rowset| rowset.to))
}

/// The schema `own` with the column names that a load into `catalog` expects; `None` if the files already use them.
fn renamed(own: &Schema, catalog: &Schema) -> Option<Schema> {
    let mut target = Schema { past: Past::default(), ..own.clone() };
    let mut differs = false;
    for (column, original) in target.columns.iter_mut().zip(&own.columns) {
        let stored = own.stored_name(&original.name);
        let known = catalog.columns.iter().find(|known| catalog.stored_name(&known.name).eq_ignore_ascii_case(stored));
        column.name.clone_from(&known.unwrap_or(original).name);
        differs |= !column.name.eq_ignore_ascii_case(stored);
    }
    differs.then_some(target)
}

/// Rewrite `rowset` as one file in `extra/`, with the column names of `target`. Returns the file's name.
fn rewrite(dir: &Path, own: &Schema, rowset: &Rowset, target: &Schema) -> Result<String> {
    let columns: Vec<usize> = (0..own.columns.len()).collect();
    let plan = ReadPlan::build(Arc::new(Directory(dir.to_owned())), own, &[], &columns, target.arrow(), None)?;
    let mut writer = FileWriter::create(&dir.join(EXTRA), target)?;
    for batch in plan.merge(std::slice::from_ref(rowset))? {
        writer.write(&batch?)?;
    }
    Ok(writer.finish()?.name)
}

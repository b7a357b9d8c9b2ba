//! Rewrites a downloaded tablet for a table that has the same columns but a different column history, or because its files
//! have wider types than its snapshot's schema.
//!
//! The new files hold every column, in its current type and under the name that the target table stores it by. The directory
//! is still temporary, so after a crash the tablet is downloaded again.

use crate::tablet::meta::{Rowset, TabletMeta};
use coffer_rowset::{Directory, FileWriter, ReadPlan};
use coffer_stdx::{Result, fsx};
use coffer_table::Schema;
use std::path::Path;
use std::sync::Arc;

/// Rewrites the files of `meta` in `dir` for the schema `target`. Returns the new meta; the caller must make it and the
/// files durable. `check_cancelled` is called for every batch. Blocking.
pub(crate) fn convert(
    dir: &Path,
    meta: &TabletMeta,
    target: &Schema,
    check_cancelled: impl Fn() -> Result<()>,
) -> Result<TabletMeta> {
    let (read, written) = (meta.keeping_tombstones(&meta.schema), meta.keeping_tombstones(target));
    let columns: Vec<usize> = (0..read.columns.len()).collect();
    let origin = Arc::new(Directory(dir.to_owned()));
    let plan = ReadPlan::build(origin, &read, &meta.deletes, &columns, read.arrow(), None)?;
    // A widened SUM column can only be added up over the whole tablet, so merge all rowsets at once.
    let group = if meta.schema.has_widened_sums() { usize::MAX } else { 1 };
    let mut rowsets = Vec::new();
    for inputs in meta.rowsets.chunks(group) {
        let mut batches = plan.clone().merge(inputs)?.peekable();
        let mut files = Vec::new();
        if batches.peek().is_some() {
            let mut writer = FileWriter::create(dir, &written)?;
            for batch in batches {
                check_cancelled()?;
                writer.write(&batch?)?;
            }
            files.push(writer.finish()?);
        }
        for file in inputs.iter().flat_map(|rowset| &rowset.files) {
            fsx::remove(&dir.join(&file.name))?;
        }
        let rows = files.iter().map(|file| file.rows).sum();
        rowsets.push(Rowset { from: inputs[0].from, to: inputs[inputs.len() - 1].to, rows, files, emptied: false });
    }
    let mut converted = TabletMeta { schema: target.clone(), rowsets, ..meta.clone() };
    converted.provenance.iter_mut().for_each(|provenance| provenance.forget_pieces());
    Ok(converted)
}

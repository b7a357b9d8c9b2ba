//! Splits a tablet into the runs of rowsets that may be merged with each other.
//!
//! Rowsets from before and after a SUM column was widened stay apart; [`coffer_table::widened_sum`] explains why.

use crate::tablet::rowset::from_parquet;
use crate::tablet::{Tablet, TabletMeta};
use coffer_stdx::Result;
use coffer_stdx::error::Context;
use coffer_table::widened_sum::schema_of_file;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use std::fs::File;

/// Returns copies of `meta`, each with one run of rowsets and the schema to merge them under. Blocking.
pub(super) fn split(tablet: &Tablet, mut meta: TabletMeta) -> Result<Vec<TabletMeta>> {
    if !meta.schema.has_widened_sums() {
        return Ok(vec![meta]);
    }
    let mut segments: Vec<TabletMeta> = Vec::new();
    for rowset in std::mem::take(&mut meta.rowsets) {
        // All files of a rowset share one schema, so read only the first footer. The merge verifies its inputs later.
        let schema = match rowset.files.first() {
            Some(file) => {
                let path = tablet.file_path(&file.name);
                let read = || ArrowReaderMetadata::load(&File::open(&path)?, ArrowReaderOptions::new());
                let footer = read().map_err(from_parquet).context(|| format!("read {}", path.display()))?;
                schema_of_file(&meta.schema, footer.schema())
            }
            None => segments.last().unwrap_or(&meta).schema.clone(),
        };
        match segments.last_mut() {
            Some(last) if last.schema == schema => last.rowsets.push(rowset),
            _ => segments.push(TabletMeta { schema, rowsets: vec![rowset], ..meta.clone() }),
        }
    }
    Ok(segments)
}

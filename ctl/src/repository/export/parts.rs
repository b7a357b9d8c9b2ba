//! Writes the rows of a table's tablets, after deletes and merging, as numbered Parquet files. Does blocking I/O.

use super::download::DownloadedTablet;
use coffer_rowset::{Directory, FileWriter, ReadPlan};
use coffer_stdx::error::Context;
use coffer_stdx::{Result, fsx};
use coffer_table::{Past, Schema};
use serde::Serialize;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

/// The size at which a new file is started. It bounds the row group metadata that a writer keeps in memory.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartLimit {
    bytes: u64,
    rows: u64,
}

pub(super) const PART_LIMIT: PartLimit = PartLimit { bytes: 1 << 30, rows: 64 << 20 };

#[derive(Debug, Default, Serialize)]
pub(super) struct Written {
    pub(super) rows: u64,
    pub(super) bytes: u64,
    pub(super) files: u64,
}

/// Write and sync the Parquet files in `dir`. A table without rows gets one empty file, which records its columns.
pub(super) fn write(
    dir: &Path,
    schema: &Schema,
    tablets: impl Iterator<Item = Result<DownloadedTablet>>,
    limit: PartLimit,
) -> Result<Written> {
    // Drop the schema's history, so that columns are stored under their current names.
    let present = Schema { past: Past::default(), ..schema.clone() };
    let columns: Vec<usize> = (0..schema.columns.len()).collect();
    let (mut writer, mut rows, mut written) = (FileWriter::create_portable(dir, &present)?, 0, Written::default());
    for tablet in tablets {
        let tablet = tablet?;
        let origin = Arc::new(Directory(tablet.dir.path().to_owned()));
        let plan = ReadPlan::build(origin, schema, &tablet.deletes, &columns, schema.arrow(), None);
        let name = || format!("tablet {}", tablet.id);
        for batch in plan.context(name)?.read(&tablet.rowsets, None) {
            let batch = batch.context(name)?;
            if batch.num_rows() > 0 && (rows >= limit.rows || writer.bytes() >= limit.bytes) {
                finish(writer, dir, &mut written)?;
                (writer, rows) = (FileWriter::create_portable(dir, &present)?, 0);
            }
            writer.write(&batch)?;
            rows += batch.num_rows() as u64;
        }
    }
    finish(writer, dir, &mut written)?;
    Ok(written)
}

fn finish(writer: FileWriter, dir: &Path, written: &mut Written) -> Result<()> {
    let path = writer.path().to_owned();
    let file = writer.finish()?;
    File::open(&path).and_then(|file| file.sync_all()).context(|| format!("sync {}", path.display()))?;
    fsx::rename(&path, &dir.join(format!("part-{:05}.parquet", written.files)))?;
    written.files += 1;
    written.rows += file.rows;
    written.bytes += file.bytes;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_rowset::Rowset;
    use coffer_table::{BatchBuilder, Column, ColumnType, Model};

    fn schema() -> Schema {
        let id = Column { key: true, ..Column::new("id", ColumnType::Int) };
        Schema { columns: vec![id], model: Model::Duplicate, past: Past::default() }
    }

    fn tablet(id: u64) -> Result<DownloadedTablet> {
        let (dir, schema) = (tempfile::tempdir()?, schema());
        let mut rows = BatchBuilder::new(&schema);
        rows.push(0, Some(id.to_string().as_bytes())).unwrap();
        rows.end_row();
        let files = vec![coffer_rowset::write::write_file(dir.path(), &schema, &[rows.finish()?])?];
        let rowsets = vec![Rowset { from: 2, to: 2, rows: 1, files, emptied: false }];
        Ok(DownloadedTablet { id, dir, rowsets, deletes: Vec::new() })
    }

    #[test]
    fn files_roll_over_and_only_an_empty_table_has_an_empty_file() {
        for (tablets, files) in [(0, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
            let dir = tempfile::tempdir().unwrap();
            let limit = PartLimit { rows: 2, ..PART_LIMIT };
            let written = write(dir.path(), &schema(), (0..tablets).map(tablet), limit).unwrap();
            assert_eq!((written.rows, written.files), (tablets, files));
            assert_eq!(std::fs::read_dir(dir.path()).unwrap().count() as u64, files);
            assert!(dir.path().join(format!("part-0000{}.parquet", files - 1)).is_file());
        }
    }
}

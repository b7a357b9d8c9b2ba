//! Decodes one row group of a Parquet file in bounded memory. If the pages of all columns do not fit at once, a few
//! columns at a time are decoded to temporary files, which are then read side by side.

use super::footer::malformed;
use super::int96::Int96Columns;
use super::{arrays, pages};
use crate::tablet::Disk;
use crate::tablet::rowset::from_arrow;
use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};
use std::fs::File;
use std::io::{BufReader, Seek};
use std::sync::Arc;

/// What reading a file may use.
pub(super) struct Resources {
    /// Bytes for the footer and the pages.
    pub(super) memory: u64,
    /// The disk for temporary files; `None` is the system's temporary directory.
    pub(super) disk: Option<Arc<Disk>>,
}

pub(super) struct RowGroup<'a> {
    pub(super) file: &'a Arc<File>,
    pub(super) metadata: &'a ArrowReaderMetadata,
    pub(super) number: usize,
}

/// Creates an unlinked file on `disk`.
pub(super) fn temporary_file(disk: &Disk) -> Result<File> {
    let path = disk.layout().spool(&uuid::Uuid::new_v4().simple().to_string());
    let file = File::options().read(true).write(true).create_new(true).open(&path);
    file.and_then(|file| std::fs::remove_file(&path).map(|()| file)).context(|| format!("create {}", path.display()))
}

impl RowGroup<'_> {
    /// Passes batches with the columns of `plan` to `each`. Blocking.
    pub(super) fn read(
        &self,
        plan: &pages::Plan,
        disk: Option<&Disk>,
        mut each: impl FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        if let [columns] = plan.passes.as_slice() {
            return self.decode(columns, plan.batch_rows, each);
        }
        let spilled = plan.passes.iter().filter_map(|columns| self.spill(columns, plan.batch_rows, disk).transpose());
        let mut spilled = spilled.collect::<Result<Vec<_>>>()?;
        loop {
            // `decode` checked the row counts, so all files end together.
            let parts =
                spilled.iter_mut().filter_map(Iterator::next).collect::<Result<Vec<_>, _>>().map_err(spill_error)?;
            if parts.is_empty() {
                return Ok(());
            }
            each(unnamed(parts.into_iter().flat_map(|part| part.into_parts().1).collect())?)?;
        }
    }

    fn decode(&self, columns: &[usize], rows: usize, mut each: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        let RowGroup { file, metadata, number } = *self;
        let mut int96 = Int96Columns::open(file, metadata, columns, number, rows).map_err(malformed)?;
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file.try_clone()?, metadata.clone())
            .with_row_groups(vec![number])
            .with_projection(ProjectionMask::roots(metadata.parquet_schema(), columns.iter().copied()))
            .with_batch_size(rows);
        let (declared, mut read) = (metadata.metadata().row_group(number).num_rows(), 0);
        for batch in reader.build().map_err(malformed)? {
            let mut batch = batch.map_err(malformed)?;
            if let Some(int96) = &mut int96 {
                batch = int96.correct(&batch).map_err(malformed)?;
            }
            read += batch.num_rows();
            each(batch)?;
        }
        if usize::try_from(declared) != Ok(read) {
            return Err(malformed(format!("row group {} declares {declared} rows, but {read} were read", number + 1)));
        }
        Ok(())
    }

    /// Decodes `columns` to a temporary file. `None` if there are no rows.
    fn spill(
        &self,
        columns: &[usize],
        rows: usize,
        disk: Option<&Disk>,
    ) -> Result<Option<StreamReader<BufReader<File>>>> {
        let mut file = disk.map_or_else(|| Ok(tempfile::tempfile()?), temporary_file)?;
        let mut writer = None;
        self.decode(columns, rows, |batch| {
            disk.map_or(Ok(()), Disk::check_room)?;
            let batch = unnamed(batch.columns().iter().map(detach).collect::<Result<_, _>>().map_err(malformed)?)?;
            let writer = match &mut writer {
                Some(writer) => writer,
                none => none.insert(
                    StreamWriter::try_new_buffered(file.try_clone()?, batch.schema_ref()).map_err(spill_error)?,
                ),
            };
            writer.write(&batch).map_err(spill_error)
        })?;
        let Some(mut writer) = writer else { return Ok(None) };
        writer.finish().and_then(|()| writer.flush()).map_err(spill_error)?;
        file.rewind()?;
        StreamReader::try_new_buffered(file, None).map(Some).map_err(spill_error)
    }
}

/// Copies values out of the dictionary or page that they refer to.
fn detach(array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match array.data_type() {
        DataType::Utf8View => cast(array, &DataType::Utf8),
        DataType::BinaryView => cast(array, &DataType::Binary),
        _ => arrays::plain(array),
    }
}

fn unnamed(columns: Vec<ArrayRef>) -> Result<RecordBatch> {
    RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|column| ("", column, true))).map_err(from_arrow)
}

fn spill_error(error: ArrowError) -> Error {
    match error {
        ArrowError::IoError(_, cause) => {
            let cause = Error::from(cause);
            Error::new(cause.kind(), format!("temporary file for the columns of a Parquet file: {cause}"))
        }
        other => from_arrow(other),
    }
}

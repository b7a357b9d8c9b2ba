//! Reads the footer of a Parquet file for a load, and explains why one is unreadable.

use super::sniff;
use coffer_stdx::{Error, Result};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::errors::ParquetError;
use parquet::file::metadata::{FileMetaData, ParquetMetaData, ParquetMetaDataReader};
use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Maximum size of a footer. It takes several times as much memory when parsed.
const MAX_FOOTER_BYTES: u32 = 16 << 20;

/// The error for a complete file that the Parquet library refuses.
pub(super) fn malformed(error: impl Display) -> Error {
    Error::invalid(format!(
        "not a readable Parquet file: {error}; it is damaged, or its writer deviates from the format: copy it again, or \
         rewrite it with a tool that reads it, such as PyArrow"
    ))
}

pub(super) fn read(file: &File) -> Result<ArrowReaderMetadata> {
    let (mut tail, size) = ([0; 8], file.metadata()?.len());
    if let Some(at) = size.checked_sub(8) {
        file.read_exact_at(&mut tail, at)?;
    }
    let [a, b, c, d, magic @ ..] = tail;
    let length = u32::from_le_bytes([a, b, c, d]);
    if &magic == b"PAR1" && length > MAX_FOOTER_BYTES && u64::from(length) < size {
        return Err(Error::invalid(format!(
            "the Parquet file declares a footer of {length} bytes, and the limit is {} MiB; split it into smaller files",
            MAX_FOOTER_BYTES >> 20
        )));
    }
    let metadata = ParquetMetaDataReader::new().parse_and_finish(file).map_err(|error| match &magic {
        b"PAR1" => malformed(error),
        b"PARE" => Error::invalid("not a readable Parquet file: it is encrypted; export it without encryption"),
        _ => no_footer(file, &error),
    })?;
    ArrowReaderMetadata::try_new(Arc::new(with_row_count(metadata)), ArrowReaderOptions::new()).map_err(malformed)
}

/// Takes the file's row count from its row groups. Some writers leave it at 0, and the library then reads nothing.
fn with_row_count(metadata: ParquetMetaData) -> ParquetMetaData {
    let rows = metadata.row_groups().iter().map(|group| group.num_rows()).fold(0, i64::saturating_add);
    let old = metadata.file_metadata();
    let (writer, entries) = (old.created_by().map(str::to_owned), old.key_value_metadata().cloned());
    let file = FileMetaData::new(old.version(), rows, writer, entries, old.schema_descr_ptr(), None);
    ParquetMetaData::new(file, metadata.into_builder().take_row_groups())
}

/// The error for a file without a footer, including a guess at the file's real type.
fn no_footer(file: &File, error: &ParquetError) -> Error {
    let mut sample = vec![0; sniff::SAMPLE_BYTES];
    let read = file.read_at(&mut sample, 0).unwrap_or(0);
    let advice = match (&sample[..read], sniff::identify(&sample[..read])) {
        ([], _) => "the file is empty".to_owned(),
        ([b'P', b'A', b'R', ..], _) => "it has no footer, so it may be truncated; copy or export it again".to_owned(),
        (_, Some((kind, _))) => format!("the file is {kind}; send the Parquet file itself, or correct format"),
        _ => "if the file is text, set format:csv or format:json".to_owned(),
    };
    Error::invalid(format!("not a readable Parquet file: {error}; {advice}"))
}

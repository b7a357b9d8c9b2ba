//! Writes rows to immutable Parquet files: sorted by key, compressed with zstd, and hashed with BLAKE3 while writing.
//!
//! A file is written once under a random name and never modified. It is live only when a meta or staging manifest lists
//! it; the writer of that list must make the data file durable first.

use crate::limits::{ROW_GROUP_BYTES, ROW_GROUP_ROWS, SAMPLE_BYTES, SAMPLE_ROWS};
use crate::meta::DataFile;
use crate::{encoding, tombstone};
use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use coffer_table::{Schema, merge};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const ROWS_SUFFIX: &str = "parquet";

const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// Sort rows and write them as one file in `dir`, merging equal keys if the key model requires it. Does not sync.
pub fn write_file(dir: &Path, schema: &Schema, batches: &[RecordBatch]) -> Result<DataFile> {
    write_rows(dir, schema, batches.to_vec())
}

/// Like [`write_file`], but takes ownership of the batches and frees them before sorting.
pub fn write_rows(dir: &Path, schema: &Schema, mut batches: Vec<RecordBatch>) -> Result<DataFile> {
    let extended = tombstone::align(&mut batches)?.then(|| tombstone::extend(schema));
    let schema = extended.as_ref().unwrap_or(schema);
    let rows = concat_batches(&schema.arrow(), &batches).map_err(from_arrow)?;
    drop(batches);
    let rows = merge::combine(schema, merge::sort(schema, rows)?)?;
    let mut writer = FileWriter::create(dir, schema)?;
    writer.rows = rows.iter().map(RecordBatch::num_rows).sum();
    writer.buffered = rows;
    writer.finish()
}

type Encoder = ArrowWriter<Hashing<BufWriter<Arc<File>>>>;

/// Writes one file, batch by batch. Dropping it before [`FileWriter::finish`] leaves an unreferenced file.
pub struct FileWriter {
    name: String,
    path: PathBuf,
    file: Arc<File>,
    schema: SchemaRef,
    /// The first rows, until there are enough to choose the encodings and create `encoder`.
    buffered: Vec<RecordBatch>,
    buffered_bytes: usize,
    encoder: Option<Encoder>,
    rows: usize,
}

impl FileWriter {
    /// Create a file with a random name in `dir`. Its encodings are chosen from its first rows.
    pub fn create(dir: &Path, schema: &Schema) -> Result<FileWriter> {
        let schema = schema.stored();
        let tag = if tombstone::has_column(&schema) { tombstone::FILE_TAG } else { "" };
        let name = format!("{}{tag}.{ROWS_SUFFIX}", uuid::Uuid::new_v4().simple());
        let path = dir.join(&name);
        let file = Arc::new(File::create(&path).context(|| format!("write rows to {}", path.display()))?);
        Ok(FileWriter { name, path, file, schema, buffered: Vec::new(), buffered_bytes: 0, encoder: None, rows: 0 })
    }

    /// Like [`FileWriter::create`], with only the encodings that every Parquet reader supports.
    pub fn create_portable(dir: &Path, schema: &Schema) -> Result<FileWriter> {
        let mut writer = FileWriter::create(dir, schema)?;
        let encoder = writer.start(encoding::portable().build());
        writer.encoder = Some(encoder.context(|| format!("write rows to {}", writer.path.display()))?);
        Ok(writer)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Bytes written to the file so far, which excludes the current row group.
    pub fn bytes(&self) -> u64 {
        self.encoder.as_ref().map_or(0, |encoder| encoder.bytes_written() as u64)
    }

    /// Append rows. For a tablet's file they must be in key order.
    pub fn write(&mut self, batch: &RecordBatch) -> Result<()> {
        self.rows += batch.num_rows();
        let written = match &mut self.encoder {
            Some(encoder) => encode(encoder, batch),
            None => self.buffer(batch),
        };
        written.context(|| format!("write rows to {}", self.path.display()))
    }

    pub fn finish(mut self) -> Result<DataFile> {
        let mut finish = || -> Result<DataFile> {
            let encoder = match self.encoder.take() {
                Some(encoder) => encoder,
                None => self.start(encoding::choose(&self.schema, &self.buffered, self.rows))?,
            };
            let mut output = encoder.into_inner().map_err(from_parquet)?;
            output.flush()?;
            let blake3 = output.hash();
            Ok(DataFile { name: self.name.clone(), bytes: output.bytes, rows: self.rows as u64, blake3 })
        };
        finish().context(|| format!("write rows to {}", self.path.display()))
    }

    fn buffer(&mut self, batch: &RecordBatch) -> Result<()> {
        self.buffered.push(batch.clone());
        self.buffered_bytes += batch.get_array_memory_size();
        if self.rows >= SAMPLE_ROWS || self.buffered_bytes >= SAMPLE_BYTES {
            self.encoder = Some(self.start(encoding::choose(&self.schema, &self.buffered, ROW_GROUP_ROWS))?);
        }
        Ok(())
    }

    /// Create the encoder and pass it the buffered rows.
    fn start(&mut self, properties: WriterProperties) -> Result<Encoder> {
        let file = BufWriter::with_capacity(WRITE_BUFFER_BYTES, Arc::clone(&self.file));
        let output = Hashing::new(file);
        let options = ArrowWriterOptions::new().with_properties(properties).with_skip_arrow_metadata(true);
        let mut encoder =
            ArrowWriter::try_new_with_options(output, self.schema.clone(), options).map_err(from_parquet)?;
        self.buffered.drain(..).try_for_each(|batch| encode(&mut encoder, &batch))?;
        Ok(encoder)
    }
}

fn encode(encoder: &mut Encoder, batch: &RecordBatch) -> Result<()> {
    encoder.write(batch).map_err(from_parquet)?;
    if encoder.memory_size() > ROW_GROUP_BYTES {
        encoder.flush().map_err(from_parquet)?;
    }
    Ok(())
}

/// A writer that hashes what passes through it.
#[derive(Debug)]
pub struct Hashing<W> {
    inner: W,
    hasher: blake3::Hasher,
    bytes: u64,
}

impl<W> Hashing<W> {
    pub fn new(inner: W) -> Hashing<W> {
        Hashing { inner, hasher: blake3::Hasher::new(), bytes: 0 }
    }

    /// The BLAKE3 of the bytes written so far, in hex.
    pub fn hash(&self) -> String {
        self.hasher.finalize().to_hex().to_string()
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
        let written = self.inner.write(buffer)?;
        self.hasher.update(&buffer[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.inner.flush()
    }
}

/// Convert a Parquet error: I/O errors keep their kind, and all others become `Corrupt`.
pub fn from_parquet(error: ParquetError) -> Error {
    match error {
        ParquetError::External(cause) => match cause.downcast::<std::io::Error>() {
            Ok(io) => Error::from(*io),
            Err(cause) => Error::corrupt(format!("parquet: {cause}")),
        },
        other => Error::corrupt(other.to_string()),
    }
}

/// Convert an Arrow error on batches that Coffer built, which indicates a bug.
pub fn from_arrow(error: arrow::error::ArrowError) -> Error {
    Error::bug(format!("arrow: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{batch, schema};
    use arrow::array::AsArray;
    use arrow::datatypes::Int32Type;
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

    #[test]
    fn a_file_is_sorted_hashed_and_reads_back_with_the_same_types() {
        let dir = tempfile::tempdir().unwrap();
        let written = write_file(dir.path(), &schema(), &[batch(&[3, 1]), batch(&[2])]).unwrap();
        let bytes = std::fs::read(dir.path().join(&written.name)).unwrap();
        assert_eq!(written.bytes, bytes.len() as u64);
        assert_eq!(written.blake3, blake3::hash(&bytes).to_hex().to_string());
        let file = File::open(dir.path().join(&written.name)).unwrap();
        let builder = ParquetRecordBatchReaderBuilder::try_new(file).unwrap();
        let read: Vec<RecordBatch> = builder.build().unwrap().map(|batch| batch.unwrap()).collect();
        assert_eq!(read[0].column(0).as_primitive::<Int32Type>().values(), &[1, 2, 3]);
        assert_eq!(read[0].schema().field(1).data_type(), schema().arrow().field(1).data_type());
    }

    #[test]
    fn equal_keys_are_merged_according_to_the_key_model() {
        let dir = tempfile::tempdir().unwrap();
        let schema = Schema { model: coffer_table::Model::Unique, ..schema() };
        let written = write_file(dir.path(), &schema, &[batch(&[5, 4]), batch(&[4, 1])]).unwrap();
        assert_eq!(written.rows, 3);
        assert_eq!(write_file(dir.path(), &schema, &[]).unwrap().rows, 0);
    }
}

//! Bounds the memory for reading a row group of a Parquet file, before any row is decoded.
//!
//! The reader holds a dictionary and one decompressed page per column, whose sizes the page headers give. It also holds a
//! batch, which dictionaries, run lengths and shared prefixes can make any number of times larger than its pages. So the
//! rows per batch come from an upper bound where that is small, and otherwise from measuring every row.

mod encodings;
mod headers;
mod measure;

use super::footer::malformed;
use crate::limits::PARSE_BYTES;
use crate::sync;
use arrow::datatypes::{DataType, Schema};
use coffer_stdx::{Error, Result};
use measure::{BatchSizes, fixed_bytes};
use parquet::basic::Type;
use parquet::column::page::PageReader;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;
use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Arc, Mutex, MutexGuard};

/// Memory for the footer and pages of one file, unless `load_memory_mib` is larger.
pub(super) const MEMORY_BYTES: u64 = 320 << 20;
/// A process reads one row group at a time whose pages need more memory than this.
const LARGE_BYTES: u64 = 64 << 20;
/// Maximum decoded size of a row, counting the largest value of each column.
const ROW_BYTES: u64 = 32 << 20;
/// Rows are not measured if a batch of `MIN_ESTIMATED_ROWS` cannot exceed this size.
const ESTIMATED_BYTES: u64 = 16 << 20;
const MIN_ESTIMATED_ROWS: usize = 1 << 10;
/// The decoder and decompressor of one column.
const DECODER_BYTES: u64 = 64 << 10;
/// The handle of one dictionary entry while a chunk is measured.
const ENTRY_BYTES: u64 = 32;

static LARGE_READ: Mutex<()> = Mutex::new(());

/// How to read a row group. Keep it until the reader is dropped.
pub(super) struct Plan {
    pub(super) batch_rows: usize,
    /// The top-level columns in ascending order, in groups whose pages fit into memory together.
    pub(super) passes: Vec<Vec<usize>>,
    _turn: Option<MutexGuard<'static, ()>>,
}

/// The memory for a file, and the part of it that the footer takes, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) limit: u64,
    pub(super) footer: u64,
}

/// The memory for the pages of some columns. Only one of them loads a page at a time.
#[derive(Clone, Copy, Default)]
struct Need {
    held: u64,
    loading: u64,
}

impl Need {
    fn and(self, other: Need) -> Need {
        Need { held: self.held.saturating_add(other.held), loading: self.loading.max(other.loading) }
    }

    fn bytes(self) -> u64 {
        self.held.saturating_add(self.loading)
    }
}

/// Plans reading the `wanted` columns (ascending) of `schema`. Blocking.
pub(super) fn plan(
    file: &Arc<File>,
    group: &RowGroupMetaData,
    schema: &Schema,
    wanted: &[usize],
    budget: Budget,
) -> Result<Plan> {
    let (mut chunks, mut needs) = (Vec::new(), BTreeMap::<usize, Need>::new());
    for (leaf, chunk) in group.columns().iter().enumerate() {
        let column = group.schema_descr().get_column_root_idx(leaf);
        if wanted.binary_search(&column).is_ok() {
            let (chunk, need) =
                (Chunk::survey(file, chunk, budget.limit).map_err(malformed)?, needs.entry(column).or_default());
            *need = need.and(Need { held: chunk.held(), loading: chunk.loading });
            chunks.push(chunk);
        }
    }
    let room = budget.limit.saturating_sub(budget.footer);
    if let Some((column, need)) = needs.iter().find(|(_, need)| need.bytes() > room) {
        return Err(Error::invalid(format!(
            "the Parquet pages of column '{}' need {} MiB of memory, and the limit is {} MiB. A value may have at most 1 MiB; \
             if none is larger, write smaller pages or row groups, or raise the backends' load_memory_mib to the size needed",
            schema.field(*column).name(),
            need.bytes().saturating_add(budget.footer).div_ceil(1 << 20),
            budget.limit >> 20,
        )));
    }
    let total = needs.values().copied().fold(Need::default(), Need::and);
    let turn = (total.bytes() > LARGE_BYTES).then(|| sync::lock(&LARGE_READ));
    let padding = wanted.iter().map(|column| padding(schema.field(*column).data_type())).fold(0, u64::saturating_add);
    // A single pass runs while the load buffers and writes its rows, so leave half the room for that.
    let passes = if total.bytes() <= room / 2 { vec![wanted.to_vec()] } else { passes(&needs, room / 2) };
    Ok(Plan { batch_rows: batch_rows(&chunks, padding)?, passes, _turn: turn })
}

/// Groups adjacent columns so that each group has one column or needs at most `room` bytes.
fn passes(needs: &BTreeMap<usize, Need>, room: u64) -> Vec<Vec<usize>> {
    let (mut passes, mut last) = (Vec::<Vec<usize>>::new(), Need::default());
    for (column, need) in needs {
        last = last.and(*need);
        match passes.last_mut() {
            Some(pass) if last.bytes() <= room => pass.push(*column),
            _ => {
                passes.push(vec![*column]);
                last = *need;
            }
        }
    }
    passes
}

/// The bytes that a NULL takes beyond what the pages show, because a fixed-size list has its elements even then.
fn padding(kind: &DataType) -> u64 {
    match kind {
        DataType::FixedSizeList(element, size) => {
            let width = element.data_type().primitive_width().unwrap_or(16) as u64;
            padding(element.data_type()).saturating_add(width).saturating_mul(size.unsigned_abs().into())
        }
        DataType::List(member) | DataType::LargeList(member) | DataType::Map(member, _) => padding(member.data_type()),
        DataType::Struct(fields) => fields.iter().map(|field| padding(field.data_type())).fold(0, u64::saturating_add),
        _ => 0,
    }
}

fn batch_rows(chunks: &[Chunk<'_>], padding: u64) -> Result<usize> {
    let sizes = chunks.iter().map(|chunk| if chunk.is_unbounded { chunk.measure() } else { chunk.estimate() });
    let mut sizes = sizes.collect::<Result<Vec<_>, _>>().map_err(malformed)?;
    sizes.push(std::array::from_fn(|power| padding.saturating_mul(1 << power)));
    if let Some(rows) = rows_within(&sizes, ESTIMATED_BYTES).filter(|rows| *rows >= MIN_ESTIMATED_ROWS) {
        return Ok(rows);
    }
    for (chunk, size) in chunks.iter().zip(&mut sizes).filter(|(chunk, _)| chunk.has_strings() && !chunk.is_unbounded) {
        *size = chunk.measure().map_err(malformed)?;
    }
    match chunks.iter().zip(&sizes).max_by_key(|(_, size)| size[0]) {
        Some((largest, _)) if rows_within(&sizes, ROW_BYTES).is_none() => Err(Error::invalid(format!(
            "the largest values of the Parquet file's columns add up to more than {} MiB, led by column {}; a value may have \
             at most 1 MiB: shorten the values, or leave the column out with columns",
            ROW_BYTES >> 20,
            largest.metadata.column_path()
        ))),
        _ => Ok(rows_within(&sizes, PARSE_BYTES as u64).unwrap_or(1)),
    }
}

/// The most rows per batch with which no batch of these columns exceeds `bytes`.
fn rows_within(columns: &[BatchSizes], bytes: u64) -> Option<usize> {
    let fits = |power: &usize| columns.iter().map(|sizes| sizes[*power]).fold(0, u64::saturating_add) <= bytes;
    (0..BatchSizes::default().len()).rev().find(fits).map(|power| 1 << power)
}

/// What the page headers say about a column chunk. Sizes are in bytes.
struct Chunk<'a> {
    file: &'a Arc<File>,
    metadata: &'a ColumnChunkMetaData,
    dictionary: u64,
    largest_page: u64,
    /// Extra memory while a page is decompressed and the previous one is still held.
    loading: u64,
    /// Among the pages in the plain encoding: the largest, and the largest average size of a value.
    plain_page: u64,
    plain_value: u64,
    /// Whether the headers give no bound for the size of a row.
    is_unbounded: bool,
}

impl<'a> Chunk<'a> {
    fn survey(file: &'a Arc<File>, metadata: &'a ColumnChunkMetaData, limit: u64) -> Result<Chunk<'a>, ParquetError> {
        let is_unbounded = metadata.column_descr().max_rep_level() > 0;
        let mut chunk = Chunk {
            file,
            metadata,
            dictionary: 0,
            largest_page: 0,
            loading: 0,
            plain_page: 0,
            plain_value: 0,
            is_unbounded,
        };
        headers::each(file, metadata, limit, |page| {
            let mut loading = page.compressed_bytes + page.bytes;
            if page.is_dictionary {
                chunk.is_unbounded |= chunk.dictionary + chunk.largest_page > 0;
                chunk.dictionary += page.bytes;
                loading += page.values * ENTRY_BYTES;
            } else {
                // The delta decoders unpack up to two 32-bit lengths per value in advance.
                let lengths = if page.has_delta_lengths() { page.values * 8 } else { 0 };
                loading = page.compressed_bytes + chunk.largest_page.min(page.bytes + lengths);
                chunk.largest_page = chunk.largest_page.max(page.bytes + lengths);
                chunk.is_unbounded |= page.has_delta_lengths();
                if page.is_plain() {
                    chunk.plain_page = chunk.plain_page.max(page.bytes);
                    chunk.plain_value = chunk.plain_value.max(page.bytes.div_ceil(page.values.max(1)));
                }
            }
            chunk.loading = chunk.loading.max(loading);
        })?;
        Ok(chunk)
    }

    fn has_strings(&self) -> bool {
        self.metadata.column_type() == Type::BYTE_ARRAY
    }

    /// The memory that the column's readers hold. An INT96 column has two.
    fn held(&self) -> u64 {
        let readers = if self.metadata.column_type() == Type::INT96 { 2 } else { 1 };
        readers * (DECODER_BYTES + self.dictionary + self.largest_page)
    }

    fn pages(&self) -> Result<SerializedPageReader<File>, ParquetError> {
        // The row count matters only with a page index.
        SerializedPageReader::new(self.file.clone(), self.metadata, 0, None)
    }

    fn measure(&self) -> Result<BatchSizes, ParquetError> {
        measure::batch_sizes(self.pages()?, self.metadata.column_descr(), ROW_BYTES)
    }

    /// An upper bound: a batch covers whole pages, and parts of two more.
    fn estimate(&self) -> Result<BatchSizes, ParquetError> {
        let (mut value, mut ends) = (fixed_bytes(self.metadata.column_descr()), 0);
        if self.has_strings() {
            value += self.plain_value.max(self.longest_entry()?);
            ends = 2 * self.plain_page;
        }
        Ok(std::array::from_fn(|power| (value << power) + ends))
    }

    fn longest_entry(&self) -> Result<u64, ParquetError> {
        let page = if self.dictionary > 0 { self.pages()?.get_next_page()? } else { None };
        let Some(page) = page else { return Ok(0) };
        let mut rest: &[u8] = page.buffer();
        (0..page.num_values()).try_fold(0, |longest, _| Ok(longest.max(encodings::prefixed(&mut rest)?.len() as u64)))
    }
}

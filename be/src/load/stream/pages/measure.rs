//! Measures the decoded size of a column chunk's rows, holding one page at a time and never a whole row.

use super::encodings::{Repetitions, invalid, prefixed, skip_deltas, take};
use crate::limits::SCAN_BATCH_ROWS;
use parquet::basic::{Encoding, Type};
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::ByteArrayType;
use parquet::errors::{ParquetError, Result};
use parquet::schema::types::ColumnDescriptor;
use std::sync::{Arc, mpsc};

/// Values per read, for the encodings whose values are slices of a page.
const READ_VALUES: usize = 1 << 10;

/// At index `n`, the largest decoded size of a batch of 2^n rows.
pub(super) type BatchSizes = [u64; SCAN_BATCH_ROWS.ilog2() as usize + 1];

/// The decoded size of a value or NULL, excluding the bytes of a string.
pub(super) fn fixed_bytes(column: &ColumnDescriptor) -> u64 {
    let width = match column.physical_type() {
        Type::FIXED_LEN_BYTE_ARRAY => u64::from(column.type_length().unsigned_abs()).max(16),
        Type::INT96 => 16,
        _ => 8,
    };
    // Nested values are converted through JSON, which repeats the field names.
    let names =
        column.path().parts().iter().skip(1).filter(|name| !["list", "element", "key_value"].contains(&name.as_str()));
    width + names.map(|name| name.len() as u64).sum::<u64>()
}

#[derive(Default)]
struct Tally {
    rows: u64,
    open: BatchSizes,
    largest: BatchSizes,
}

impl Tally {
    fn add(&mut self, starts_row: bool, bytes: u64) {
        if starts_row && self.open[0] > 0 {
            self.rows += 1;
            self.close(self.rows.trailing_zeros() as usize + 1);
        }
        self.open[0] += bytes;
    }

    /// Ends the open batches of the `count` smallest sizes; each becomes part of the next larger one.
    fn close(&mut self, count: usize) {
        for at in 0..count.min(self.open.len()) {
            let bytes = std::mem::take(&mut self.open[at]);
            self.largest[at] = self.largest[at].max(bytes);
            if let Some(larger) = self.open.get_mut(at + 1) {
                *larger += bytes;
            }
        }
    }
}

/// Measures a chunk. Stops early at a row of more than `row_limit` bytes.
pub(super) fn batch_sizes(pages: impl PageReader, column: &ColumnDescriptor, row_limit: u64) -> Result<BatchSizes> {
    let (fixed, has_strings) = (fixed_bytes(column), column.physical_type() == Type::BYTE_ARRAY);
    // The library reads whole rows, so present each value to it as a row.
    let flat = ColumnDescriptor::new(column.self_type_ptr(), column.max_def_level(), 0, column.path().clone());
    let (feed, queue) = mpsc::channel();
    let mut reader = ColumnReaderImpl::<ByteArrayType>::new(Arc::new(flat), Box::new(Queue(queue)));
    let (mut tally, mut levels, mut strings) = (Tally::default(), Vec::new(), Vec::new());
    let send = |page| if has_strings { feed.send(page).map_err(|_| invalid("page order")) } else { Ok(()) };
    'pages: for (number, page) in pages.enumerate() {
        let page = page?;
        if page.is_dictionary_page() {
            if number > 0 {
                return Err(invalid("position of a dictionary page"));
            }
            send(page)?;
            continue;
        }
        let mut left = page.num_values() as usize;
        if left == 0 {
            continue;
        }
        let (mut repetitions, flat_page) = split(&page, column)?;
        send(flat_page)?;
        while left > 0 {
            let count = left.min(if page.encoding() == Encoding::DELTA_BYTE_ARRAY { 1 } else { READ_VALUES });
            levels.clear();
            if has_strings {
                reader.read_records(count, Some(&mut levels), None, &mut strings)?;
            }
            let mut lengths = strings.drain(..).map(|string| string.len() as u64);
            for at in 0..count {
                let is_null = levels.get(at).is_some_and(|level| *level < column.max_def_level());
                tally.add(repetitions.starts_row()?, fixed + if is_null { 0 } else { lengths.next().unwrap_or(0) });
                if tally.open[0] > row_limit {
                    break 'pages;
                }
            }
            left -= count;
        }
    }
    tally.close(usize::MAX);
    Ok(tally.largest)
}

/// The repetition levels of a data page, and the page as a column without repetition would have it.
fn split<'a>(page: &'a Page, column: &ColumnDescriptor) -> Result<(Repetitions<'a>, Page)> {
    let bits = |level: i16| u64::from(i16::BITS - level.leading_zeros());
    let (repetition_bits, definition_bits) = (bits(column.max_rep_level()), bits(column.max_def_level()));
    let (mut rest, mut flat): (&[u8], Page) = (page.buffer(), page.clone());
    let levels = |rest: &mut &'a [u8], encoding, bits: u64| match encoding {
        Encoding::RLE if bits > 0 => prefixed(rest).map(|bytes| Repetitions::new(bytes, bits)),
        _ => {
            take(rest, (u64::from(page.num_values()) * bits).div_ceil(8)).map(|bytes| Repetitions::packed(bytes, bits))
        }
    };
    let repetitions = match &mut flat {
        Page::DataPage { buf, rep_level_encoding, def_level_encoding, .. } => {
            let repetitions = levels(&mut rest, *rep_level_encoding, repetition_bits)?;
            *buf = buf.slice(buf.len() - rest.len()..);
            levels(&mut rest, *def_level_encoding, definition_bits)?;
            repetitions
        }
        Page::DataPageV2 { rep_levels_byte_len, def_levels_byte_len, .. } => {
            let repetitions = take(&mut rest, u64::from(*rep_levels_byte_len))?;
            take(&mut rest, u64::from(*def_levels_byte_len))?;
            Repetitions::new(repetitions, repetition_bits)
        }
        Page::DictionaryPage { .. } => return Err(invalid("position of a dictionary page")),
    };
    let length_lists = match page.encoding() {
        Encoding::DELTA_LENGTH_BYTE_ARRAY => 1,
        Encoding::DELTA_BYTE_ARRAY => 2,
        _ => 0,
    };
    (0..length_lists).try_for_each(|_| skip_deltas(&mut rest, page.num_values()))?;
    Ok((repetitions, flat))
}

/// Hands pages to the library's column reader. It holds at most a dictionary and one data page.
struct Queue(mpsc::Receiver<Page>);

impl Iterator for Queue {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Result<Page>> {
        self.0.try_recv().ok().map(Ok)
    }
}

impl PageReader for Queue {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        self.next().transpose()
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        Err(ParquetError::General("a column without repetition needs no look-ahead".to_owned()))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.get_next_page().map(drop)
    }
}

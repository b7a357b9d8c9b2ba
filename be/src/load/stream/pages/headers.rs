//! Reads the page headers of a column chunk, which are Thrift structs in the compact protocol.

use super::encodings::{byte, invalid, varint};
use parquet::basic::Compression;
use parquet::errors::Result;
use parquet::file::metadata::ColumnChunkMetaData;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};

/// Maximum nesting of a header. Known headers have three levels.
const MAX_DEPTH: usize = 8;
const BROTLI_BUFFER_BYTES: usize = 4 << 10;

/// The declared sizes of a page, each below 2^31.
#[derive(Debug, Default)]
pub(super) struct Header {
    pub(super) is_dictionary: bool,
    pub(super) bytes: u64,
    pub(super) compressed_bytes: u64,
    pub(super) values: u64,
    encoding: u64,
    /// The uncompressed levels at the start of a version 2 page.
    level_bytes: u64,
}

impl Header {
    pub(super) fn is_plain(&self) -> bool {
        self.encoding == 0
    }

    /// Whether the encoding is DELTA_LENGTH_BYTE_ARRAY or DELTA_BYTE_ARRAY.
    pub(super) fn has_delta_lengths(&self) -> bool {
        matches!(self.encoding, 6 | 7)
    }

    /// Stores an integer by its path of field ids. Fields 5, 7 and 8 describe a data, dictionary and version 2 data page.
    fn set(&mut self, path: &[u64], zigzag: u64) -> Result<()> {
        let value =
            || (zigzag & 1 == 0 && zigzag >> 32 == 0).then_some(zigzag / 2).ok_or_else(|| invalid("page header"));
        match path {
            [1] => self.is_dictionary = value()? == 2,
            [2] => self.bytes = value()?,
            [3] => self.compressed_bytes = value()?,
            [5 | 7 | 8, 1] => self.values = self.values.max(value()?),
            [5, 2] | [8, 4] => self.encoding = value()?,
            [8, 5 | 6] => self.level_bytes += value()?,
            _ => {}
        }
        Ok(())
    }

    fn read_struct(&mut self, input: &mut BufReader<&File>, parent: &[u64]) -> Result<()> {
        let mut id = 0;
        loop {
            let tag = byte(input)?;
            if tag == 0 {
                return Ok(());
            }
            id = if tag < 16 { u64::from(varint(input)? as u16 / 2) } else { id + u64::from(tag >> 4) };
            let path = [parent, &[id]].concat();
            // The types that headers use: booleans, integers, strings and structs.
            match tag & 15 {
                1 | 2 => {}
                4..=6 => self.set(&path, varint(input)?)?,
                8 => {
                    let length = u32::try_from(varint(input)?).map_err(|_| invalid("page header"))?;
                    input.seek_relative(length.into())?;
                }
                12 if path.len() < MAX_DEPTH => self.read_struct(input, &path)?,
                _ => return Err(invalid("page header")),
            }
        }
    }
}

/// Passes each header to `visit`. Checks that no page of up to `limit` bytes is larger than it declares.
pub(super) fn each(file: &File, chunk: &ColumnChunkMetaData, limit: u64, mut visit: impl FnMut(&Header)) -> Result<()> {
    let (mut at, length) = chunk.byte_range();
    let (end, mut input) = (at + length, BufReader::new(file));
    while at < end {
        input.seek(SeekFrom::Start(at))?;
        let mut header = Header::default();
        header.read_struct(&mut input, &[])?;
        at = input.stream_position()? + header.compressed_bytes;
        if at > end {
            return Err(invalid(&format!("size of column {}: a page runs past its end", chunk.column_path())));
        }
        input.seek_relative(header.level_bytes as i64)?;
        let body = input.by_ref().take(header.compressed_bytes.saturating_sub(header.level_bytes));
        if header.bytes <= limit && expands_beyond(body, chunk.compression(), header.bytes) {
            return Err(invalid("page: it is larger than its header declares"));
        }
        header.bytes = header.bytes.max(header.compressed_bytes);
        visit(&header);
    }
    Ok(())
}

/// Tests the codecs that the library decompresses without a limit. It reports their other errors itself.
fn expands_beyond<'a>(body: impl Read + 'a, codec: Compression, bytes: u64) -> bool {
    let decoder: Box<dyn Read + 'a> = match codec {
        Compression::GZIP(_) => Box::new(flate2::read::MultiGzDecoder::new(body)),
        Compression::BROTLI(_) => Box::new(brotli::Decompressor::new(body, BROTLI_BUFFER_BYTES)),
        Compression::LZ4 => Box::new(lz4_flex::frame::FrameDecoder::new(body)),
        _ => return false,
    };
    io::copy(&mut decoder.take(bytes + 1), &mut io::sink()).is_ok_and(|found| found > bytes)
}

//! Recognizes files that are not in the declared format: compressed data, binary formats, UTF-16 and UTF-32. Pure.

use coffer_stdx::{Error, Result};

/// How much of the start of a file is inspected.
pub(super) const SAMPLE_BYTES: usize = 4_096;

const CONVERT: &str = "convert it to UTF-8, for example with iconv";
const DECOMPRESS: &str = "decompress it first; compress_type supports gz, lz4 and zstd";
const EXTRACT: &str = "extract or export the data as CSV, JSON or Parquet";

/// Offset, magic bytes, file type and advice. The first match wins.
const SIGNATURES: &[(usize, &[u8], &str, &str)] = &[
    (0, b"\xff\xfe\0\0", "UTF-32 text", CONVERT),
    (0, b"\0\0\xfe\xff", "UTF-32 text", CONVERT),
    (0, b"\xff\xfe", "UTF-16 text", CONVERT),
    (0, b"\xfe\xff", "UTF-16 text", CONVERT),
    (0, b"\x1f\x8b", "gzip data", "set compress_type:gz, or decompress it first"),
    (0, b"\x28\xb5\x2f\xfd", "zstd data", "set compress_type:zstd, or decompress it first"),
    (0, b"\x04\x22\x4d\x18", "lz4 data", "set compress_type:lz4, or decompress it first"),
    (4, b"1AY&SY", "bzip2 data", DECOMPRESS),
    (0, b"\xfd7zXZ\0", "xz data", DECOMPRESS),
    (0, b"\x89LZO", "lzop data", DECOMPRESS),
    (0, b"\xff\x06\0\0sNaPpY", "Snappy data", DECOMPRESS),
    (0, b"\x78\x9c", "zlib (deflate) data", DECOMPRESS),
    (0, b"PK\x03\x04", "a zip archive or an Excel workbook", EXTRACT),
    (0, b"\xd0\xcf\x11\xe0", "an Excel workbook", EXTRACT),
    (0, b"7z\xbc\xaf", "a 7z archive", EXTRACT),
    (257, b"ustar\0", "a tar archive", EXTRACT),
    (257, b"ustar  \0", "a tar archive", EXTRACT),
    (0, b"ARROW1\0\0", "an Arrow file", EXTRACT),
    (0, b"Obj\x01", "an Avro file", EXTRACT),
    (0, b"SQLite format 3\0", "an SQLite database", EXTRACT),
    (0, b"PAR1\x15", "a Parquet file", "set format:parquet"),
];

/// Collects the start of a text file.
#[derive(Debug)]
pub(super) struct Sample(Option<Vec<u8>>);

impl Sample {
    pub(super) fn new() -> Sample {
        Sample(Some(Vec::new()))
    }

    /// Add the next chunk; returns whether the sample is complete.
    pub(super) fn fill(&mut self, chunk: &[u8]) -> bool {
        let Some(sample) = &mut self.0 else { return true };
        sample.extend(chunk.iter().take(SAMPLE_BYTES - sample.len()));
        sample.len() == SAMPLE_BYTES
    }

    /// Take the sample; later calls return `None`.
    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        self.0.take()
    }
}

/// The file type and advice for `sample`, if its magic bytes are recognized.
pub(super) fn identify(sample: &[u8]) -> Option<(&'static str, &'static str)> {
    // Text may also start with "ORC", so require a NUL byte and invalid UTF-8 as well.
    if sample.starts_with(b"ORC") && sample.contains(&0) && sample.utf8_chunks().nth(1).is_some() {
        return Some(("an ORC file", EXTRACT));
    }
    let has = |offset: usize, magic| sample.get(offset..).is_some_and(|rest| rest.starts_with(magic));
    SIGNATURES.iter().find(|(offset, magic, ..)| has(*offset, magic)).map(|&(_, _, kind, advice)| (kind, advice))
}

/// Fails if a file that starts with `sample` is recognizably something other than UTF-8 text. `separators` are the
/// delimiter bytes of the declared `format`, such as commas and newlines.
pub(super) fn check(sample: &[u8], format: &str, separators: &[u8]) -> Result<()> {
    let refuse =
        |kind: &str, advice: &str| Err(Error::invalid(format!("the file is {kind}, not UTF-8 {format}; {advice}")));
    if let Some((kind, advice)) = identify(sample) {
        return refuse(kind, advice);
    }
    // Without a byte order mark, UTF-16 and UTF-32 show only by their NUL bytes, so give up if NUL is a separator.
    if !sample.contains(&0) || separators.contains(&0) {
        return Ok(());
    }
    let (quads, pairs) = (sample.as_chunks::<4>().0, sample.as_chunks::<2>().0);
    for decode in [u32::from_le_bytes, u32::from_be_bytes] {
        if quads.len() > 1 && quads.iter().all(|quad| char::from_u32(decode(*quad)).is_some_and(|c| c != '\0')) {
            return refuse("UTF-32 text", CONVERT);
        }
    }
    for decode in [u16::from_le_bytes, u16::from_be_bytes] {
        let units: Vec<u16> = pairs.iter().copied().map(decode).collect();
        if is_utf16(sample, &units, separators) {
            return refuse("UTF-16 text", CONVERT);
        }
    }
    Ok(())
}

/// Whether `units` look like UTF-16: most characters, or most separators, are one byte padded to 16 bits. UTF-8 with
/// NUL-padded values matches neither test.
fn is_utf16(sample: &[u8], units: &[u16], separators: &[u8]) -> bool {
    let padded: Vec<u8> = units.iter().filter_map(|unit| u8::try_from(*unit).ok()).collect();
    let count = |bytes: &[u8]| bytes.iter().filter(|byte| separators.contains(byte)).count();
    padded.len() > 1
        && !padded.contains(&0)
        && (padded.len() * 4 > units.len() * 3 || count(&padded) * 2 > count(sample))
}

//! Which files a tablet must have, according to its header or its manifest. No rows are decoded.
//!
//! Field numbers are those of `gensrc/proto/olap_file.proto` and, for StarRocks, `snapshot.proto`.

use super::info::Product;
use super::layout::is_hex;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::collections::BTreeSet;

/// The largest header or manifest that is read.
pub(crate) const MAX_HEADER_BYTES: u64 = 64 << 20;
/// The header of a StarRocks PRIMARY KEY tablet. All others are called `<tablet>.hdr`.
pub(crate) const PRIMARY_KEY_HEADER: &str = "meta";
/// The end of the StarRocks file that names the `.cols` files of a tablet with a `.hdr`.
pub(crate) const COLUMN_GROUPS: &str = ".dcgs_snapshot";
/// The last bytes of a segment.
pub(crate) const SEGMENT_MAGIC: [u8; 4] = *b"D0R1";
/// A few bytes of a header can name any number of files.
const MAX_FILES: usize = 50_000;
const ENVELOPE_BYTES: usize = 40;
const ROWSET_ID_DIGITS: usize = 48;

/// The error says why the input is not understood.
type Parsed<T> = Result<T, &'static str>;
const NOT_PROTOBUF: &str = "it is not the expected protobuf message";
const TOO_MANY: &str = "it names more than 50,000 files";

/// What a header says.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    /// The ids of the rowsets. The names of their index files start with them.
    pub(crate) rowsets: BTreeSet<String>,
    /// The `.dat`, `.del` and `.upt` files.
    pub(crate) files: BTreeSet<String>,
    /// Whether a storage policy of Doris has moved a rowset to other storage. `files` leaves such rowsets out.
    pub(crate) has_remote_rowsets: bool,
}

/// Parses `<tablet>.hdr`: an envelope (`file_header.h` in Doris, `protobuf_file.cpp` in StarRocks) and a `TabletMetaPB`.
pub(crate) fn parse_header(bytes: &[u8], tablet: u64, product: Product) -> Parsed<Header> {
    let (envelope, message) = bytes.split_at_checked(ENVELOPE_BYTES).ok_or("it is shorter than its envelope")?;
    let number = |at: usize, length: usize| little_endian(&envelope[at..at + length]);
    if (number(0, 8), number(8, 4)) != (0, 1) {
        return Err("its envelope has an unknown version");
    }
    if (number(12, 8), number(24, 8)) != (bytes.len() as u64, message.len() as u64) {
        return Err("its size differs from the one in its envelope");
    }
    if number(32, 4) != u64::from(adler2::adler32_slice(message)) {
        return Err("it does not match the Adler-32 in its envelope");
    }
    let (mut header, mut id) = (Header::default(), None);
    for_each_field(message, |tag, value| match (tag, value) {
        (3, Value::Number(found)) => {
            id = Some(found);
            Ok(())
        }
        (10, Value::Bytes(rowset)) => header.add_rowset(rowset, product),
        _ => Ok(()),
    })?;
    if id == Some(tablet) { Ok(header) } else { Err("it does not have this tablet's id") }
}

/// Parses `meta` (`snapshot_meta.cpp`): messages, then a footer with their offsets, the footer's offset and the file's size.
pub(crate) fn parse_primary_key_header(bytes: &[u8]) -> Parsed<Header> {
    let (rest, size) = bytes.split_last_chunk().ok_or("it is too short")?;
    let (rest, footer_at) = rest.split_last_chunk().ok_or("it is too short")?;
    if u64::from_be_bytes(*size) != bytes.len() as u64 {
        return Err("its size differs from the one at its end");
    }
    let position = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
    let split = rest.split_at_checked(position(u64::from_be_bytes(*footer_at)));
    let (messages, footer) = split.ok_or("its footer is outside the file")?;
    let (mut header, mut previous) = (Header::default(), None);
    let mut rowset_until = |offset: u64| match previous.replace(position(offset)) {
        Some(start) => {
            let rowset = messages.get(start..position(offset)).ok_or("a rowset is outside the file")?;
            header.add_rowset(rowset, Product::StarRocks)
        }
        None => Ok(()),
    };
    for_each_field(footer, |tag, value| match (tag, value) {
        (4, Value::Number(offset)) => rowset_until(offset),
        (4, Value::Bytes(mut packed)) => {
            while !packed.is_empty() {
                rowset_until(decode_varint(&mut packed).map_err(|_| NOT_PROTOBUF)?)?;
            }
            Ok(())
        }
        _ => Ok(()),
    })?;
    previous.map(|_| header).ok_or("its footer has no offsets of rowsets")
}

impl Header {
    /// Adds a `RowsetMetaPB`.
    fn add_rowset(&mut self, message: &[u8], product: Product) -> Parsed<()> {
        let (mut id, mut rows, mut counts) = (None, 0, [("dat", 0), ("del", 0), ("upt", 0)]);
        let mut is_remote = false;
        for_each_field(message, |tag, value| {
            match (tag, value, product) {
                (11, Value::Number(number), _) => rows = number,
                (22, Value::Number(number), _) => counts[0].1 = number,
                (23, Value::Bytes(text), _) => id = std::str::from_utf8(text).ok(),
                (24, Value::Bytes(resource), Product::Doris) => is_remote = !resource.is_empty(),
                (53, Value::Number(number), Product::StarRocks) => counts[1].1 = number,
                (57, Value::Number(number), Product::StarRocks) => counts[2].1 = number,
                _ => {}
            }
            Ok(())
        })?;
        if counts.iter().all(|(_, count)| *count == 0) {
            return if rows == 0 { Ok(()) } else { Err("a rowset has rows but no files") };
        }
        let id = id.filter(|id| is_hex(id, ROWSET_ID_DIGITS)).ok_or("a rowset has no id of 48 hex digits")?;
        let is_new = self.rowsets.insert(id.to_owned());
        self.has_remote_rowsets |= is_remote;
        for (extension, count) in counts.into_iter().filter(|_| !is_remote) {
            if count > (MAX_FILES - self.files.len()) as u64 {
                return Err(TOO_MANY);
            }
            self.files.extend((0..count).map(|number| format!("{id}_{number}.{extension}")));
        }
        if is_new { Ok(()) } else { Err("it lists a rowset twice") }
    }

    /// Whether a file belongs to one of the rowsets.
    pub(crate) fn has_rowset_of(&self, file: &str) -> bool {
        file.get(..ROWSET_ID_DIGITS).is_some_and(|id| self.rowsets.contains(id))
    }
}

/// Whether a header would name this file if it belonged to the tablet.
pub(crate) fn is_counted(file: &str) -> bool {
    [".dat", ".del", ".upt"].iter().any(|extension| file.ends_with(extension))
}

/// The `<rowset>_<numbers>.cols` names in a StarRocks `meta` or `.dcgs_snapshot`, which holds them as plain strings.
pub(crate) fn column_files(bytes: &[u8]) -> BTreeSet<String> {
    const EXTENSION: &[u8] = b".cols";
    const MAX_STEM_BYTES: usize = 128;
    let name_before = |end: usize| {
        let before = &bytes[end.saturating_sub(MAX_STEM_BYTES)..end];
        let stem = before.rsplit(|byte| !matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'_')).next()?;
        // The byte with the string's length may look like a part of it.
        let start = stem.iter().skip(1).position(|byte| *byte == b'_')?.checked_sub(ROWSET_ID_DIGITS - 1)?;
        Some(format!("{}.cols", std::str::from_utf8(&stem[start..]).ok()?))
    };
    let dots = bytes.iter().enumerate().filter(|(at, byte)| **byte == b'.' && bytes[*at..].starts_with(EXTENSION));
    dots.filter_map(|(at, _)| name_before(at)).take(MAX_FILES).collect()
}

/// Parses `__starrocks_snapshot_manifest`: one file name per line, without its MD5.
pub(crate) fn parse_manifest(bytes: &[u8]) -> Parsed<BTreeSet<&str>> {
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not text")?;
    let names: Vec<&str> = text.lines().filter(|line| !line.is_empty()).take(MAX_FILES + 1).collect();
    match names.len() {
        0 => Err("it is empty"),
        count if count > MAX_FILES => Err(TOO_MANY),
        _ if names.iter().any(|name| name.contains('/') || coffer_store::path::check(name).is_err()) => {
            Err("a line is not a file name")
        }
        _ => Ok(names.into_iter().collect()),
    }
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Visits the fields of a message without allocating, since a decoded message can be far larger than its bytes.
fn for_each_field<'a>(mut message: &'a [u8], mut visit: impl FnMut(u32, Value<'a>) -> Parsed<()>) -> Parsed<()> {
    while !message.is_empty() {
        match decode_key(&mut message).map_err(|_| NOT_PROTOBUF)? {
            (tag, WireType::Varint) => {
                visit(tag, Value::Number(decode_varint(&mut message).map_err(|_| NOT_PROTOBUF)?))?
            }
            (tag, WireType::LengthDelimited) => {
                let length = prost::decode_length_delimiter(&mut message).map_err(|_| NOT_PROTOBUF)?;
                visit(tag, Value::Bytes(message.split_off(..length).ok_or(NOT_PROTOBUF)?))?;
            }
            (tag, other) => skip_field(other, tag, &mut message, DecodeContext::default()).map_err(|_| NOT_PROTOBUF)?,
        }
    }
    Ok(())
}

//! Splits CSV text into records and fields, chunk by chunk, without copying fields.
//!
//! A record ends at the line delimiter (a line feed includes up to two `\r` before it) or at the end of the file.
//! If a quote character (`enclose`) is set, a field that starts with it runs to the closing quote. Separators and
//! delimiters inside are text, a doubled or escaped quote is literal, and text between the closing quote and the
//! separator is kept. Such text after a multi-line field is an error: a stray quote has paired with the opening quote
//! of a later row. An unquoted `\N` is NULL. Empty records and a leading byte order mark are skipped.
//!
//! If the header and the first row end with a separator, it ends a record instead of starting an empty field.

use super::options::Shape;
use super::preamble::Preamble;
use crate::limits::LINE_BYTES;
use coffer_stdx::{Error, Result};
use std::ops::Range;

/// Python's CSV writer ends lines with CR CR LF when it writes to a text-mode file on Windows.
const MAX_RETURNS: usize = 2;
const NULL: &[u8] = b"\\N";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// An incremental CSV tokenizer.
#[derive(Debug)]
pub struct Reader {
    shape: Shape,
    buffer: Vec<u8>,
    /// Offset of the next record in `buffer`.
    start: usize,
    /// The search for a delimiter resumes at this offset.
    scanned: usize,
    began: bool,
    ended: bool,
    preamble: Preamble,
    /// Records found so far, including skipped and empty ones.
    records: u64,
    has_data: bool,
    /// Whether spaces around fields are removed.
    pub(super) trim_space: bool,
    /// Whether records end with a separator. Known from the first row on.
    ends_with_separator: bool,
    /// The fields of the current record that continue after their closing quote.
    overruns: Vec<TextAfterQuote>,
    fields: Vec<Field>,
    /// Unescaped copies of the quoted fields that contain doubled or escaped quotes.
    scratch: Vec<u8>,
}

/// The two parts of a field such as `"quoted"tail`, as ranges of the buffer.
#[derive(Debug)]
struct TextAfterQuote {
    quoted: Range<usize>,
    tail: Range<usize>,
}

#[derive(Debug, Clone, Copy)]
struct Field {
    from: usize,
    to: usize,
    place: FieldKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FieldKind {
    Plain,
    Enclosed,
    Scratch,
}

/// One record; it borrows the reader.
#[derive(Debug)]
pub struct Record<'a> {
    /// The whole record, without the delimiter.
    pub line: &'a [u8],
    buffer: &'a [u8],
    scratch: &'a [u8],
    fields: &'a [Field],
    trim: bool,
    /// The column names in the file's header.
    pub(super) header: &'a [String],
    /// An enclosed field contains a quote that is neither doubled nor escaped.
    pub(super) stray_quote: bool,
    /// In a file whose records end with a separator: whether this one does.
    pub(super) last_separator: Option<bool>,
}

impl Record<'_> {
    pub fn width(&self) -> usize {
        self.fields.len()
    }

    /// A field; `None` is NULL.
    pub fn field(&self, number: usize) -> Option<&[u8]> {
        let field = self.fields[number];
        match field.place {
            FieldKind::Scratch => Some(&self.scratch[field.from..field.to]),
            FieldKind::Enclosed => Some(&self.buffer[field.from..field.to]),
            FieldKind::Plain => match &self.buffer[field.from..field.to] {
                NULL => None,
                [b'"', inner @ .., b'"'] if self.trim => Some(inner),
                text => Some(text),
            },
        }
    }

    /// Whether each field after the first is empty or starts with a space; `None` if all are empty.
    pub(super) fn has_spaces_after_separators(&self) -> Option<bool> {
        let filled =
            self.fields.iter().skip(1).filter(|field| field.place != FieldKind::Plain || field.from < field.to);
        let mut spaced = filled.map(|field| field.place == FieldKind::Plain && self.buffer[field.from] == b' ');
        spaced.next().map(|first| first && spaced.all(|is_spaced| is_spaced))
    }
}

impl Reader {
    pub fn new(shape: Shape) -> Reader {
        Reader::with_columns(shape, &[])
    }

    /// Like [`Reader::new`], but also checks the header against the expected columns.
    pub(super) fn with_columns(shape: Shape, columns: &[String]) -> Reader {
        let preamble = Preamble::new(&shape, columns);
        Reader {
            shape,
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            began: false,
            ended: false,
            preamble,
            records: 0,
            has_data: false,
            trim_space: false,
            ends_with_separator: false,
            overruns: Vec::new(),
            fields: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// The column names in the header, once it has been read.
    pub(super) fn header(&self) -> &[String] {
        self.preamble.names()
    }

    pub fn feed(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.start);
        self.scanned -= self.start;
        self.start = 0;
        self.buffer.extend_from_slice(chunk);
        if !self.began && self.buffer.len() >= BYTE_ORDER_MARK.len() {
            self.began = true;
            if self.buffer.starts_with(BYTE_ORDER_MARK) {
                self.start = BYTE_ORDER_MARK.len();
                self.scanned = self.start;
            }
        }
    }

    pub fn finish(&mut self) {
        self.ended = true;
    }

    /// The next record; `None` when more must be fed first, or at the end.
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>> {
        let (from, to) = loop {
            let Some((from, to)) = self.advance()? else {
                if self.ended && !self.has_data {
                    self.preamble.check_empty_file()?;
                }
                return Ok(None);
            };
            self.records += 1;
            self.check_quotes()?;
            self.check_line_ends(from, to)?;
            if self.trim_space {
                self.trim_plain_fields();
            }
            if !self.preamble.is_complete() {
                let fields = self.fields.iter().map(|field| match field.place {
                    FieldKind::Scratch => &self.scratch[field.from..field.to],
                    FieldKind::Plain | FieldKind::Enclosed => &self.buffer[field.from..field.to],
                });
                let fields: Vec<&[u8]> = fields.collect();
                self.preamble.consume(&fields)?;
            } else if from < to {
                break (from, to);
            }
        };
        let is_blank = |field: &Field| {
            field.place == FieldKind::Plain && self.buffer[field.from..field.to].trim_ascii().is_empty()
        };
        let has_separator = self.fields.len() > 1 && self.fields.last().is_some_and(is_blank);
        if !self.has_data {
            self.ends_with_separator = has_separator && self.preamble.width_with_separator() == Some(self.fields.len());
        }
        if self.ends_with_separator && has_separator {
            self.fields.pop();
        }
        self.has_data = true;
        Ok(Some(Record {
            line: &self.buffer[from..to],
            buffer: &self.buffer,
            scratch: &self.scratch,
            fields: &self.fields,
            trim: self.shape.trim_double_quotes,
            header: self.preamble.names(),
            last_separator: self.ends_with_separator.then_some(has_separator),
            stray_quote: self.shape.enclose.is_some_and(|quote| self.tails().any(|tail| tail.contains(&quote))),
        }))
    }

    fn trim_plain_fields(&mut self) {
        for field in self.fields.iter_mut().filter(|field| field.place == FieldKind::Plain) {
            field.from += count_spaces(self.buffer[field.from..field.to].iter());
            field.to -= count_spaces(self.buffer[field.from..field.to].iter().rev());
        }
    }

    /// The start of the field at `at`, after the spaces that `trim_space` removes.
    fn after_spaces(&self, mut at: usize) -> usize {
        let ends_field =
            |rest: &[u8]| [&self.shape.separator, &self.shape.delimiter].iter().any(|end| rest.starts_with(end));
        while self.trim_space && self.buffer.get(at) == Some(&b' ') && !ends_field(&self.buffer[at..]) {
            at += 1;
        }
        at
    }

    /// The text after closing quotes in the current record.
    fn tails(&self) -> impl Iterator<Item = &[u8]> {
        self.overruns.iter().map(|overrun| &self.buffer[overrun.tail.clone()])
    }

    /// Fail if an unclosed quote joined several rows. Rejecting the record would count all of them as one filtered row.
    fn check_quotes(&self) -> Result<()> {
        for TextAfterQuote { quoted, tail } in &self.overruns {
            let spans_lines = find(&self.buffer[quoted.clone()], 0, &self.shape.delimiter).is_some();
            if spans_lines && !self.buffer[tail.clone()].trim_ascii().is_empty() {
                return Err(Error::invalid(format!(
                    "record {} has an unclosed quote that runs into the following lines; close or escape it, or check \
                     the enclose and escape options",
                    self.records
                )));
            }
        }
        Ok(())
    }

    /// Fails on line endings that differ from `line_delimiter`, where a wrong field count would not reveal them.
    fn check_line_ends(&self, from: usize, to: usize) -> Result<()> {
        let delimiter = self.shape.delimiter.as_slice();
        let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
        let file_is_one_field =
            self.records == 1 && matches!(&self.buffer[to..], b"" | b"\r") && self.fields.len() == 1;
        let mut wrong = delimiter == b"\r" && self.buffer[from..to].starts_with(b"\n");
        if !self.preamble.is_complete() || (file_is_one_field && delimiter.iter().all(is_break)) {
            let plain = self.fields.iter().filter(|field| field.place == FieldKind::Plain);
            let mut unquoted = plain.map(|field| &self.buffer[field.from..field.to]).chain(self.tails());
            wrong |= unquoted.any(|text| text.trim_ascii_end().iter().any(is_break));
        }
        if wrong {
            return Err(Error::invalid(format!(
                "record {} contains a carriage return (CR) or line feed (LF) that does not match line_delimiter '{}'; \
                 set line_delimiter to the file's line ending: \\n, \\r\\n or \\r",
                self.records,
                delimiter.escape_ascii()
            )));
        }
        Ok(())
    }

    /// Find the next record and its fields. Returns the record's start and end offsets.
    fn advance(&mut self) -> Result<Option<(usize, usize)>> {
        if self.start == self.buffer.len() {
            return Ok(None);
        }
        let found = if self.shape.enclose.is_some() { self.parse_quoted_record() } else { self.parse_plain_record() };
        let Some((to, next)) = found else {
            if self.buffer.len() - self.start > LINE_BYTES {
                return Err(Error::limit(format!(
                    "a line is longer than {LINE_BYTES} bytes; check line_delimiter, and look for an unclosed quote"
                )));
            }
            return Ok(None);
        };
        let from = std::mem::replace(&mut self.start, next);
        self.scanned = next;
        Ok(Some((from, to)))
    }

    /// Parse a record without quoting. Returns its end offset and the start of the next record.
    fn parse_plain_record(&mut self) -> Option<(usize, usize)> {
        let found = find(&self.buffer, self.scanned, &self.shape.delimiter);
        let (mut to, next) = match found {
            Some(at) => (at, at + self.shape.delimiter.len()),
            None if self.ended => (self.buffer.len(), self.buffer.len()),
            None => {
                self.scanned = self.start.max((self.buffer.len() + 1).saturating_sub(self.shape.delimiter.len()));
                return None;
            }
        };
        if self.shape.delimiter == b"\n" {
            to -= count_returns(self.buffer[self.start..to].iter().rev());
        }
        self.fields.clear();
        let mut from = self.start;
        if let [separator] = self.shape.separator.as_slice() {
            for (offset, byte) in self.buffer[self.start..to].iter().enumerate() {
                if byte == separator {
                    let at = self.start + offset;
                    self.fields.push(Field { from, to: at, place: FieldKind::Plain });
                    from = at + 1;
                }
            }
        } else {
            while let Some(at) = find(&self.buffer[..to], from, &self.shape.separator) {
                self.fields.push(Field { from, to: at, place: FieldKind::Plain });
                from = at + self.shape.separator.len();
            }
        }
        self.fields.push(Field { from, to, place: FieldKind::Plain });
        Some((to, next))
    }

    /// Parse a record with quoting enabled, field by field.
    fn parse_quoted_record(&mut self) -> Option<(usize, usize)> {
        self.fields.clear();
        self.scratch.clear();
        self.overruns.clear();
        let mut at = self.start;
        loop {
            at = self.after_spaces(at);
            let field = self.enclosed(at)?;
            let (begin, rest) = match field {
                Some((field, after)) => (Some(field), after),
                None => (None, at),
            };
            let (to, end) = self.field_end(rest)?;
            let tail_end = if self.trim_space { to - count_spaces(self.buffer[rest..to].iter().rev()) } else { to };
            match begin {
                Some(field) if rest == tail_end => self.fields.push(field),
                // Text follows the closing quote: the field is the quoted part plus that text.
                Some(field) => {
                    self.overruns.push(TextAfterQuote { quoted: at..rest, tail: rest..to });
                    let from = self.scratch.len();
                    let inner = match field.place {
                        FieldKind::Scratch => self.scratch[field.from..field.to].to_vec(),
                        FieldKind::Plain | FieldKind::Enclosed => self.buffer[field.from..field.to].to_vec(),
                    };
                    self.scratch.extend(inner);
                    self.scratch.extend_from_slice(&self.buffer[rest..tail_end]);
                    self.fields.push(Field { from, to: self.scratch.len(), place: FieldKind::Scratch });
                }
                None => self.fields.push(Field { from: at, to, place: FieldKind::Plain }),
            }
            match end {
                End::Separator => at = to + self.shape.separator.len(),
                End::Record(next) => return Some((to, next)),
            }
        }
    }

    /// The quoted field at `at` and its end offset; `Some(None)` if it is unquoted, `None` if more input is needed.
    fn enclosed(&mut self, at: usize) -> Option<Option<(Field, usize)>> {
        let enclose = self.shape.enclose?;
        if self.buffer.get(at) != Some(&enclose) {
            return Some(None);
        }
        let (from, mark) = (at + 1, self.scratch.len());
        let (mut copied, mut position) = (from, from);
        while position < self.buffer.len() {
            let byte = self.buffer[position];
            let following = self.buffer.get(position + 1).copied();
            let undecided = following.is_none() && !self.ended;
            if self.shape.escape == Some(byte) && byte != enclose {
                if undecided {
                    return None;
                }
                self.scratch.extend_from_slice(&self.buffer[copied..position]);
                copied = position + 1;
                position += 2;
            } else if byte == enclose {
                if undecided {
                    return None;
                }
                if following == Some(enclose) {
                    self.scratch.extend_from_slice(&self.buffer[copied..=position]);
                    position += 2;
                    copied = position;
                    continue;
                }
                if self.scratch.len() == mark && copied == from {
                    return Some(Some((Field { from, to: position, place: FieldKind::Enclosed }, position + 1)));
                }
                self.scratch.extend_from_slice(&self.buffer[copied..position]);
                let field = Field { from: mark, to: self.scratch.len(), place: FieldKind::Scratch };
                return Some(Some((field, position + 1)));
            } else {
                position += 1;
            }
        }
        // The quote is not closed: at the end of the file, treat the field as plain text.
        if self.ended { Some(None) } else { None }
    }

    /// The end offset and terminator of the field that continues at `from`.
    fn field_end(&self, from: usize) -> Option<(usize, End)> {
        let (separator, delimiter) = (&self.shape.separator, &self.shape.delimiter);
        let mut at = from;
        while at < self.buffer.len() {
            let rest = &self.buffer[at..];
            if rest.starts_with(separator) {
                return Some((at, End::Separator));
            }
            if rest.starts_with(delimiter) {
                return Some((at, End::Record(at + delimiter.len())));
            }
            if delimiter == b"\n" && rest[0] == b'\r' {
                let returns = count_returns(rest.iter());
                if rest.get(returns) == Some(&b'\n') {
                    return Some((at, End::Record(at + returns + 1)));
                }
            }
            at += 1;
        }
        self.ended.then_some((at, End::Record(at)))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Separator,
    Record(usize),
}

fn count_spaces<'a>(bytes: impl Iterator<Item = &'a u8>) -> usize {
    bytes.take_while(|byte| **byte == b' ').count()
}

fn count_returns<'a>(bytes: impl Iterator<Item = &'a u8>) -> usize {
    bytes.take(MAX_RETURNS).take_while(|byte| **byte == b'\r').count()
}

fn find(hay: &[u8], from: usize, needle: &[u8]) -> Option<usize> {
    let (first, others) = needle.split_first()?;
    let mut at = from;
    loop {
        at += hay.get(at..)?.iter().position(|byte| byte == first)?;
        if hay[at + 1..].starts_with(others) {
            return Some(at);
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn shape(separator: &str, delimiter: &str) -> Shape {
        Shape { separator: separator.into(), delimiter: delimiter.into(), ..Shape::default() }
    }

    fn enclosed() -> Shape {
        Shape { enclose: Some(b'"'), escape: Some(b'\\'), ..shape(",", "\n") }
    }

    /// Parses `text` in pieces of `chunk` bytes. NULL is "NULL", other fields are in brackets, and an error comes last.
    fn read(shape: &Shape, text: &[u8], chunk: usize) -> Vec<Vec<String>> {
        let mut reader = Reader::new(shape.clone());
        let mut records = Vec::new();
        let mut drain = |reader: &mut Reader| -> Result<()> {
            while let Some(record) = reader.next_record()? {
                let show = |field: Option<&[u8]>| {
                    field.map_or("NULL".to_owned(), |text| format!("[{}]", String::from_utf8_lossy(text)))
                };
                records.push((0..record.width()).map(|number| show(record.field(number))).collect());
            }
            Ok(())
        };
        let fed = text.chunks(chunk).try_for_each(|part| {
            reader.feed(part);
            drain(&mut reader)
        });
        reader.finish();
        if let Err(error) = fed.and_then(|()| drain(&mut reader)) {
            records.push(vec![error.message().to_owned()]);
        }
        records
    }

    fn check(shape: &Shape, text: &str, wanted: &[&[&str]]) {
        for chunk in [1, 2, 3, 1_000] {
            assert_eq!(read(shape, text.as_bytes(), chunk), wanted, "{text:?} in chunks of {chunk}");
        }
    }

    #[test]
    fn plain_text() {
        check(&shape("|", "\n"), "1|a\n\n2|\r\n\\N|b", &[&["[1]", "[a]"], &["[2]", "[]"], &["NULL", "[b]"]]);
        check(&shape("||", "@@"), "1||a@b@@2||@@", &[&["[1]", "[a@b]"], &["[2]", "[]"]]);
        check(&shape(",", "\n"), "\u{feff}a,b\n", &[&["[a]", "[b]"]]);
        check(&shape(",", "\r\n"), "a\r,b\r\nc,d", &[&["[a\r]", "[b]"], &["[c]", "[d]"]]);
        let skip = Shape { skip_lines: 2, trim_double_quotes: true, ..shape(",", "\n") };
        check(&skip, "x\n\n\"a\",\"b\n", &[&["[a]", "[\"b]"]]);
        check(&shape(",", "\n"), "", &[]);
    }

    #[test]
    fn enclosed_text() {
        check(&enclosed(), "\"a,b\nc\",2\n", &[&["[a,b\nc]", "[2]"]]);
        check(&enclosed(), "\"a\"\"b\",\"c\\\"d\",\"\"\r\n", &[&["[a\"b]", "[c\"d]", "[]"]]);
        check(&enclosed(), "\"\\\\N\",\"\\N\",\\N\n", &[&["[\\N]", "[N]", "NULL"]]);
        check(&enclosed(), "\"a\"x,\"b\"\"c\"y\nz", &[&["[ax]", "[b\"cy]"], &["[z]"]]);
        check(&enclosed(), "1,\"open\n2,3\n", &[&["[1]", "[\"open]"], &["[2]", "[3]"]]);
        check(&enclosed(), "\"last\"", &[&["[last]"]]);
    }

    #[test]
    fn an_overlong_line_is_rejected() {
        let mut reader = Reader::new(shape(",", "\n"));
        reader.feed(&vec![b'x'; LINE_BYTES + 1]);
        assert!(reader.next_record().unwrap_err().message().contains("line_delimiter"));
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_change_the_result(text in "[ab,\"\\\\|\r\n]{0,60}", chunk in 1_usize..9, enclose in any::<bool>()) {
            let shape = if enclose { enclosed() } else { shape(",", "\n") };
            prop_assert_eq!(read(&shape, text.as_bytes(), chunk), read(&shape, text.as_bytes(), 1_000));
        }

        #[test]
        fn quoted_fields_round_trip(fields in proptest::collection::vec("[ab,\"\\\\\r\n]{0,8}", 1..5)) {
            let quote = |field: &String| format!("\"{}\"", field.replace('\\', "\\\\").replace('"', "\"\""));
            let line = fields.iter().map(quote).collect::<Vec<_>>().join(",");
            let wanted: Vec<String> = fields.iter().map(|field| format!("[{field}]")).collect();
            prop_assert_eq!(read(&enclosed(), line.as_bytes(), 1_000), vec![wanted]);
        }
    }
}

//! Splits bytes into JSON documents, chunk by chunk: lines, the elements of one outer array, or documents of any
//! layout.

use crate::limits::LINE_BYTES;
use coffer_stdx::{Error, Result};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// How documents are delimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frame {
    /// One document per line.
    Lines,
    /// The elements of one array.
    Elements,
    /// Consecutive documents, each spanning any number of lines.
    Whole,
}

/// Splits input into documents of at most [`LINE_BYTES`] each.
#[derive(Debug)]
pub struct Splitter {
    frame: Frame,
    buffer: Vec<u8>,
    /// Offset of the next document in `buffer`.
    start: usize,
    /// Offset up to which `buffer` has been scanned.
    scanned: usize,
    began: bool,
    ended: bool,
    /// The number of documents found so far.
    count: u64,
    array: ScanState,
}

/// The scanner's bracket and string state within the outer array, or within a multi-line document.
#[derive(Debug, Default)]
struct ScanState {
    opened: bool,
    closed: bool,
    /// The number of open brackets within the current element or document.
    depth: usize,
    in_string: bool,
    escaped: bool,
    /// The last token between elements was a comma.
    wants_element: bool,
}

impl Splitter {
    pub fn new(frame: Frame) -> Splitter {
        Splitter {
            frame,
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            began: false,
            ended: false,
            count: 0,
            array: ScanState::default(),
        }
    }

    pub fn feed(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.start);
        self.scanned -= self.start;
        self.start = 0;
        self.buffer.extend_from_slice(chunk);
    }

    pub fn finish(&mut self) {
        self.ended = true;
    }

    /// The next document and its number, from 1; `None` when more must be fed first, or at the end.
    pub fn next_document(&mut self) -> Result<Option<(u64, &[u8])>> {
        if !self.began {
            if self.buffer.len() < BYTE_ORDER_MARK.len() && !self.ended {
                return Ok(None);
            }
            self.began = true;
            if self.buffer.starts_with(BYTE_ORDER_MARK) {
                self.buffer.drain(..BYTE_ORDER_MARK.len());
            }
        }
        let found = match self.frame {
            Frame::Lines => match self.line() {
                // A first line of only opening brackets means pretty-printed JSON, so stop splitting by line.
                Some((from, to))
                    if self.count == 0
                        && self.buffer[from..to].trim_ascii().iter().all(|byte| b"[{ ".contains(byte)) =>
                {
                    (self.frame, self.start, self.scanned) = (Frame::Whole, from, from);
                    self.whole()?
                }
                line => line,
            },
            Frame::Elements => self.element()?,
            Frame::Whole => self.whole()?,
        };
        let Some((from, to)) = found else {
            if self.buffer.len() - self.start > LINE_BYTES {
                return Err(Error::limit(format!(
                    "a JSON document is longer than {LINE_BYTES} bytes; for an array of rows, set strip_outer_array:true \
                     without read_json_by_line or json_root"
                )));
            }
            return Ok(None);
        };
        self.count += 1;
        // Strip a byte order mark from any document, because concatenated files may have one each.
        let document = &self.buffer[from..to];
        Ok(Some((self.count, document.strip_prefix(BYTE_ORDER_MARK).unwrap_or(document))))
    }

    /// The byte range of the next top-level object or array or, at the end of the input, of any remaining text.
    fn whole(&mut self) -> Result<Option<(usize, usize)>> {
        self.array.opened = true;
        while let Some(byte) = self.buffer.get(self.scanned).copied() {
            self.scanned += 1;
            match byte {
                _ if self.array.skips(byte) => {}
                b'{' | b'[' => self.array.depth += 1,
                b'}' | b']' if self.array.depth > 1 => self.array.depth -= 1,
                b'}' | b']' => {
                    self.array.depth = 0;
                    return Ok(Some((std::mem::replace(&mut self.start, self.scanned), self.scanned)));
                }
                _ => {}
            }
        }
        if !self.ended || self.buffer[self.start..].trim_ascii().is_empty() {
            return Ok(None);
        }
        // Fail the load rather than reject one row, because the unterminated document may contain any number of rows.
        if self.array.depth > 0 || self.array.in_string {
            let number = self.count + 1;
            return Err(Error::invalid(format!("not JSON: document {number} does not end; the file may be truncated")));
        }
        Ok(Some((std::mem::replace(&mut self.start, self.scanned), self.scanned)))
    }

    /// The byte range of the next line that is not blank.
    fn line(&mut self) -> Option<(usize, usize)> {
        loop {
            let end = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\n').map(|at| self.scanned + at);
            let (from, to) = match end {
                Some(end) => (self.start, end),
                None if self.ended && self.start < self.buffer.len() => (self.start, self.buffer.len()),
                None => {
                    self.scanned = self.buffer.len();
                    return None;
                }
            };
            self.start = (to + 1).min(self.buffer.len());
            self.scanned = self.start;
            if !self.buffer[from..to].trim_ascii().is_empty() {
                return Some((from, to));
            }
        }
    }

    fn element(&mut self) -> Result<Option<(usize, usize)>> {
        while let Some(byte) = self.buffer.get(self.scanned).copied() {
            let at = self.scanned;
            self.scanned += 1;
            if self.array.skips(byte) {
                continue;
            }
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' => {}
                _ if self.array.closed => {
                    return Err(Error::invalid(
                        "not JSON: something follows the outer array; for one array per line, set read_json_by_line:true",
                    ));
                }
                _ if !self.array.opened => {
                    if byte != b'[' {
                        return Err(Error::invalid(
                            "strip_outer_array is set, but the file does not begin with '['; remove it, or set json_root to the array's path",
                        ));
                    }
                    self.array.opened = true;
                    self.start = self.scanned;
                }
                b'{' | b'[' => self.array.depth += 1,
                b'}' | b']' if self.array.depth > 0 => self.array.depth -= 1,
                b']' | b',' if self.array.depth == 0 => {
                    let from = self.start;
                    self.start = self.scanned;
                    self.array.closed = byte == b']';
                    let empty = self.buffer[from..at].trim_ascii().is_empty();
                    let first = !std::mem::replace(&mut self.array.wants_element, byte == b',');
                    match (empty, byte) {
                        (false, _) => return Ok(Some((from, at))),
                        // An empty outer array.
                        (true, b']') if first && self.count == 0 => {}
                        (true, _) => return Err(Error::invalid("not JSON: an element of the outer array is missing")),
                    }
                }
                _ => {}
            }
        }
        if self.ended && !self.array.closed && (self.array.opened || !self.buffer.is_empty()) {
            return Err(Error::invalid("not JSON: the outer array does not end"));
        }
        Ok(None)
    }
}

impl ScanState {
    /// Track string state; returns whether `byte` is part of a string.
    fn skips(&mut self, byte: u8) -> bool {
        if self.in_string {
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' => self.escaped = true,
                b'"' => self.in_string = false,
                _ => {}
            }
            return true;
        }
        self.in_string = byte == b'"' && self.opened && !self.closed;
        self.in_string
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn split(frame: Frame, text: &str, chunk: usize) -> Result<Vec<String>> {
        let mut splitter = Splitter::new(frame);
        let mut found = Vec::new();
        for part in text.as_bytes().chunks(chunk.max(1)) {
            splitter.feed(part);
            while let Some((_, document)) = splitter.next_document()? {
                found.push(String::from_utf8_lossy(document).trim().to_owned());
            }
        }
        splitter.finish();
        while let Some((_, document)) = splitter.next_document()? {
            found.push(String::from_utf8_lossy(document).trim().to_owned());
        }
        Ok(found)
    }

    #[test]
    fn documents_in_every_frame() {
        for chunk in [1, 2, 1_000] {
            assert_eq!(split(Frame::Lines, "{\"a\":1}\r\n\n {}\n3", chunk).unwrap(), ["{\"a\":1}", "{}", "3"]);
            let array = " [ {\"a\": \"],\\\"{\"}, [1,2] ,3 ] \n";
            assert_eq!(split(Frame::Elements, array, chunk).unwrap(), ["{\"a\": \"],\\\"{\"}", "[1,2]", "3"]);
            assert_eq!(split(Frame::Elements, "[ ]", chunk).unwrap(), Vec::<String>::new());
            assert_eq!(split(Frame::Elements, "", chunk).unwrap(), Vec::<String>::new());
            assert_eq!(split(Frame::Whole, "{\n}", chunk).unwrap(), ["{\n}"]);
            assert_eq!(split(Frame::Lines, "\u{feff}{\n\"}\"}\n{\n}\n", chunk).unwrap(), ["{\n\"}\"}", "{\n}"]);
            assert!(split(Frame::Whole, "{}\n{\n{}", chunk).is_err());
            for wrong in ["{}", "[1", "[1] 2", "[,1]", "[1,,2]", "[1,]"] {
                assert!(split(Frame::Elements, wrong, chunk).is_err(), "{wrong}");
            }
        }
    }

    #[test]
    fn an_unterminated_document_is_rejected() {
        let mut splitter = Splitter::new(Frame::Whole);
        splitter.feed(&vec![b' '; LINE_BYTES + 1]);
        assert!(splitter.next_document().unwrap_err().message().contains("longer than"));
    }

    proptest! {
        #[test]
        fn chunk_boundaries_do_not_change_the_result(text in "[\\[\\]{}\",\\\\a \n]{0,40}", chunk in 1_usize..9) {
            for frame in [Frame::Lines, Frame::Elements, Frame::Whole] {
                prop_assert_eq!(split(frame, &text, chunk).ok(), split(frame, &text, 1_000).ok());
            }
        }
    }
}

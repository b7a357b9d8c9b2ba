//! The lines of a CSV file before its data: those that `skip_lines` drops, then the header. No I/O.
//!
//! The load's reply does not count these lines, so a data row skipped by mistake would be lost unnoticed. The load
//! therefore fails if these lines contradict its options.

use super::options::Shape;
use coffer_stdx::{Error, Result};

/// Consumes and checks the lines before the data.
#[derive(Debug, Default)]
pub(super) struct Preamble {
    to_skip: u64,
    header_lines: u64,
    header_seen: u64,
    /// The columns that the file should have, in lower case; empty if unknown.
    columns: Vec<String>,
    /// `skip_lines` dropped a line that may have been the header.
    header_in_doubt: bool,
    /// A skipped or header line does not look like a title or header of this file, so the options may be wrong.
    implausible: bool,
    /// The fields of the header's first line.
    names: Vec<String>,
    /// The last line so far has one field per column, and then a separator.
    ends_with_separator: bool,
}

impl Preamble {
    pub(super) fn new(shape: &Shape, columns: &[String]) -> Preamble {
        Preamble {
            to_skip: shape.skip_lines.saturating_sub(shape.header_lines),
            header_lines: shape.header_lines,
            columns: columns.iter().map(|name| name.to_lowercase()).collect(),
            ..Preamble::default()
        }
    }

    /// The column names in the header, as written; empty without a header.
    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    /// If the last line before the data ends with a separator: its number of fields, with the empty one.
    pub(super) fn width_with_separator(&self) -> Option<usize> {
        self.ends_with_separator.then_some(self.columns.len() + 1)
    }

    /// Whether the next line is data.
    pub(super) fn is_complete(&self) -> bool {
        self.to_skip == 0 && self.header_seen == self.header_lines
    }

    /// Consume the next line. A blank one counts for `skip_lines`, but is never a header.
    pub(super) fn consume(&mut self, fields: &[&[u8]]) -> Result<()> {
        let blank = matches!(fields, [only] if only.trim_ascii().is_empty());
        let columns =
            fields.split_last().filter(|(last, rest)| last.trim_ascii().is_empty() && rest.len() == self.columns.len());
        if !blank {
            self.ends_with_separator = columns.is_some();
        }
        let fields = columns.filter(|_| !blank).map_or(fields, |(_, columns)| columns);
        self.implausible |= fields.iter().any(|field| std::str::from_utf8(field).is_err());
        if self.to_skip > 0 {
            self.to_skip -= 1;
            self.header_in_doubt |= self.header_lines > 0 && !blank && fields.len() == self.columns.len();
            self.implausible |= self.to_skip == 0 && self.header_lines == 0 && fields.len() > self.columns.len();
            return Ok(());
        }
        if blank {
            return Ok(());
        }
        self.header_seen += 1;
        if self.header_seen == 1 {
            self.names = fields.iter().map(|field| String::from_utf8_lossy(field).trim().to_owned()).collect();
        }
        self.implausible |= fields.len() != self.columns.len();
        let words = fields.iter().map(|field| String::from_utf8_lossy(field).trim().trim_matches('"').to_lowercase());
        let words: Vec<String> = words.collect();
        self.implausible |= words.first().is_some_and(|word| word.starts_with('{') || word.starts_with("[{"));
        if self.header_seen == 1 { self.check_names(&words) } else { check_types(&words) }
    }

    /// Called when the file ends without a data row. Fails if a row may have been skipped by mistake.
    pub(super) fn check_empty_file(&self) -> Result<()> {
        if self.header_in_doubt {
            return Err(ambiguous_header());
        }
        if self.implausible && !self.columns.is_empty() {
            return Err(Error::invalid(format!(
                "the whole file was skipped as a header, but it is not a UTF-8 header of {} columns; check format, \
                 compress_type, line_delimiter and column_separator",
                self.columns.len()
            )));
        }
        Ok(())
    }

    fn check_names(&mut self, names: &[String]) -> Result<()> {
        let known = self.columns.iter().filter(|column| names.contains(column)).count();
        if std::mem::take(&mut self.header_in_doubt) && known * 2 <= names.len() {
            return Err(ambiguous_header());
        }
        Ok(())
    }
}

fn check_types(types: &[String]) -> Result<()> {
    // Substrings of the type names that databases and data frame libraries export.
    const STEMS: &str =
        "int long short num dec float double real char str text utf8 object bool date time json uuid enum bin";
    let is_number =
        |name: &String| name.trim_start_matches('-').starts_with(|c: char| c.is_ascii_digit()) && !name.ends_with(')');
    let is_type = |name: &String| STEMS.split(' ').any(|stem| name.contains(stem));
    if types.iter().any(is_number) || !types.iter().any(is_type) {
        return Err(Error::invalid(
            "format is csv_with_names_and_types, but the line after the names holds values, not types; use csv_with_names, or \
             format:csv with skip_lines:2 to skip that line anyway",
        ));
    }
    Ok(())
}

fn ambiguous_header() -> Error {
    Error::invalid(
        "no header with the column names follows the lines that skip_lines drops, so rows could be lost; this format skips \
         its header by itself: use format:csv and count the header in skip_lines, or remove skip_lines if the header is \
         the first line",
    )
}

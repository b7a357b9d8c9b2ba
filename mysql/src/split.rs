//! Splits SQL text into statements at each `;` outside quotes and comments, and row lists into chunks.

use crate::lex::{Comments, Kind, tokens};
use std::ops::Range;

/// Maximum statements in one query.
pub const MAX_STATEMENTS: usize = 65_536;

/// The statements of `sql`, trimmed and without their `;`. Parts with only whitespace and comments are omitted.
/// Scanning stops after [`MAX_STATEMENTS`] + 1 statements.
pub fn statements(sql: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let (mut start, mut content) = (0, false);
    for (kind, range) in tokens(sql, Comments::Whole) {
        match kind {
            Kind::Symbol(b';') => {
                push(&mut found, content, &sql[start..range.start]);
                (start, content) = (range.end, false);
                if found.len() > MAX_STATEMENTS {
                    return found;
                }
            }
            Kind::Blank | Kind::Comment => {}
            _ => content = true,
        }
    }
    push(&mut found, content, &sql[start..]);
    found
}

/// The length of `sql` with each string, hexadecimal literal and comment counted as one byte: an upper bound on the token count.
pub fn unquoted_len(sql: &str) -> usize {
    let is_hex = |word: &str| {
        word.strip_prefix("0x").is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
    };
    tokens(sql, Comments::Whole)
        .map(|(kind, range)| {
            if matches!(kind, Kind::Word | Kind::Executable) && !is_hex(&sql[range.clone()]) { range.len() } else { 1 }
        })
        .sum()
}

/// Cuts `(...), ROW(...), ...` into chunks of whole rows. A chunk ends once it has `rows` rows or `bytes` bytes. `None`
/// when the text is anything but such a list.
pub fn row_chunks(list: &str, rows: usize, bytes: usize) -> Option<Vec<Range<usize>>> {
    let mut chunks = Vec::new();
    let (mut start, mut count, mut depth, mut after_row) = (0, 0, 0_usize, false);
    for (kind, range) in tokens(list, Comments::Whole) {
        match kind {
            Kind::Blank | Kind::Comment => {}
            Kind::Symbol(b'(') if !after_row => depth += 1,
            Kind::Symbol(b')') => {
                depth = depth.checked_sub(1)?;
                after_row = depth == 0;
            }
            _ if depth > 0 => {}
            Kind::Symbol(b',') if after_row => {
                (count, after_row) = (count + 1, false);
                if count >= rows || range.start - start >= bytes {
                    chunks.push(start..range.start);
                    (start, count) = (range.end, 0);
                }
            }
            Kind::Word if !after_row && list[range.clone()].bytes().all(|letter| b"ROWrow".contains(&letter)) => {}
            _ => return None,
        }
    }
    chunks.push(start..list.len());
    after_row.then_some(chunks)
}

fn push<'a>(found: &mut Vec<&'a str>, content: bool, part: &'a str) {
    if content {
        found.push(part.trim_matches(|c: char| c.is_ascii_whitespace()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn lists_are_cut_between_rows_only() {
        let list = r"(1, '),(\''),ROW(f(2, 3)) /* , */,(4)";
        let cut = |rows, bytes| row_chunks(list, rows, bytes).unwrap().into_iter().map(|range| &list[range]);
        assert!(cut(9, 1).eq([r"(1, '),(\'')", "ROW(f(2, 3)) /* , */", "(4)"]));
        assert!(cut(2, 99).eq([r"(1, '),(\''),ROW(f(2, 3)) /* , */", "(4)"]));
        for other in ["", "(1),", "(1) (2)", "(1), (2", "(1))", "(1), (2) LIMIT 1", "(1) UNION VALUES (2)"] {
            assert_eq!(row_chunks(other, 1, 1), None, "{other}");
        }
    }

    #[test]
    fn statements_end_at_semicolons_outside_of_quotes_and_comments() {
        for (sql, expected) in [
            ("", vec![]),
            (" ; ;; ", vec![]),
            ("-- only\n/* this */ # comment", vec![]),
            ("select 1", vec!["select 1"]),
            ("select 1;", vec!["select 1"]),
            ("select 1; select 2 ;", vec!["select 1", "select 2"]),
            ("select ';'; select \";\"; select `;`", vec!["select ';'", "select \";\"", "select `;`"]),
            ("select 1 -- ;\n; select 2", vec!["select 1 -- ;", "select 2"]),
            ("select 1 /* ; */ + 1", vec!["select 1 /* ; */ + 1"]),
            ("select 'it''s; ok\\'; yes'; b", vec!["select 'it''s; ok\\'; yes'", "b"]),
            ("/*!40101 SET NAMES utf8 */;", vec!["/*!40101 SET NAMES utf8 */"]),
            ("-- first\nselect 1; -- last", vec!["-- first\nselect 1"]),
            ("select 'é;ü'; ö", vec!["select 'é;ü'", "ö"]),
        ] {
            assert_eq!(statements(sql), expected, "{sql}");
        }
    }

    #[test]
    fn scanning_stops_beyond_the_statement_limit() {
        assert_eq!(statements(&"a;".repeat(MAX_STATEMENTS)).len(), MAX_STATEMENTS);
        assert_eq!(statements(&"a;".repeat(3 * MAX_STATEMENTS)).len(), MAX_STATEMENTS + 1);
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(sql in r#"([a-z;?'"`\\#*/! \n-]|é|\PC){0,60}"#) {
            for statement in statements(&sql) {
                prop_assert!(!statement.is_empty());
                // Two dashes are a comment at the end of the text, but not before a semicolon.
                prop_assert!(statement.ends_with("--") || statements(statement) == [statement]);
            }
        }
    }
}

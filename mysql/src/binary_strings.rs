//! Turns a query whose binary strings are not UTF-8, as in a dump, into text by writing those strings in hexadecimal.

use crate::lex::{Comments, Kind, tokens};

/// `None` if invalid UTF-8 occurs anywhere but after `_binary` or as a whole value in the rows of an INSERT.
/// A converted string has at most twice its bytes, plus an introducer.
pub(crate) fn to_text(sql: &[u8]) -> Option<String> {
    // Same token boundaries and offsets as `sql`.
    let ascii: String = sql.iter().map(|&byte| if byte.is_ascii() { char::from(byte) } else { '$' }).collect();
    let mut text = String::with_capacity(sql.len());
    let (mut previous, mut depth, mut in_rows) = ("", 0_usize, false);
    for (kind, range) in tokens(&ascii, Comments::Whole) {
        let (bytes, token) = (&sql[range.clone()], &ascii[range]);
        match std::str::from_utf8(bytes) {
            Ok(valid) => text.push_str(valid),
            Err(_) if kind != Kind::Quoted || token.starts_with('`') => return None,
            Err(_) if previous.eq_ignore_ascii_case("_binary") => push_hex(&mut text, bytes),
            Err(_) if in_rows && depth == 1 && matches!(previous, "(" | ",") => {
                text.push_str("_binary");
                push_hex(&mut text, bytes);
            }
            Err(_) => return None,
        }
        match kind {
            Kind::Blank | Kind::Comment => continue,
            Kind::Symbol(b'(') => depth += 1,
            Kind::Symbol(b')') => depth = depth.saturating_sub(1),
            Kind::Word if depth == 0 => in_rows = token.eq_ignore_ascii_case("VALUES"),
            _ => {}
        }
        previous = token;
    }
    Some(text)
}

fn push_hex(text: &mut String, quoted: &[u8]) {
    text.push_str(" X'");
    let mut push =
        |byte: u8| text.extend([byte >> 4, byte & 15].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    let mut bytes = quoted[1..quoted.len() - 1].iter().copied();
    while let Some(byte) = bytes.next() {
        let escaped = if byte == b'\\' || byte == quoted[0] { bytes.next() } else { None };
        match escaped {
            None => push(byte),
            Some(b'0') => push(0),
            Some(b'b') => push(8),
            Some(b't') => push(b'\t'),
            Some(b'n') => push(b'\n'),
            Some(b'r') => push(b'\r'),
            Some(b'Z') => push(26),
            Some(wildcard @ (b'%' | b'_')) => [byte, wildcard].into_iter().for_each(&mut push),
            Some(other) => push(other),
        }
    }
    text.push('\'');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_strings_become_hexadecimal() {
        let text = to_text(b"INSERT INTO t VALUES ('\xc3\xa9',_binary'\xff\\0''\\'\\\\\\%'),('\xfe')").unwrap();
        assert_eq!(text, "INSERT INTO t VALUES ('\u{e9}',_binary X'ff0027275c5c25'),(_binary X'fe')");
    }

    #[test]
    fn other_invalid_text_is_refused() {
        let cases: [&[u8]; 5] = [
            b"SELECT ('\xff')",
            b"SELECT _binary '\xff",
            b"SELECT _binary `\xff`",
            b"INSERT INTO t VALUES (upper('\xff'))",
            b"INSERT INTO t VALUES (1); DELETE FROM t WHERE s IN ('\xff')",
        ];
        assert!(cases.iter().all(|sql| to_text(sql).is_none()));
    }
}

//! A minimal SQL lexer that recognizes only quotes and comments.
//!
//! It follows MySQL's default modes: strings have backslash escapes, `--` starts a comment only before whitespace, `#`
//! always starts one, block comments do not nest, and `/*!` starts an executable comment.

use std::ops::Range;

/// The kind of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// One byte of ASCII white space.
    Blank,
    /// A comment with its delimiters, but without the newline that ends it.
    Comment,
    /// A `/*!` comment, or only its opening under [`Comments::EnterExecutable`].
    Executable,
    /// A string or name with its quotes.
    Quoted,
    /// A string or name without a closing quote. It runs to the end of the text.
    Unclosed,
    /// Letters, digits, `_`, `$` and characters outside ASCII.
    Word,
    /// Any other single byte.
    Symbol(u8),
}

/// How comments are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Comments {
    /// Each comment is one token. As in MySQL, `--` also starts a comment when a control character follows it.
    Whole,
    /// The text of a `/*!` comment is split into tokens like the text around it.
    EnterExecutable,
    /// Comment delimiters are ordinary symbols.
    AsText,
}

/// The tokens of `sql` with their byte ranges. They cover the whole text, which need not be valid SQL.
pub fn tokens(sql: &str, comments: Comments) -> impl Iterator<Item = (Kind, Range<usize>)> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let (kind, length) = first_token(&sql[at..], comments)?;
        at += length;
        Some((kind, at - length..at))
    })
}

/// The kind and byte length of the token that `sql` starts with; `None` if `sql` is empty.
pub fn first_token(sql: &str, comments: Comments) -> Option<(Kind, usize)> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    let is_blank = |byte: u8| byte.is_ascii_whitespace() || (comments == Comments::Whole && byte <= b' ');
    let line = || sql.find('\n').unwrap_or(sql.len());
    let block = || sql[2..].find("*/").map_or(sql.len(), |inside| inside + "/**/".len());
    Some(match *sql.as_bytes() {
        [] => return None,
        [b'\'' | b'"' | b'`', ..] => quoted(sql.as_bytes()),
        [first, ..] if is_word(&first) => (Kind::Word, sql.bytes().take_while(is_word).count()),
        [first, ..] if first.is_ascii_whitespace() => (Kind::Blank, 1),
        [first, ..] if comments == Comments::AsText => (Kind::Symbol(first), 1),
        [b'#', ..] | [b'-', b'-'] => (Kind::Comment, line()),
        [b'-', b'-', next, ..] if is_blank(next) => (Kind::Comment, line()),
        [b'/', b'*', b'!', ..] if comments == Comments::EnterExecutable => (Kind::Executable, "/*!".len()),
        [b'/', b'*', b'!', ..] => (Kind::Executable, block()),
        [b'/', b'*', ..] => (Kind::Comment, block()),
        [first, ..] => (Kind::Symbol(first), 1),
    })
}

fn quoted(text: &[u8]) -> (Kind, usize) {
    let (quote, mut at) = (text[0], 1);
    while let Some(&byte) = text.get(at) {
        if (byte == b'\\' && quote != b'`') || (byte == quote && text.get(at + 1) == Some(&quote)) {
            at += 1;
        } else if byte == quote {
            return (Kind::Quoted, at + 1);
        }
        at += 1;
    }
    (Kind::Unclosed, text.len())
}

/// The value of a [`Kind::Quoted`] token. As in MySQL, `\%` and `\_` keep their backslash.
pub fn unquoted(token: &str) -> String {
    let (mut letters, mut text) = (token.chars(), String::with_capacity(token.len()));
    let (quote, _) = (letters.next(), letters.next_back());
    while let Some(letter) = letters.next() {
        if letter == '\\' && quote != Some('`') {
            text.extend(letters.clone().next().filter(|next| matches!(next, '%' | '_')).map(|_| letter));
            text.extend(letters.next().map(escaped));
        } else {
            text.extend(if Some(letter) == quote { letters.next() } else { Some(letter) });
        }
    }
    text
}

/// The character that `letter` stands for after a backslash.
fn escaped(letter: char) -> char {
    match letter {
        '0' => '\0',
        'b' => '\u{8}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'Z' => '\u{1a}',
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn shape(sql: &str, comments: Comments) -> String {
        tokens(sql, comments)
            .map(|(kind, range)| match kind {
                Kind::Blank | Kind::Comment => "_",
                Kind::Executable => "X",
                Kind::Quoted => "Q",
                Kind::Unclosed => "U",
                Kind::Word | Kind::Symbol(_) => &sql[range],
            })
            .collect()
    }

    #[test]
    fn comments_can_be_entered_or_ignored() {
        let sql = "/*!a*/ /*b*/ #'c'";
        assert_eq!(shape(sql, Comments::EnterExecutable), "Xa*/____");
        assert_eq!(shape(sql, Comments::AsText), "/*!a*/_/*b*/_#Q");
    }

    #[test]
    fn quotes_and_comments_are_single_pieces() {
        for (sql, expected) in [
            ("a'b;c'd", "aQd"),
            ("'a''b'", "Q"),
            (r"'a\'b'c", "Qc"),
            (r#""a\"b"c"#, "Qc"),
            (r"`a\`c", "Qc"),
            ("a--1", "a--1"),
            ("a-- 1\nb", "a__b"),
            ("--", "_"),
            ("#x\ny", "__y"),
            ("/* ; */a", "_a"),
            ("/*!40101 x */a", "Xa"),
            ("/*", "_"),
            ("/*/", "_"),
            ("'open", "U"),
            (r"'open\", "U"),
            ("1/2", "1/2"),
        ] {
            assert_eq!(shape(sql, Comments::Whole), expected, "{sql}");
        }
    }

    proptest! {
        #[test]
        fn pieces_cover_the_text(sql in r#"([a-z;?'"`\\#*/! \n-]|é){0,40}"#) {
            let mut at = 0;
            for (_, range) in tokens(&sql, Comments::Whole) {
                prop_assert_eq!(range.start, at);
                prop_assert!(range.end > range.start);
                at = range.end;
            }
            prop_assert_eq!(at, sql.len());
        }
    }
}

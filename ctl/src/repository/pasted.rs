//! Reads a property file, which has KEY=VALUE lines, a CREATE REPOSITORY statement, a part of one, or a mix of those. Pure.

use coffer_mysql::lex::{self, Comments, Kind};

const LINE_ENDS: [char; 2] = ['\n', '\r'];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Property {
    pub(super) key: String,
    pub(super) value: String,
    /// What Coffer 0.4.0 read, which took `\_` for `_` and a carriage return for a line feed. It may have created a repository with that passphrase.
    pub(super) former_value: Option<String>,
    pub(super) line: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    Quoted(&'a str),
    /// A keyword, a name or a number.
    Word(&'a str),
    Symbol(u8),
}

impl Token<'_> {
    fn is(self, keyword: &str) -> bool {
        matches!(self, Token::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    fn value(self) -> Option<String> {
        match self {
            Token::Quoted(text) => Some(lex::unquoted(text)),
            Token::Word(text) => Some(text.to_owned()),
            Token::Symbol(_) => None,
        }
    }

    fn former_value(self) -> Option<String> {
        let Token::Quoted(text) = self else { return None };
        let (mut plain, mut is_escaped) = (String::new(), false);
        for letter in text.chars() {
            if is_escaped && matches!(letter, '%' | '_' | '0' | 'b' | 'Z') {
                plain.pop();
            }
            plain.push(letter);
            is_escaped = !is_escaped && letter == '\\';
        }
        let plain = plain.replace("\r\n", "\n").replace('\r', "\n");
        (plain != text).then(|| lex::unquoted(&plain))
    }
}

/// Parses `KEY=VALUE`. The value is not trimmed, because a passphrase may begin or end with a space.
pub(super) fn pair(text: &str) -> Option<(String, String)> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.trim().is_empty())?;
    Some((key.trim().to_owned(), value.to_owned()))
}

/// The KEY=VALUE lines come last, so that they win. The error is the number of a line that is not understood.
pub(super) fn parse(text: &str) -> Result<Vec<Property>, usize> {
    let (mut rest, mut line, mut open) = (text.trim_start_matches('\u{feff}'), 1, 0_usize);
    let (mut plain, mut tokens, mut starts_line) = (Vec::new(), Vec::new(), true);
    while !rest.is_empty() {
        let whole_line = rest.split(LINE_ENDS).next().filter(|_| starts_line).unwrap_or_default();
        // Within parentheses, `use_path_style = true` is SQL.
        let is_plain = |key: &str| {
            !key.starts_with(['#', '-', '/'])
                && !key.contains(['"', '\'', '(', ' '])
                && (open == 0 || key.contains('.'))
        };
        let length = if let Some((key, value)) = pair(whole_line).filter(|(key, _)| is_plain(key)) {
            plain.push(Property { key, value, former_value: None, line });
            whole_line.len()
        } else {
            let (token, length) = next_token(rest).ok_or(line)?;
            open = (open + usize::from(token == Some(Token::Symbol(b'('))))
                .saturating_sub(usize::from(token == Some(Token::Symbol(b')'))));
            tokens.extend(token.map(|token| (line, token)));
            length
        };
        line += rest[..length].match_indices(LINE_ENDS).filter(|(at, _)| !rest[*at..].starts_with("\r\n")).count();
        (starts_line, rest) = (rest[..length].ends_with(LINE_ENDS), &rest[length..]);
    }
    Ok(pairs(&tokens)?.into_iter().chain(plain).collect())
}

/// The token that `sql` starts with, unless that is white space or a comment, and its length. `None` for an unclosed quote.
fn next_token(sql: &str) -> Option<(Option<Token<'_>>, usize)> {
    // Unlike in SQL, `--` needs no space after it, and a space outside ASCII, as from a web page, ends a word.
    if sql.starts_with("--") || sql.starts_with('#') {
        return Some((None, sql.find(LINE_ENDS).unwrap_or(sql.len())));
    }
    // The server reads what is between `/*!50000` and `*/`.
    if let Some(inside) = sql.strip_prefix("/*!") {
        return Some((None, sql.len() - inside.trim_start_matches(|c: char| c.is_ascii_digit()).len()));
    }
    if sql.starts_with("*/") {
        return Some((None, "*/".len()));
    }
    if let Some(number) = leading_number(sql) {
        return Some((Some(Token::Word(number.trim_start_matches('+'))), number.len()));
    }
    if let Some(space) = sql.chars().next().filter(|first| first.is_whitespace()) {
        return Some((None, space.len_utf8()));
    }
    Some(match lex::first_token(sql, Comments::Whole)? {
        (Kind::Comment, length) => (None, length),
        (Kind::Quoted, length) => (Some(Token::Quoted(&sql[..length])), length),
        (Kind::Word, length) => {
            sql[..length].split_whitespace().next().map(|word| (Some(Token::Word(word)), word.len()))?
        }
        (Kind::Symbol(byte), length) => (Some(Token::Symbol(byte)), length),
        _ => return None,
    })
}

/// A number such as `-5` or `1.50`, which the lexer would split.
fn leading_number(sql: &str) -> Option<&str> {
    let digits = sql.strip_prefix(['+', '-']).unwrap_or(sql);
    let rest = digits.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '.');
    Some(&sql[..sql.len() - rest.len()])
        .filter(|number| number.contains(|c: char| c.is_ascii_digit()) && number.parse::<f64>().is_ok())
        .filter(|_| !rest.starts_with(['_', '$']))
}

fn pairs(tokens: &[(usize, Token<'_>)]) -> Result<Vec<Property>, usize> {
    let (mut rest, mut found) = (after_heading(tokens), Vec::new());
    loop {
        rest = match *rest {
            [] => return Ok(found),
            [(_, Token::Symbol(b'(' | b',' | b')' | b';')), ref rest @ ..] => rest,
            [(line, key), (_, Token::Symbol(b'=')), (_, value), ref rest @ ..] => {
                // Only a whole statement has words without quotes. Elsewhere they are the start of a mistyped secret.
                let is_complete =
                    matches!(value, Token::Quoted(_)) || matches!(rest, [(_, Token::Symbol(b',' | b')')), ..]);
                let (key, text) = key.value().zip(value.value()).filter(|_| is_complete).ok_or(line)?;
                found.push(Property { key, value: text, former_value: value.former_value(), line });
                rest
            }
            [(line, _), ..] => return Err(line),
        };
    }
}

/// Skips `CREATE ... ON LOCATION "..."` and `PROPERTIES`.
fn after_heading<'a, 'b>(tokens: &'a [(usize, Token<'b>)]) -> &'a [(usize, Token<'b>)] {
    let is_location = |pair: &[(usize, Token<'_>)]| pair[0].1.is("LOCATION") && matches!(pair[1].1, Token::Quoted(_));
    let is_statement = tokens.first().is_some_and(|(_, first)| first.is("CREATE"));
    let rest = tokens.windows(2).position(is_location).filter(|_| is_statement).map_or(tokens, |at| &tokens[at + 2..]);
    rest.split_first().filter(|((_, first), _)| first.is("PROPERTIES")).map_or(rest, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, usize> {
        Ok(parse(text)?.into_iter().map(|one| format!("{}:{}", one.key, one.value)).collect())
    }

    #[test]
    fn a_statement_and_its_parts_give_the_same_properties() {
        let pairs = r#""a" = "x=1, -- \"y\"", /* 'c' = 'd' */ 'b'='it''s' -- a comment"#;
        let statement = "create repository `properties` WITH S3\nON LOCATION \"s3://b\" properties\n(";
        for (before, after) in
            [("", ""), ("PROPERTIES (", ")"), ("PROPERTIES\u{a0}(\u{a0}", ") --x"), ("# '\n", ""), (statement, ");")]
        {
            assert_eq!(read(&format!("{before}{pairs}\n{after}")).unwrap(), ["a:x=1, -- \"y\"", "b:it's"]);
        }
        for wrong in ["'a' = 'b", "'a' = b", "'a' 'b'", "secret"] {
            assert_eq!(read(&format!("'c' = 'd',\n{wrong}")), Err(2), "{wrong}");
        }
    }

    #[test]
    fn what_the_server_accepts_is_read_as_it_reads_it() {
        let create = "/* nightly\nx=y */ CREATE READ ONLY REPOSITORY location WITH BROKER b ON LOCATION 's3://b'";
        assert_eq!(read(&format!("{create};")).unwrap(), [""; 0]);
        let properties = "PROPERTIES (\nuse_path_style=true,\n'n' = 5, 'text' = 'one\nk=two', 'p' = 'k7\\_Q\\\\_',)";
        let text = format!("{create} {properties};\nlater=a b");
        assert_eq!(read(&text).unwrap(), ["use_path_style:true", "n:5", "text:one\nk=two", "p:k7\\_Q\\_", "later:a b"]);
        let former = Vec::from_iter(parse(&text).unwrap().into_iter().filter_map(|one| one.former_value));
        assert_eq!(former, ["k7_Q\\_"]);
        let text = format!("{create} /*!50000 PROPERTIES ('a' = 1.50, 'b' = -5, 'c' = +2, 'd' = 'x\r\ny') */;");
        assert_eq!(read(&text).unwrap(), ["a:1.50", "b:-5", "c:2", "d:x\r\ny"]);
        assert_eq!(read("a=1\r\nb=2\r# c\rsecret"), Err(4));
    }

    #[test]
    fn a_file_has_comments_and_verbatim_values() {
        assert_eq!(read("\u{feff}# S3\n\na=1\r\nb = x=y #z \rc='").unwrap(), ["a:1", "b: x=y #z ", "c:'"]);
    }
}

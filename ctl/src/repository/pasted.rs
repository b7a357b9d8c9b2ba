//! Reads the properties in a CREATE REPOSITORY statement, or in a part of one.

use coffer_mysql::lex::{Comments, Kind, first_token};

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Text(String),
    /// In upper case.
    Word(String),
    Symbol(char),
}

/// The error is the number of a line that is not understood.
pub(super) fn parse(sql: &str) -> Result<Vec<(String, String)>, usize> {
    let mut all = Vec::new();
    for (number, line) in (1..).zip(sql.lines()) {
        all.extend(tokens(line).ok_or(number)?.into_iter().map(|token| (number, token)));
    }
    let position = |word: &str| all.iter().position(|(_, token)| *token == Token::Word(word.to_owned()));
    let start = match (position("CREATE"), position("PROPERTIES")) {
        (Some(0), Some(at)) | (_, Some(at @ 0)) => at + 1,
        _ => 0,
    };
    let (mut rest, mut pairs) = (&all[start..], Vec::new());
    loop {
        rest = match rest {
            [] => return Ok(pairs),
            [(_, Token::Symbol('(' | ',' | ')' | ';')), rest @ ..] => rest,
            [(_, Token::Text(key)), (_, Token::Symbol('=')), (_, Token::Text(value)), rest @ ..] => {
                pairs.push((key.clone(), value.clone()));
                rest
            }
            [(number, _), ..] => return Err(*number),
        };
    }
}

fn tokens(line: &str) -> Option<Vec<Token>> {
    let (mut rest, mut tokens) = (line.trim_start(), Vec::new());
    // Unlike in SQL, `--` needs no space after it, and a space outside ASCII, as from a web page, ends a word.
    while let Some((kind, length)) = first_token(rest, Comments::AsText).filter(|_| !rest.starts_with("--")) {
        let text = &rest[..length];
        let (token, length) = match kind {
            Kind::Symbol(b'#') => break,
            Kind::Symbol(byte) => (Token::Symbol(byte.into()), length),
            Kind::Quoted => (Token::Text(unquoted(text)?), length),
            Kind::Word => text.split_whitespace().next().map(|word| (Token::Word(word.to_uppercase()), word.len()))?,
            _ => return None,
        };
        tokens.push(token);
        rest = rest[length..].trim_start();
    }
    Some(tokens)
}

/// The value of a [`Kind::Quoted`] token.
fn unquoted(token: &str) -> Option<String> {
    let (mut letters, mut text) = (token[..token.len() - 1].chars(), String::new());
    let quote = letters.next()?;
    while let Some(letter) = letters.next() {
        text.push(match letter {
            '\\' => match letters.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            },
            _ if letter == quote => letters.next()?,
            _ => letter,
        });
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_and_its_parts_give_the_same_properties() {
        let pairs = r#""a" = "x=1, -- \"y\"", 'b'='it''s' -- a comment"#;
        let expected = [("a", "x=1, -- \"y\""), ("b", "it's")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let statement = "create repository `properties` WITH S3\nON LOCATION \"s3://b\" properties\n(";
        for (before, after) in
            [("", ""), ("PROPERTIES (", ")"), ("PROPERTIES\u{a0}(\u{a0}", ") --x"), ("# '\n", ""), (statement, ");")]
        {
            assert_eq!(parse(&format!("{before}{pairs}\n{after}")).unwrap(), expected);
        }
        for wrong in ["'a' = 'b", "'a' = b", "'a' 'b'", "secret"] {
            assert_eq!(parse(&format!("'c' = 'd',\n{wrong}")), Err(2), "{wrong}");
        }
    }
}

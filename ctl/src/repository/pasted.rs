//! Reads the properties in a CREATE REPOSITORY statement, or in a part of one.

use std::iter::Peekable;
use std::str::Chars;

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
    let (mut letters, mut tokens) = (line.chars().peekable(), Vec::new());
    let is_in_word = |letter: &char| letter.is_alphanumeric() || *letter == '_';
    while let Some(letter) = letters.next() {
        tokens.push(match letter {
            '#' => break,
            '-' if letters.peek() == Some(&'-') => break,
            '"' | '\'' | '`' => Token::Text(quoted(&mut letters, letter)?),
            _ if letter.is_whitespace() => continue,
            _ if is_in_word(&letter) => Token::Word(
                String::from_iter(std::iter::successors(Some(letter), |_| letters.next_if(is_in_word))).to_uppercase(),
            ),
            _ => Token::Symbol(letter),
        });
    }
    Some(tokens)
}

fn quoted(letters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match letters.next()? {
            '\\' => match letters.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            },
            letter if letter == quote && letters.next_if_eq(&quote).is_none() => return Some(text),
            letter => letter,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_and_its_parts_give_the_same_properties() {
        let pairs = r#""a" = "x=1, -- \"y\"", 'b'='it''s' -- a comment"#;
        let expected = [("a", "x=1, -- \"y\""), ("b", "it's")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let statement = "create repository `properties` WITH S3\nON LOCATION \"s3://b\" properties\n(";
        for (before, after) in [("", ""), ("PROPERTIES (", ")"), (statement, ");")] {
            assert_eq!(parse(&format!("{before}{pairs}\n{after}")).unwrap(), expected);
        }
        for wrong in ["'a' = 'b", "'a' = b", "'a' 'b'", "secret"] {
            assert_eq!(parse(&format!("'c' = 'd',\n{wrong}")), Err(2), "{wrong}");
        }
    }
}

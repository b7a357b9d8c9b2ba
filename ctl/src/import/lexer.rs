//! Splits the SQL that servers print into words, quoted text and symbols. No I/O.

use coffer_mysql::lex::{self, Comments, Kind};
use std::ops::Range;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Token<'a> {
    /// The token's source text, including quotes.
    pub(super) text: &'a str,
    pub(super) span: Range<usize>,
}

impl Token<'_> {
    /// Whether the token is this keyword or symbol, ignoring case.
    pub(super) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    /// The value of a string literal.
    pub(super) fn string(&self) -> Option<String> {
        let quote = self.text.chars().next().filter(|first| matches!(first, '\'' | '"'))?;
        let mut characters = self.text[1..].strip_suffix(quote)?.chars();
        let mut value = String::new();
        while let Some(character) = characters.next() {
            value.push(match character {
                '\\' => match characters.next()? {
                    '0' => '\0',
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'Z' => '\x1a',
                    other => other,
                },
                doubled if doubled == quote => characters.next()?,
                other => other,
            });
        }
        Some(value)
    }
}

/// Tokenizes `sql`, including the text of comments, because servers print table clauses inside them.
pub(super) fn tokens(sql: &str) -> Vec<Token<'_>> {
    let found = lex::tokens(sql, Comments::AsText).filter(|(kind, _)| *kind != Kind::Blank);
    found.map(|(_, span)| Token { text: &sql[span.clone()], span }).collect()
}

/// Replaces runs of tokens. `rule` gets the remaining tokens, and returns how many of them to replace and with what.
pub(super) fn rewrite(sql: &str, mut rule: impl FnMut(&[Token<'_>]) -> Option<(usize, String)>) -> String {
    let all = tokens(sql);
    let (mut text, mut copied, mut at) = (String::new(), 0, 0);
    while at < all.len() {
        let Some((count, replacement)) = rule(&all[at..]) else {
            at += 1;
            continue;
        };
        text.push_str(&sql[copied..all[at].span.start]);
        text.push_str(&replacement);
        at += count;
        copied = all[at - 1].span.end;
    }
    text + &sql[copied..]
}

pub(super) fn unhex(hex: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    hex.chunks(2).map(|pair| u8::try_from(digit(&pair[0])? * 16 + digit(pair.get(1)?)?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_is_one_token() {
        let found = tokens(r#"día `a``\` ("x\"y" = 'it''s\n') 'open\"#);
        let texts: Vec<&str> = found.iter().map(|token| token.text).collect();
        assert_eq!(texts, ["día", r"`a``\`", "(", r#""x\"y""#, "=", r"'it''s\n'", ")", r"'open\"]);
        assert_eq!(found.iter().filter_map(Token::string).collect::<Vec<_>>(), ["x\"y", "it's\n"]);
    }
}

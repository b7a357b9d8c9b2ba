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

//! The tokenizer for the `where` and `columns` headers: names, literals and operators. Pure.

use coffer_stdx::{Error, Result};
use coffer_table::{Comparison, Condition, Predicate};

/// Keywords that cannot be unquoted names.
const RESERVED: [&str; 10] = ["and", "or", "not", "in", "is", "null", "between", "like", "true", "false"];

/// A tokenizer over the unread part of a header value.
#[derive(Debug)]
pub struct Words<'a> {
    header: &'static str,
    text: &'a str,
    rest: &'a str,
    /// Whether the last value was an unquoted number.
    read_number: bool,
}

impl<'a> Words<'a> {
    pub fn new(header: &'static str, text: &'a str) -> Words<'a> {
        Words { header, text, rest: text.trim(), read_number: false }
    }

    pub fn at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Consume the operator or punctuation `sign` if it is next.
    pub fn eat_sign(&mut self, sign: &str) -> bool {
        let after = self.rest.strip_prefix(sign);
        self.rest = after.map_or(self.rest, str::trim_start);
        after.is_some()
    }

    /// Consume `word` if it is next, ignoring case.
    pub fn eat_word(&mut self, word: &str) -> bool {
        let (bare, after) = self.bare();
        let found = bare.eq_ignore_ascii_case(word);
        if found {
            self.rest = after;
        }
        found
    }

    /// Read a name, optionally in backticks.
    pub fn name(&mut self) -> Result<String> {
        if let Some((name, after)) = self.rest.strip_prefix('`').and_then(|rest| rest.split_once('`')) {
            // A column's name can end with a space, but not begin with one.
            let name = name.trim_start();
            if name.is_empty() {
                return Err(self.unexpected("a name"));
            }
            self.rest = after.trim_start();
            return Ok(name.to_owned());
        }
        let (bare, after) = self.bare();
        if bare.is_empty() || RESERVED.iter().any(|word| word.eq_ignore_ascii_case(bare)) {
            return Err(self.unexpected("a name"));
        }
        self.rest = after;
        Ok(bare.to_owned())
    }

    /// Reads a quoted string, a number, TRUE or FALSE, and returns it as the text of a CSV field.
    pub fn value(&mut self) -> Result<String> {
        match self.maybe_value()? {
            Some(value) => Ok(value),
            None => Err(self.unexpected("a value")),
        }
    }

    /// Like [`Words::value`], but returns `None` if the next token is not a literal.
    pub fn maybe_value(&mut self) -> Result<Option<String>> {
        self.read_number = false;
        if let Some(quote) = self.rest.chars().next().filter(|first| matches!(first, '\'' | '"')) {
            return self.quoted(quote).map(Some);
        }
        let (bare, after) = self.bare();
        let truth = ["true", "false"].into_iter().find(|word| word.eq_ignore_ascii_case(bare));
        let number = || bare.bytes().all(|byte| b"0123456789.eE+-".contains(&byte)) && bare.parse::<f64>().is_ok();
        let found = truth.or_else(|| number().then_some(bare));
        if found.is_some() {
            (self.rest, self.read_number) = (after, truth.is_none());
        }
        Ok(found.map(str::to_owned))
    }

    /// Like [`Words::eat_word`], for expressions, where any operator, including `+` and `-`, ends a word.
    pub fn eat_keyword(&mut self, word: &str) -> bool {
        let (plain, after) = self.identifier();
        let found = plain.eq_ignore_ascii_case(word);
        if found {
            self.rest = after;
        }
        found
    }

    /// Reads a name in an expression. Also returns whether it was in backticks.
    pub fn symbol(&mut self) -> Result<(String, bool)> {
        if self.rest.starts_with('`') {
            return self.name().map(|name| (name, true));
        }
        let (plain, after) = self.identifier();
        if plain.is_empty() {
            return Err(self.unexpected("a name"));
        }
        self.rest = after;
        Ok((plain.to_owned(), false))
    }

    /// Read a quoted string, if one is next.
    pub fn maybe_quoted(&mut self) -> Result<Option<String>> {
        let quote = self.rest.chars().next().filter(|first| matches!(first, '\'' | '"'));
        quote.map(|quote| self.quoted(quote)).transpose()
    }

    /// Read an unsigned number as text, if one is next.
    pub fn maybe_number(&mut self) -> Option<&'a str> {
        let bytes = self.rest.as_bytes();
        let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let mut end = digits(0);
        if bytes.get(end) == Some(&b'.') && end + digits(end + 1) > 0 {
            end += 1 + digits(end + 1);
        }
        if end == 0 {
            return None;
        }
        if matches!(bytes.get(end), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
            let exponent = digits((end + 1 + sign).min(bytes.len()));
            end += if exponent > 0 { 1 + sign + exponent } else { 0 };
        }
        let (number, after) = self.rest.split_at(end);
        self.rest = after.trim_start();
        Some(number)
    }

    /// Consume the text up to the next comma outside quotes and parentheses, or to the end.
    pub fn up_to_comma(&mut self) -> &'a str {
        let (mut quote, mut open, mut literal) = (None, 0_usize, false);
        let ends = |(_, next): &(usize, char)| {
            if literal {
                literal = false;
            } else if let Some(within) = quote {
                literal = *next == '\\' && within != '`';
                quote = quote.filter(|_| *next != within);
            } else {
                match next {
                    '\'' | '"' | '`' => quote = Some(*next),
                    '(' => open += 1,
                    ')' => open = open.saturating_sub(1),
                    ',' => return open == 0,
                    _ => {}
                }
            }
            false
        };
        let end = self.rest.char_indices().find(ends).map_or(self.rest.len(), |(at, _)| at);
        let (part, after) = self.rest.split_at(end);
        self.rest = after;
        part.trim_end()
    }

    /// A syntax error at the current position; `wanted` describes what was expected.
    pub fn unexpected(&self, wanted: &str) -> Error {
        let place = if self.at_end() { "at its end".to_owned() } else { format!("at '{}'", self.rest) };
        Error::not_supported(format!("header '{}: {}': {wanted} expected {place}", self.header, self.text))
    }

    /// Splits off a word, ended by whitespace, a quote or an operator other than `+` and `-`. Returns it and the rest.
    fn bare(&self) -> (&'a str, &'a str) {
        let ends = |c: char| c.is_whitespace() || ",=()<>!'\"`*/%;".contains(c);
        let (bare, after) = self.rest.split_at(self.rest.find(ends).unwrap_or(self.rest.len()));
        (bare, after.trim_start())
    }

    /// Splits off an identifier (letters, digits, `_`, `$`, non-ASCII; no leading digit). Returns it and the rest.
    fn identifier(&self) -> (&'a str, &'a str) {
        let part = |c: char| c.is_alphanumeric() || c == '_' || c == '$' || !(c.is_ascii() || c.is_whitespace());
        let begins = self.rest.starts_with(|c: char| part(c) && !c.is_ascii_digit());
        let end = if begins { self.rest.find(|c| !part(c)).unwrap_or(self.rest.len()) } else { 0 };
        let (plain, after) = self.rest.split_at(end);
        (plain, after.trim_start())
    }

    fn quoted(&mut self, quote: char) -> Result<String> {
        let mut text = String::new();
        let mut chars = self.rest.char_indices().skip(1).peekable();
        while let Some((at, next)) = chars.next() {
            match next {
                '\\' => match chars.next() {
                    Some((_, 'n')) => text.push('\n'),
                    Some((_, 't')) => text.push('\t'),
                    Some((_, 'r')) => text.push('\r'),
                    Some((_, other)) => text.push(other),
                    None => break,
                },
                _ if next == quote && chars.peek().is_some_and(|(_, after)| *after == quote) => {
                    chars.next();
                    text.push(quote);
                }
                _ if next == quote => {
                    self.rest = self.rest[at + next.len_utf8()..].trim_start();
                    return Ok(text);
                }
                _ => text.push(next),
            }
        }
        Err(self.unexpected("a closing quote"))
    }
}

/// The conditions of `where`: comparisons of columns with values, joined by AND.
pub fn conditions(text: &str) -> Result<Predicate> {
    where_clause(text).map(|(predicate, _)| predicate)
}

/// Like [`conditions`], but also returns the indices of the `<`, `<=`, `>` and `>=` conditions on an unquoted number.
pub(super) fn where_clause(text: &str) -> Result<(Predicate, Vec<usize>)> {
    use Comparison::{Greater, GreaterOrEqual, Less, LessOrEqual};
    let mut words = Words::new("where", text);
    let (mut conditions, mut numeric) = (Vec::new(), Vec::new());
    loop {
        let column = words.name()?;
        let mut add = |comparison, values, words: &Words<'_>| {
            if words.read_number && matches!(comparison, Less | LessOrEqual | Greater | GreaterOrEqual) {
                numeric.push(conditions.len());
            }
            conditions.push(Condition { column: column.clone(), comparison, values });
        };
        if words.eat_word("between") {
            add(GreaterOrEqual, vec![words.value()?], &words);
            if !words.eat_word("and") {
                return Err(words.unexpected("AND"));
            }
            add(LessOrEqual, vec![words.value()?], &words);
        } else {
            let (comparison, values) = comparison(&mut words)?;
            add(comparison, values, &words);
        }
        if !words.eat_word("and") {
            break;
        }
    }
    if words.at_end() { Ok((Predicate { conditions }, numeric)) } else { Err(words.unexpected("AND or the end")) }
}

fn comparison(words: &mut Words<'_>) -> Result<(Comparison, Vec<String>)> {
    // Try longer operators first.
    let signs = [
        ("<>", Comparison::NotEqual),
        ("!=", Comparison::NotEqual),
        ("<=", Comparison::LessOrEqual),
        (">=", Comparison::GreaterOrEqual),
        ("=", Comparison::Equal),
        ("<", Comparison::Less),
        (">", Comparison::Greater),
    ];
    if let Some((_, comparison)) = signs.into_iter().find(|(sign, _)| words.eat_sign(sign)) {
        return Ok((comparison, vec![words.value()?]));
    }
    if words.eat_word("is") {
        let comparison = if words.eat_word("not") { Comparison::IsNotNull } else { Comparison::IsNull };
        return if words.eat_word("null") { Ok((comparison, Vec::new())) } else { Err(words.unexpected("NULL")) };
    }
    let comparison = if words.eat_word("not") { Comparison::NotIn } else { Comparison::In };
    if !words.eat_word("in") {
        return Err(words.unexpected("a comparison"));
    }
    if !words.eat_sign("(") {
        return Err(words.unexpected("'('"));
    }
    let mut values = vec![words.value()?];
    while words.eat_sign(",") {
        values.push(words.value()?);
    }
    if words.eat_sign(")") { Ok((comparison, values)) } else { Err(words.unexpected("')'")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    #[test]
    fn an_item_ends_at_a_top_level_comma() {
        let mut words = Words::new("columns", "f(a, ')', \"\\\",\") + `x,` , b");
        assert_eq!(words.up_to_comma(), "f(a, ')', \"\\\",\") + `x,`");
        assert!(words.eat_sign(",") && words.up_to_comma() == "b" && words.at_end());
        let mut words = Words::new("columns", "1.5e-3 .5 1. 2e x");
        let numbers: Vec<&str> = std::iter::from_fn(|| words.maybe_number()).collect();
        assert_eq!(numbers, ["1.5e-3", ".5", "1.", "2"]);
    }

    #[test]
    fn conditions_of_every_kind() {
        let text = "a = 1 AND `b c` <> 'it''s' and d>=-1.5e3 and e IN (\"x\", 2) and f not in(3) and g is null \
                    and h IS NOT NULL and i between '2026-01-01' and \"2026\\\\12\" and j != TRUE and k<2 and l<=3 and m>4";
        let found = conditions(text).unwrap().conditions;
        let shown: Vec<String> =
            found.iter().map(|c| format!("{} {:?} {}", c.column, c.comparison, c.values.join("|"))).collect();
        assert_eq!(
            shown,
            [
                "a Equal 1",
                "b c NotEqual it's",
                "d GreaterOrEqual -1.5e3",
                "e In x|2",
                "f NotIn 3",
                "g IsNull ",
                "h IsNotNull ",
                "i GreaterOrEqual 2026-01-01",
                "i LessOrEqual 2026\\12",
                "j NotEqual true",
                "k Less 2",
                "l LessOrEqual 3",
                "m Greater 4",
            ]
        );
    }

    #[test]
    fn invalid_conditions_are_rejected_with_their_position() {
        for (text, part) in [
            ("", "a name expected at its end"),
            ("a", "a comparison expected at its end"),
            ("a = 1 or b = 2", "AND or the end expected at 'or b = 2'"),
            ("a = b", "a value expected at 'b'"),
            ("a + 1 = 2", "a comparison expected at '+ 1 = 2'"),
            ("(a = 1)", "a name expected at '(a = 1)'"),
            ("length(a) = 1", "a comparison expected at '(a) = 1'"),
            ("a = 'x", "a closing quote expected"),
            ("a = 'x\\", "a closing quote expected"),
            ("a in ()", "a value expected at ')'"),
            ("a in (1", "')' expected"),
            ("a in 1", "'(' expected"),
            ("a is 1", "NULL expected"),
            ("a between 1, 2", "AND expected"),
            ("a = 1 b", "AND or the end expected at 'b'"),
            ("a = 1 and", "a name expected at its end"),
            ("null = 1", "a name expected"),
            ("`` = 1", "a name expected"),
            ("a like 'x%'", "a comparison expected at 'like"),
            ("a = nan", "a value expected"),
        ] {
            let error = conditions(text).unwrap_err();
            assert!(error.message().contains(part), "{text}: {error}");
            assert_eq!(error.kind(), ErrorKind::NotSupported);
        }
    }
}

//! A cursor over the tokens of one statement, with the parsing primitives that every grammar uses.
//!
//! Keywords match case-insensitively and only when unquoted. A primitive either consumes its tokens or returns a syntax
//! error. The `eat` methods instead consume nothing when they do not match.

use crate::ast::{ObjectName, Properties};
use crate::grammar::Grammar;
use crate::mask::secrets_of_malformed;
use coffer_fe_meta::error::{Error, Result, syntax};
use coffer_stdx::secret::{MASK, is_secret_key};
use sqlparser::ast::Statement as Sql;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

pub(super) static DIALECT: Grammar = Grammar;

/// Only this many bytes of a long INSERT are tokenized here. The query engine parses its rows.
const HEAD_BYTES: usize = 64 * 1024;
/// Stack size for sqlparser. This only reserves address space; memory use grows with a statement's depth.
const PARSER_STACK_BYTES: usize = 64 * 1024 * 1024;
/// Maximum characters of the statement that a syntax error quotes.
const EXCERPT_CHARS: usize = 64;

/// Words that must be quoted to be names, so that a missing name is reported where it is missing.
const RESERVED: [&str; 38] = [
    "ALTER",
    "AND",
    "AS",
    "BETWEEN",
    "BY",
    "CREATE",
    "DELETE",
    "DISTRIBUTED",
    "DROP",
    "EXCLUDE",
    "EXISTS",
    "FROM",
    "GROUP",
    "HAVING",
    "IN",
    "INSERT",
    "INTO",
    "IS",
    "JOIN",
    "LIKE",
    "LIMIT",
    "NOT",
    "NULL",
    "ON",
    "OR",
    "ORDER",
    "PARTITION",
    "PROPERTIES",
    "SELECT",
    "SET",
    "SHOW",
    "TABLE",
    "TO",
    "UNION",
    "UPDATE",
    "VALUES",
    "WHERE",
    "WITH",
];

pub(super) struct Cursor<'a> {
    sql: &'a str,
    /// The tokens, without whitespace and comments.
    tokens: Vec<TokenWithSpan>,
    /// The byte offset of each token in `sql`.
    offsets: Vec<usize>,
    at: usize,
    /// Whether `tokens` covers only the first [`HEAD_BYTES`] of the statement.
    truncated: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(sql: &'a str) -> Result<Cursor<'a>> {
        if sql.len() > HEAD_BYTES {
            let head = &sql[..sql.floor_char_boundary(HEAD_BYTES)];
            let mut tokens = Vec::new();
            // Ignore errors: the prefix may end inside a string, and the tokens before that are still valid.
            let _ = Tokenizer::new(&DIALECT, head).tokenize_with_location_into_buf(&mut tokens);
            let cursor = Cursor::from_tokens(sql, tokens, true);
            if cursor.is("INSERT") {
                return Ok(cursor);
            }
        }
        Cursor::whole(sql)
    }

    fn whole(sql: &'a str) -> Result<Cursor<'a>> {
        if sql.len() > crate::MAX_STATEMENT_BYTES {
            let limit = crate::MAX_STATEMENT_BYTES;
            return Err(Error::limit(format!("the statement has {} bytes, more than the limit of {limit}", sql.len())));
        }
        let tokens = Tokenizer::new(&DIALECT, sql).tokenize_with_location().map_err(|error| {
            let offset = offset_of(sql, error.location);
            syntax_at(sql, offset, &lower_first(&error.message))
        })?;
        Ok(Cursor::from_tokens(sql, tokens, false))
    }

    /// Builds a cursor from tokens. Computes all byte offsets in one pass, since a search per token is quadratic.
    fn from_tokens(sql: &'a str, tokens: Vec<TokenWithSpan>, cut: bool) -> Cursor<'a> {
        let tokens = without_blanks(tokens);
        let mut locate = locator(sql);
        let offsets = tokens.iter().map(|token| locate(token.span.start)).collect();
        Cursor { sql, tokens, offsets, at: 0, truncated: cut }
    }

    /// Parses the statement with sqlparser and passes it to `look`, without moving the cursor.
    ///
    /// This runs on its own thread, because sqlparser is recursive and the depth that [`crate::depth`] allows exceeds a
    /// normal stack. The tree is also dropped on that thread.
    pub(super) fn with_statement(&self, look: fn(&Sql) -> Result<()>) -> Result<()> {
        self.check_cost()?;
        let read = || {
            let mut tokens = self.tokens.clone();
            crate::time_travel::rewrite(&mut tokens);
            let mut parser = Parser::new(&DIALECT).with_tokens_with_locations(tokens);
            let result = parser.parse_statement().and_then(|read| match parser.peek_token_ref().token {
                Token::EOF => Ok(read),
                _ => parser.expected_ref("end of statement", parser.peek_token_ref()),
            });
            look(&result.map_err(|error| self.parser_error(&error.to_string()))?)
        };
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("sql-parser".to_owned()).stack_size(PARSER_STACK_BYTES);
            match thread.spawn_scoped(scope, read) {
                Ok(running) => running.join().unwrap_or_else(|_| Err(Error::bug("the parser of queries panicked"))),
                Err(error) => Err(Error::limit(format!("no thread to read the query with: {error}"))),
            }
        })
    }

    /// Refuses statements too expensive for the query engine to parse. Checks only the start of a long VALUES list.
    pub(super) fn check_cost(&self) -> Result<()> {
        if self.truncated && !self.is_one_of(&["VALUES", "VALUE"]) {
            return Cursor::whole(self.sql)?.check_cost();
        }
        crate::depth::check(&self.tokens)
    }

    /// Converts a sqlparser error, whose text ends with its position, into a syntax error.
    fn parser_error(&self, text: &str) -> Error {
        let text = text.strip_prefix("sql parser error: ").unwrap_or(text);
        let (text, offset) = match text.rsplit_once(" at Line: ") {
            Some((text, place)) => {
                let location = place
                    .split_once(", Column: ")
                    .and_then(|(line, column)| Some(Location::new(line.parse().ok()?, column.parse().ok()?)));
                (text, location.map_or(self.sql.len(), |location| offset_of(self.sql, location)))
            }
            None => (text, self.sql.len()),
        };
        syntax_at(self.sql, offset, &lower_first(text))
    }

    /// The token `n` positions ahead; EOF past the end.
    pub(super) fn nth(&self, n: usize) -> &Token {
        self.tokens.get(self.at + n).map_or(&Token::EOF, |token| &token.token)
    }

    pub(super) fn peek(&self) -> &Token {
        self.nth(0)
    }

    pub(super) fn tokens(&self) -> &[TokenWithSpan] {
        self.tokens.get(self.at..).unwrap_or_default()
    }

    /// The token `n` positions ahead, if it is an unquoted word.
    pub(super) fn nth_word(&self, n: usize) -> Option<&str> {
        match self.nth(n) {
            Token::Word(word) if word.quote_style.is_none() => Some(&word.value),
            _ => None,
        }
    }

    pub(super) fn peek_word(&self) -> Option<&str> {
        self.nth_word(0)
    }

    pub(super) fn is_nth(&self, n: usize, word: &str) -> bool {
        self.nth_word(n).is_some_and(|found| found.eq_ignore_ascii_case(word))
    }

    pub(super) fn is(&self, word: &str) -> bool {
        self.is_nth(0, word)
    }

    pub(super) fn is_one_of(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    pub(super) fn at_end(&self) -> bool {
        !self.truncated && self.at >= self.tokens.len()
    }

    pub(super) fn skip(&mut self) {
        self.at += 1;
    }

    pub(super) fn skip_rest(&mut self) {
        (self.at, self.truncated) = (self.tokens.len(), false);
    }

    pub(super) fn eat(&mut self, word: &str) -> bool {
        self.eat_all(&[word])
    }

    /// Consumes `words` if all of them are next, in order.
    pub(super) fn eat_all(&mut self, words: &[&str]) -> bool {
        let here = words.iter().enumerate().all(|(n, word)| self.is_nth(n, word));
        if here {
            self.at += words.len();
        }
        here
    }

    pub(super) fn eat_one_of(&mut self, words: &[&str]) -> bool {
        words.iter().any(|word| self.eat(word))
    }

    pub(super) fn eat_token(&mut self, token: &Token) -> bool {
        let here = self.peek() == token;
        self.at += usize::from(here);
        here
    }

    pub(super) fn need(&mut self, word: &str) -> Result<()> {
        if self.eat(word) { Ok(()) } else { Err(self.expected(word)) }
    }

    /// Consumes and returns one of `words`, or fails.
    pub(super) fn need_one_of<'w>(&mut self, words: &[&'w str]) -> Result<&'w str> {
        let found = words.iter().find(|word| self.is(word)).copied();
        self.at += usize::from(found.is_some());
        found.ok_or_else(|| self.expected(&words.join(" or ")))
    }

    pub(super) fn need_token(&mut self, token: &Token) -> Result<()> {
        if self.eat_token(token) { Ok(()) } else { Err(self.expected(&format!("'{token}'"))) }
    }

    /// Parses a name: an unreserved word, a quoted identifier or a string.
    pub(super) fn name(&mut self, what: &str) -> Result<String> {
        let name = match self.peek() {
            Token::Word(word) if word.quote_style.is_some() || !is_reserved(&word.value) => word.value.clone(),
            Token::SingleQuotedString(text) | Token::DoubleQuotedString(text) => text.clone(),
            _ => return Err(self.expected(what)),
        };
        if name.is_empty() {
            return Err(self.expected(what));
        }
        self.at += 1;
        Ok(name)
    }

    /// Like [`Cursor::name`], but also accepts the clause keywords that Doris does not reserve.
    pub(super) fn column_name(&mut self) -> Result<String> {
        if self.is_one_of(&["EXCLUDE", "PROPERTIES"]) {
            let name = self.peek_word().unwrap_or_default().to_owned();
            self.skip();
            return Ok(name);
        }
        self.name("a column name")
    }

    /// `(column [, column ...])`.
    pub(super) fn column_names(&mut self) -> Result<Vec<String>> {
        self.parenthesised(Self::column_name)
    }

    /// `[database.]name`.
    pub(super) fn object_name(&mut self, what: &str) -> Result<ObjectName> {
        let first = self.name(what)?;
        if !self.eat_token(&Token::Period) {
            return Ok(ObjectName { database: None, name: first });
        }
        let name = self.name(what)?;
        if *self.peek() == Token::Period {
            return Err(Error::not_supported(format!("a catalog in front of '{first}.{name}' is not supported")));
        }
        Ok(ObjectName { database: Some(first), name })
    }

    pub(super) fn string(&mut self, what: &str) -> Result<String> {
        match self.peek() {
            Token::SingleQuotedString(text) | Token::DoubleQuotedString(text) => {
                let text = text.clone();
                self.at += 1;
                Ok(text)
            }
            _ => Err(self.expected(what)),
        }
    }

    /// Parses a value: a string literal, a signed number or an unquoted word.
    pub(super) fn value(&mut self, what: &str) -> Result<String> {
        let (text, length) = match (self.peek(), self.nth(1)) {
            (Token::SingleQuotedString(text) | Token::DoubleQuotedString(text), _) => (text.clone(), 1),
            (Token::Number(digits, false), _) => (digits.clone(), 1),
            (Token::Minus, Token::Number(digits, false)) => (format!("-{digits}"), 2),
            (Token::Plus, Token::Number(digits, false)) => (digits.clone(), 2),
            (Token::Word(word), _) if word.quote_style.is_none() && !is_reserved(&word.value) => {
                (word.value.clone(), 1)
            }
            _ => return Err(self.expected(what)),
        };
        self.at += length;
        Ok(text)
    }

    pub(super) fn number<N: std::str::FromStr>(&mut self, what: &str) -> Result<N> {
        let number = match self.peek() {
            Token::Number(digits, false) => digits.parse().ok(),
            _ => None,
        };
        let number = number.ok_or_else(|| self.expected(what))?;
        self.at += 1;
        Ok(number)
    }

    /// `item [, item ...]`.
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat_token(&Token::Comma) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// `(item [, item ...])`.
    pub(super) fn parenthesised<T>(&mut self, item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        self.need_token(&Token::LParen)?;
        let items = self.list(item)?;
        self.need_token(&Token::RParen)?;
        Ok(items)
    }

    /// `(name [, name ...])`.
    pub(super) fn names(&mut self, what: &str) -> Result<Vec<String>> {
        self.parenthesised(|cursor| cursor.name(what))
    }

    /// `(key = value [, ...])`.
    pub(super) fn properties(&mut self) -> Result<Properties> {
        let mut properties = Properties::new();
        self.need_token(&Token::LParen)?;
        if self.eat_token(&Token::RParen) {
            return Ok(properties);
        }
        let pairs = self.list(|cursor| {
            let key = cursor.value("a property")?;
            if let Some(end) = crate::mask::end_of_secret_key(&key) {
                return Err(Error::invalid(format!(
                    "the name of property '{0}' goes on after a space, '=' or ':'; write it as \"{0}\" = \"value\"",
                    &key[..end]
                )));
            }
            cursor.need_token(&Token::Eq)?;
            let value = cursor.value("a value")?;
            cursor.eat_trailing_comma();
            Ok((key, value))
        })?;
        self.need_token(&Token::RParen)?;
        for (key, value) in pairs {
            if properties.contains_key(&key) {
                return Err(Error::invalid(format!("Duplicated property: {key}")));
            }
            properties.insert(key, value);
        }
        Ok(properties)
    }

    /// Skips a comma that directly precedes `)`.
    pub(super) fn eat_trailing_comma(&mut self) {
        if *self.peek() == Token::Comma && *self.nth(1) == Token::RParen {
            self.skip();
        }
    }

    /// Consumes non-empty, balanced text up to the end, or until `ends` is true outside all brackets.
    pub(super) fn fragment(&mut self, what: &str, ends: impl Fn(&Self) -> bool) -> Result<String> {
        let (start, mut depth) = (self.offset(), 0_usize);
        while !self.at_end() && (depth > 0 || !ends(self)) {
            match self.peek() {
                Token::LParen | Token::LBracket | Token::LBrace => depth += 1,
                Token::RParen | Token::RBracket | Token::RBrace => {
                    depth = depth.checked_sub(1).ok_or_else(|| self.expected("end of statement"))?;
                }
                _ => {}
            }
            self.skip();
        }
        match &self.sql[start..self.offset()] {
            "" => Err(self.expected(what)),
            _ if depth > 0 => Err(self.expected("')'")),
            text => Ok(text.to_owned()),
        }
    }

    /// Runs `read`, and rewinds if it returns `None`.
    pub(super) fn attempt<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let start = self.at;
        let found = read(self);
        if found.is_none() {
            self.at = start;
        }
        found
    }

    pub(super) fn optional_properties(&mut self) -> Result<Properties> {
        if self.eat("PROPERTIES") { self.properties() } else { Ok(Properties::new()) }
    }

    pub(super) fn if_not_exists(&mut self) -> bool {
        self.eat_all(&["IF", "NOT", "EXISTS"])
    }

    pub(super) fn if_exists(&mut self) -> bool {
        self.eat_all(&["IF", "EXISTS"])
    }

    /// `[{FROM | IN} name]`.
    pub(super) fn optional_from(&mut self, what: &str) -> Result<Option<String>> {
        if self.eat_one_of(&["FROM", "IN"]) { self.name(what).map(Some) } else { Ok(None) }
    }

    pub(super) fn end(&self) -> Result<()> {
        if self.at_end() { Ok(()) } else { Err(self.expected("end of statement")) }
    }

    pub(super) fn rest(&self) -> &'a str {
        &self.sql[self.offset()..]
    }

    pub(super) fn text(&self) -> &'a str {
        self.sql
    }

    /// The byte offset of the current token.
    fn offset(&self) -> usize {
        self.offsets.get(self.at).copied().unwrap_or(self.sql.len())
    }

    pub(super) fn offset_of(&self, token: &TokenWithSpan) -> usize {
        let at = self.tokens.partition_point(|other| other.span.start < token.span.start);
        self.offsets.get(at).copied().unwrap_or(self.sql.len())
    }

    /// A syntax error at the current token.
    pub(super) fn expected(&self, what: &str) -> Error {
        if self.truncated && self.at >= self.tokens.len() {
            let limit = HEAD_BYTES;
            return Error::limit(format!("expected {what} within the first {limit} bytes of the statement"));
        }
        syntax_at(self.sql, self.offset(), &format!("expected {what}"))
    }
}

fn without_blanks(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    tokens.into_iter().filter(|token| !matches!(token.token, Token::Whitespace(_) | Token::EOF)).collect()
}

fn is_reserved(word: &str) -> bool {
    RESERVED.iter().any(|reserved| reserved.eq_ignore_ascii_case(word))
}

fn lower_first(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

/// The byte offset of a 1-based line and column in `sql`. Columns count characters.
fn offset_of(sql: &str, location: Location) -> usize {
    locator(sql)(location)
}

/// Converts locations, given in ascending order, to byte offsets.
fn locator(sql: &str) -> impl FnMut(Location) -> usize {
    let (mut rest, mut line, mut column) = (sql.chars(), 1_u64, 1_u64);
    move |location: Location| {
        while (line, column) < (location.line, location.column)
            && let Some(character) = rest.next()
        {
            (line, column) = if character == '\n' { (line + 1, 1) } else { (line, column + 1) };
        }
        sql.len() - rest.as_str().len()
    }
}

fn syntax_at(sql: &str, offset: usize, why: &str) -> Error {
    let (before, near) = sql.split_at(offset);
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
    let shortly_before = &before[before.floor_char_boundary(before.len().saturating_sub(EXCERPT_CHARS))..];
    let near = if is_secret_key(shortly_before) { MASK.to_owned() } else { excerpt_at(sql, offset, near) };
    syntax(format!("You have an error in your SQL syntax near '{near}' at line {line}, column {column}: {why}"))
}

/// An excerpt of the text after `offset`, with any secret masked.
fn excerpt_at(sql: &str, offset: usize, near: &str) -> String {
    let short = offset + near.chars().take(EXCERPT_CHARS).map(char::len_utf8).sum::<usize>();
    match secrets_of_malformed(sql).into_iter().find(|secret| secret.start < short && offset < secret.end) {
        Some(secret) if secret.start <= offset => MASK.to_owned(),
        Some(secret) => format!("{}{MASK}...", excerpt(&sql[offset..secret.start])),
        None => excerpt(near),
    }
}

/// A short excerpt from the start of `text`, cut off where a secret may begin.
pub(super) fn excerpt(text: &str) -> String {
    let short: String = text.chars().take(EXCERPT_CHARS).collect();
    match short.char_indices().map(|(end, _)| &short[..end]).find(|start| is_secret_key(start)) {
        Some(start) => format!("{start}..."),
        None => short,
    }
}

//! The tokens of a nested value's text: brackets, separators, quoted strings and bare words.

use super::Misfit;
use std::borrow::Cow;

#[derive(Debug, Clone)]
pub(super) struct Reader<'t> {
    rest: &'t [u8],
}

impl<'t> Reader<'t> {
    pub(super) fn new(text: &'t [u8]) -> Reader<'t> {
        Reader { rest: text }
    }

    fn peek(&mut self) -> Option<u8> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first().copied()
    }

    pub(super) fn at_end(&mut self) -> bool {
        self.peek().is_none()
    }

    pub(super) fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        if found {
            self.rest = &self.rest[1..];
        }
        found
    }

    pub(super) fn expect(&mut self, byte: u8) -> Result<(), Misfit> {
        if self.eat(byte) { Ok(()) } else { Err(Misfit::Value) }
    }

    /// Consumes an unquoted NULL, or Python's `None`, if it comes next, and returns whether it did.
    pub(super) fn eat_null(&mut self) -> bool {
        let mut ahead = self.clone();
        let starts = matches!(ahead.peek(), Some(b'n' | b'N' | b'\\'));
        let is_null = starts
            && ahead
                .bare(b",]}")
                .is_ok_and(|word| word.eq_ignore_ascii_case(b"null") || word == b"\\N" || word == b"None");
        if is_null {
            *self = ahead;
        }
        is_null
    }

    /// Calls `item` for each comma-separated item between the brackets.
    pub(super) fn items(
        &mut self,
        [open, close]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Result<(), Misfit>,
    ) -> Result<(), Misfit> {
        self.expect(open)?;
        if self.eat(close) {
            return Ok(());
        }
        loop {
            item(self)?;
            if !self.eat(b',') {
                return self.expect(close);
            }
        }
    }

    /// Consumes a map key or field name and the colon after it. Returns the key.
    pub(super) fn key(&mut self) -> Result<Cow<'t, [u8]>, Misfit> {
        if self.eat_null() || matches!(self.peek(), Some(b'[' | b'{')) {
            return Err(Misfit::Value);
        }
        let key = match self.peek() {
            Some(quote @ (b'"' | b'\'')) => self.quoted(quote)?,
            _ => Cow::Borrowed(
                Some(self.bare(b":,]}")?).filter(|key| !key.eq_ignore_ascii_case(b"null")).ok_or(Misfit::Value)?,
            ),
        };
        self.expect(b':').map(|()| key)
    }

    /// Consumes a scalar and returns its text. A JSON array or object is returned as its raw text.
    pub(super) fn scalar(&mut self) -> Result<Cow<'t, [u8]>, Misfit> {
        match self.peek() {
            Some(quote @ (b'"' | b'\'')) => self.quoted(quote),
            Some(b'[' | b'{') => self.json().map(Cow::Borrowed),
            _ => self.bare(b",]}").map(Cow::Borrowed),
        }
    }

    fn take(&mut self, length: usize) -> &'t [u8] {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn bare(&mut self, ends: &[u8]) -> Result<&'t [u8], Misfit> {
        let length = self.rest.iter().position(|byte| ends.contains(byte)).unwrap_or(self.rest.len());
        Some(self.take(length).trim_ascii()).filter(|word| !word.is_empty()).ok_or(Misfit::Value)
    }

    fn json(&mut self) -> Result<&'t [u8], Misfit> {
        let mut values = serde_json::Deserializer::from_slice(self.rest).into_iter::<serde::de::IgnoredAny>();
        values.next().and_then(Result::ok).ok_or(Misfit::Value)?;
        Ok(self.take(values.byte_offset()))
    }

    /// Read a quoted string. It may use JSON escapes and `\'`.
    fn quoted(&mut self, quote: u8) -> Result<Cow<'t, [u8]>, Misfit> {
        let mut end = 1;
        while *self.rest.get(end).ok_or(Misfit::Value)? != quote {
            end += if self.rest[end] == b'\\' { 2 } else { 1 };
        }
        let inner = &self.take(end + 1)[1..end];
        if !inner.contains(&b'\\') {
            return Ok(Cow::Borrowed(inner));
        }
        let (mut json, mut bytes) = (vec![b'"'], inner.iter().copied());
        while let Some(byte) = bytes.next() {
            match byte {
                b'\\' => match bytes.next() {
                    Some(b'\'') => json.push(b'\''),
                    escaped => json.extend(std::iter::once(b'\\').chain(escaped)),
                },
                b'"' => json.extend(b"\\\""),
                0..0x20 => json.extend(format!("\\u{byte:04x}").bytes()),
                _ => json.push(byte),
            }
        }
        json.push(b'"');
        serde_json::from_slice::<String>(&json).map(|text| Cow::Owned(text.into_bytes())).map_err(|_| Misfit::Value)
    }
}

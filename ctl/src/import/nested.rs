//! Converts the text of ARRAY, MAP and STRUCT values to JSON. No I/O.
//!
//! Doris quotes nested strings without escaping them, so its text is ambiguous. Each string position of the type (a
//! leaf) is therefore also selected in hex, and the two forms must agree. For the comparison, Doris' hex is hashed as it
//! arrives and the other side's strings are encoded to hex, so a decoding error cannot affect both checksums.

use super::canonical::mix;
use super::definition::items;
use super::lexer::{Token, tokens, unhex};
use twox_hash::XxHash64;

/// Maximum nesting depth of a type.
const MAX_DEPTH: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Shape {
    /// A string, with the number of its leaf.
    Text(usize),
    Scalar,
    Array(Box<Shape>),
    Map(Box<Shape>, Box<Shape>),
    Struct(Vec<Shape>),
}

#[derive(Debug)]
pub(super) struct Decoded {
    pub(super) json: Vec<u8>,
    /// Checksum of the value's strings in hex.
    pub(super) strings: u64,
}

impl Shape {
    pub(super) fn parse(column_type: &str) -> Option<Shape> {
        Shape::of(&tokens(column_type), &mut 0, 0)
    }

    fn of(run: &[Token<'_>], leaves: &mut usize, depth: usize) -> Option<Shape> {
        let name = run.first().filter(|_| depth < MAX_DEPTH)?.text.to_ascii_lowercase();
        if matches!(name.as_str(), "char" | "character" | "varchar" | "string" | "text") {
            *leaves += 1;
            return Some(Shape::Text(*leaves - 1));
        }
        if !matches!(name.as_str(), "array" | "map" | "struct") {
            return Some(Shape::Scalar);
        }
        let members = items(run.get(1..=run.iter().rposition(|token| token.is(">"))?)?)?;
        let mut member = |run: &[Token<'_>]| Shape::of(run, leaves, depth + 1);
        match (name.as_str(), &members[..]) {
            ("array", [element]) => Some(Shape::Array(member(element)?.into())),
            ("map", [key, value]) => Some(Shape::Map(member(key)?.into(), member(value)?.into())),
            ("struct", fields) => {
                let field = |run: &Vec<Token<'_>>| member(&run[run.iter().position(|token| token.is(":"))? + 1..]);
                fields.iter().map(field).collect::<Option<_>>().map(Shape::Struct)
            }
            _ => None,
        }
    }

    /// For each leaf, a Doris expression that returns its strings of `value` in hex.
    pub(super) fn hex_selects(&self, value: &str) -> Vec<String> {
        self.selects(value, 0)
    }

    fn selects(&self, value: &str, depth: usize) -> Vec<String> {
        let each = |element: &Shape, array: &str| -> Vec<String> {
            let inner = element.selects(&format!("__e{depth}"), depth + 1);
            inner.iter().map(|select| format!("array_map(__e{depth} -> {select}, {array})")).collect()
        };
        match self {
            Shape::Text(_) => vec![format!("hex({value})")],
            Shape::Scalar => Vec::new(),
            Shape::Array(element) => each(element, value),
            Shape::Map(keys, values) => {
                [each(keys, &format!("map_keys({value})")), each(values, &format!("map_values({value})"))].concat()
            }
            Shape::Struct(fields) => (1..)
                .zip(fields)
                .flat_map(|(number, field)| field.selects(&format!("struct_element({value}, {number})"), depth))
                .collect(),
        }
    }

    /// Decodes Doris' text, given the results of [`Shape::hex_selects`]. `None` if they disagree.
    pub(super) fn decode_unescaped(&self, text: &[u8], hex: &[Option<&[u8]>]) -> Option<Decoded> {
        let mut strings = 0_u64;
        let mut leaves = Vec::new();
        for (leaf, cell) in hex.iter().enumerate() {
            let found: Vec<&[u8]> = match cell {
                Some(array) if array.starts_with(b"[") => {
                    array.split(|byte| *byte == b'"').skip(1).step_by(2).collect()
                }
                single => single.iter().copied().collect(),
            };
            strings = found.iter().fold(strings, |sum, hex| sum.wrapping_add(hash_hex(leaf, hex)));
            leaves.push(found.into_iter());
        }
        let json = self.convert(text, |leaf, rest| {
            let bytes = unhex(leaves.get_mut(leaf)?.next()?)?;
            *rest = rest.strip_prefix(b"\"")?.strip_prefix(bytes.as_slice())?.strip_prefix(b"\"")?;
            String::from_utf8(bytes).ok()
        })?;
        leaves.iter().all(|unused| unused.len() == 0).then_some(Decoded { json, strings })
    }

    /// Decodes Coffer's text, whose strings have JSON escapes.
    pub(super) fn decode_escaped(&self, text: &[u8]) -> Option<Decoded> {
        let mut strings = 0_u64;
        let json = self.convert(text, |leaf, rest| {
            let string = json_string(rest)?;
            let nibbles = string.bytes().flat_map(|byte| [byte >> 4, byte & 15]);
            let hex: Vec<u8> = nibbles.map(|nibble| b"0123456789ABCDEF"[usize::from(nibble)]).collect();
            strings = strings.wrapping_add(hash_hex(leaf, &hex));
            Some(string)
        })?;
        Some(Decoded { json, strings })
    }

    fn convert(&self, text: &[u8], string: impl FnMut(usize, &mut &[u8]) -> Option<String>) -> Option<Vec<u8>> {
        let mut converter = Converter { rest: text, json: Vec::with_capacity(text.len()), string };
        converter.value(self, false)?;
        converter.rest.is_empty().then_some(converter.json)
    }
}

fn hash_hex(leaf: usize, hex: &[u8]) -> u64 {
    mix(leaf as u64, XxHash64::oneshot(0, hex))
}

fn json_string(rest: &mut &[u8]) -> Option<String> {
    let mut values = serde_json::Deserializer::from_slice(rest).into_iter();
    let string = values.next()?.ok()?;
    *rest = &rest[values.byte_offset()..];
    Some(string)
}

struct Converter<'a, F> {
    rest: &'a [u8],
    json: Vec<u8>,
    /// Consumes the next string of a leaf.
    string: F,
}

impl<F: FnMut(usize, &mut &[u8]) -> Option<String>> Converter<'_, F> {
    /// Copies `word` if it comes next.
    fn copy(&mut self, word: &[u8]) -> Option<()> {
        self.rest = self.rest.trim_ascii_start();
        self.rest = self.rest.split_at_checked(word.len()).filter(|(next, _)| next.eq_ignore_ascii_case(word))?.1;
        self.json.extend_from_slice(word);
        Some(())
    }

    fn value(&mut self, shape: &Shape, is_key: bool) -> Option<()> {
        if self.copy(b"null").is_some() {
            return Some(());
        }
        match shape {
            Shape::Text(leaf) => serde_json::to_writer(&mut self.json, &(self.string)(*leaf, &mut self.rest)?).ok(),
            Shape::Scalar => self.scalar(is_key),
            Shape::Array(element) => self.list(b"[", b"]", |this| this.value(element, false)),
            Shape::Map(key, value) => self.list(b"{", b"}", |this| this.member(key, value)),
            Shape::Struct(fields) => {
                let mut fields = fields.iter();
                self.list(b"{", b"}", |this| this.member(&Shape::Scalar, fields.next()?))
            }
        }
    }

    fn member(&mut self, key: &Shape, value: &Shape) -> Option<()> {
        self.value(key, true)?;
        self.copy(b":")?;
        self.value(value, false)
    }

    fn scalar(&mut self, is_key: bool) -> Option<()> {
        if self.rest.starts_with(b"\"") {
            return serde_json::to_writer(&mut self.json, &json_string(&mut self.rest)?).ok();
        }
        let ends: &[u8] = if is_key { b":" } else { b",]}" };
        let word = &self.rest[..self.rest.iter().position(|byte| ends.contains(byte))?];
        if !is_key && serde_json::from_slice::<serde::de::IgnoredAny>(word).is_ok() {
            return self.copy(word);
        }
        self.rest = &self.rest[word.len()..];
        serde_json::to_writer(&mut self.json, std::str::from_utf8(word).ok()?).ok()
    }

    fn list(&mut self, open: &[u8], close: &[u8], mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        self.copy(open)?;
        if self.copy(close).is_some() {
            return Some(());
        }
        loop {
            item(self)?;
            if self.copy(b",").is_none() {
                return self.copy(close);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_resolves_ambiguous_text_and_must_agree_with_it() {
        let shape = Shape::parse("ARRAY<VARCHAR(9)>").unwrap();
        let decode = |hex: &str| shape.decode_unescaped(br#"["a", "b"]"#, &[Some(hex.as_bytes())]);
        let (one, two) = (decode(r#"["61222C202262"]"#).unwrap(), decode(r#"["61", "62"]"#).unwrap());
        assert_eq!(one.json, br#"["a\", \"b"]"#);
        assert_eq!(two.json, br#"["a","b"]"#);
        assert_eq!(shape.decode_escaped(&one.json).unwrap().strings, one.strings);
        assert_ne!(one.strings, two.strings);
        for wrong in [r#"["61"]"#, r#"["61", "63"]"#, r#"["61", "62", ""]"#, r#"["6"]"#] {
            assert!(decode(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn keys_and_special_numbers_are_quoted() {
        let shape = Shape::parse("map<int,struct<`text`:array<double>,d:decimal(9,2)>>").unwrap();
        assert!(shape.hex_selects("c").is_empty());
        let decoded = shape.decode_escaped(br#"{1:{"text":[NaN, 1e300], "d":null}}"#).unwrap();
        assert_eq!(decoded.json, br#"{"1":{"text":["NaN",1e300],"d":null}}"#);
    }
}

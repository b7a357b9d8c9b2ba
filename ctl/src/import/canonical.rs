//! Hashes of values that do not depend on how a server prints them: `1.50` is `1.5`, and `{"a": 1}` is `{"a":1}`.
//!
//! Text that does not parse as its column's [`Kind`] is hashed byte by byte, so it equals only itself. No I/O.

use twox_hash::XxHash64;

/// How a column's text values are normalized for comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Integers and decimals.
    Number,
    Float,
    Double,
    /// Dates and timestamps.
    Time,
    Json,
    /// ARRAY, MAP and STRUCT.
    Nested,
    /// Text and binary values, compared byte by byte.
    Bytes,
}

/// Maximum JSON nesting depth. A deeper document is compared as text.
const MAX_DEPTH: usize = 128;

/// Mixed into a hash, so that values of different types hash differently.
#[derive(Clone, Copy)]
enum Tag {
    Null = 1,
    Bytes,
    Number,
    Float,
    Word,
    Array,
    Object,
}

/// The hash of a value; `None` is NULL.
pub(super) fn hash(kind: Kind, value: Option<&[u8]>) -> u64 {
    let Some(text) = value else { return mix(Tag::Null as u64, 0) };
    let parsed = match kind {
        Kind::Number => number(text),
        Kind::Float => parse::<f32>(text).map(|value| float(value.into())),
        Kind::Double => parse::<f64>(text).map(float),
        Kind::Time => Some(bytes(without_trailing_zeros(text))),
        Kind::Json | Kind::Nested => Document { rest: text, kind }.whole(),
        Kind::Bytes => None,
    };
    parsed.unwrap_or_else(|| bytes(text))
}

/// Combine two hashes; their order matters. The finalizer is that of SplitMix64.
pub(super) fn mix(state: u64, value: u64) -> u64 {
    let mut mixed = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(value);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn bytes(text: &[u8]) -> u64 {
    XxHash64::oneshot(Tag::Bytes as u64, text)
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn float(value: f64) -> u64 {
    mix(Tag::Float as u64, if value.is_nan() { f64::NAN.to_bits() } else { value.to_bits() })
}

fn without_trailing_zeros(mut text: &[u8]) -> &[u8] {
    if !text.contains(&b'.') {
        return text;
    }
    while let [rest @ .., b'0'] = text {
        text = rest;
    }
    text.strip_suffix(b".").unwrap_or(text)
}

/// Hashes a decimal number of any length by its sign, significant digits and exponent.
fn number(text: &[u8]) -> Option<u64> {
    const MULTIPLIER: u64 = 0x0000_0100_0000_01b3;
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (mut digits, mut zeros, mut exponent) = (None::<u64>, 0_i64, 0_i64);
    let (mut in_fraction, mut has_digit) = (false, false);
    for (at, byte) in unsigned.iter().enumerate() {
        match byte {
            b'.' if !in_fraction => {
                in_fraction = true;
                continue;
            }
            b'e' | b'E' => {
                exponent += i64::from(parse::<i32>(&unsigned[at + 1..])?);
                break;
            }
            b'0' => zeros += 1,
            b'1'..=b'9' => {
                // Zeros are hashed only when they lie between non-zero digits.
                let before = digits.map_or(0, |digits| digits.wrapping_add((zeros as u64) << 8));
                digits = Some(before.wrapping_mul(MULTIPLIER).wrapping_add(u64::from(*byte)).wrapping_mul(MULTIPLIER));
                zeros = 0;
            }
            _ => return None,
        }
        has_digit = true;
        exponent -= i64::from(in_fraction);
    }
    let sign_and_scale = ((exponent + zeros) << 1) as u64 | u64::from(unsigned.len() < text.len());
    has_digit.then(|| mix(Tag::Number as u64, digits.map_or(0, |digits| mix(digits, sign_and_scale))))
}

/// Decodes a JSON string that may contain raw control characters: StarRocks escapes only `\` and `"`.
fn unescape(quoted: &[u8]) -> Option<String> {
    let mut json = Vec::with_capacity(quoted.len());
    for byte in quoted {
        match byte {
            0..0x20 => json.extend(format!("\\u{byte:04x}").bytes()),
            _ => json.push(*byte),
        }
    }
    serde_json::from_slice(&json).ok()
}

/// A hashing parser for JSON, and for the JSON-like text of nested values, in which keys and dates may lack quotes.
struct Document<'a> {
    rest: &'a [u8],
    kind: Kind,
}

impl<'a> Document<'a> {
    fn whole(mut self) -> Option<u64> {
        self.value(0).filter(|_| self.rest.trim_ascii().is_empty())
    }

    fn eat(&mut self, byte: u8) -> bool {
        let after = self.rest.trim_ascii_start().strip_prefix(&[byte]);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn value(&mut self, depth: usize) -> Option<u64> {
        if depth > MAX_DEPTH {
            return None;
        }
        if self.eat(b'[') {
            return self.list(Tag::Array, b']', |this, state| Some(mix(state, this.value(depth + 1)?)));
        }
        if self.eat(b'{') {
            // Sum the members' hashes, because their order does not matter.
            return self.list(Tag::Object, b'}', |this, state| {
                let key = this.string().or_else(|| this.word(b":").map(bytes))?;
                this.eat(b':').then_some(())?;
                Some(state.wrapping_add(mix(key, this.value(depth + 1)?)))
            });
        }
        if let Some(string) = self.string() {
            return Some(string);
        }
        let word = match (self.word(b",]}")?, self.kind) {
            (b"true", Kind::Nested) => b"1".as_slice(),
            (b"false", Kind::Nested) => b"0".as_slice(),
            (word, _) => word,
        };
        let is_keyword = matches!(word, b"null" | b"true" | b"false");
        Some(if is_keyword { mix(Tag::Word as u64, bytes(word)) } else { number(word).unwrap_or_else(|| bytes(word)) })
    }

    fn list(&mut self, tag: Tag, end: u8, mut item: impl FnMut(&mut Self, u64) -> Option<u64>) -> Option<u64> {
        let mut state = 0;
        if !self.eat(end) {
            state = item(self, state)?;
            while self.eat(b',') {
                state = item(self, state)?;
            }
            self.eat(end).then_some(())?;
        }
        Some(mix(tag as u64, state))
    }

    /// Consumes the next quoted string, if any, and returns its hash.
    fn string(&mut self) -> Option<u64> {
        let text = self.rest.trim_ascii_start();
        text.starts_with(b"\"").then_some(())?;
        let (mut at, mut escaped) = (1, false);
        while *text.get(at)? != b'"' {
            escaped |= text[at] == b'\\';
            at += if text[at] == b'\\' { 2 } else { 1 };
        }
        self.rest = &text[at + 1..];
        let decoded = escaped.then(|| unescape(&text[..=at])).flatten();
        Some(bytes(decoded.as_ref().map_or(&text[1..at], String::as_bytes)))
    }

    /// Consumes and returns the unquoted text before the first byte that is in `ends`.
    fn word(&mut self, ends: &[u8]) -> Option<&'a [u8]> {
        let length = self.rest.iter().position(|byte| ends.contains(byte)).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(length);
        self.rest = rest;
        Some(word.trim_ascii()).filter(|word| !word.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that the texts in a group hash equally, and differently from NULL and from every other group.
    fn check(kind: Kind, groups: &[&[&str]]) {
        let mut seen = std::collections::HashSet::from([hash(kind, None)]);
        for group in groups {
            let first = hash(kind, Some(group[0].as_bytes()));
            assert!(seen.insert(first), "{kind:?} {group:?} equals an earlier value");
            for text in *group {
                assert_eq!(hash(kind, Some(text.as_bytes())), first, "{kind:?} {text}");
            }
        }
    }

    #[test]
    fn numbers_are_equal_by_value() {
        let (long, next) = ("12345678901234567890123456789012345678", "12345678901234567890123456789012345679");
        check(Kind::Number, &[&["0", "0000", "-0.00"], &["1.5", "001.500", "15e-1"], &["-1.5"], &[long], &[next]]);
        check(Kind::Number, &[&["100", "1E2", "100.0"], &["1"], &["101"], &["11"], &["1001"], &[".01"], &[""], &["-"]]);
        check(Kind::Float, &[&["1.2345678", "1.2345677614212036"], &["1.23457"], &["nan", "NaN"], &["inf"]]);
        check(Kind::Double, &[&["1e21", "1e+21", "1000000000000000000000"], &["0.1"], &["0.10000000000000002"]]);
    }

    #[test]
    fn no_two_small_numbers_collide() {
        let texts = (0..200_000).map(|cents| format!("{}.{:02}", cents / 100, cents % 100));
        let hashes: std::collections::HashSet<u64> = texts.map(|text| number(text.as_bytes()).unwrap()).collect();
        assert_eq!(hashes.len(), 200_000);
    }

    #[test]
    fn text_is_exact_and_timestamps_ignore_padding() {
        check(Kind::Bytes, &[&[""], &["\\N"], &["NULL"], &["a"], &["a "], &["A"], &["1.0"], &["1"]]);
        let whole = ["2024-01-10 00:00:10", "2024-01-10 00:00:10.000"];
        check(Kind::Time, &[&whole, &["2024-01-10 00:00:10.5", "2024-01-10 00:00:10.500"], &["2024-01-10 00:00:01"]]);
    }

    #[test]
    fn documents_ignore_layout_but_not_content() {
        let object = [r#"{"a":1,"b":[1.0,"é/"]}"#, r#" { "b" : [1, "\u00e9\/"], "a" : 1 } "#];
        check(Kind::Json, &[&object, &["[1,2]"], &["[2,1]"], &["[[1],2]"], &["[]"], &["{}"], &["[1,2"], &["[1,]"]]);
        check(Kind::Json, &[&["null"], &["\"null\""], &["true"], &["1"], &["\"1\""], &["\"a\\"], &[r#"{"a":{}}"#]]);
        check(
            Kind::Json,
            &[&[r#"{"a":1,"b":2}"#], &[r#"{"a":2,"b":1}"#], &["9007199254740993"], &["9007199254740992"]],
        );
        check(Kind::Nested, &[&["[true, false]", "[1,0]"], &["{1:2024-01-01}", r#"{"1": "2024-01-01"}"#], &["[null]"]]);
        check(Kind::Json, &[&["[".repeat(100_000).as_str()], &["["]]);
    }
}

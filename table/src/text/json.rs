//! The values of JSON and VARIANT columns: valid JSON without insignificant whitespace.
//!
//! Numbers, escapes and the order of keys stay as written, so no digit is lost.

use super::Misfit;
use crate::types::ColumnType;

/// Validate and compact a JSON or VARIANT value. VARIANT stores non-JSON text as a JSON string, as Doris does.
pub(crate) fn normalize(kind: ColumnType, text: &[u8]) -> Result<Vec<u8>, Misfit> {
    let string = std::str::from_utf8(text).map_err(|_| Misfit::Encoding)?;
    if serde_json::from_str::<serde::de::IgnoredAny>(string).is_ok() {
        return Ok(compact(text));
    }
    match kind {
        ColumnType::Variant => Ok(serde_json::Value::from(string).to_string().into_bytes()),
        _ => Err(Misfit::Value),
    }
}

fn compact(json: &[u8]) -> Vec<u8> {
    let (mut in_string, mut escaped) = (false, false);
    let keep = |byte: &u8| {
        in_string ^= *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        in_string || !byte.is_ascii_whitespace()
    };
    json.iter().copied().filter(keep).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whitespace_outside_strings_changes() {
        let text = br#" { "b \" c\\" : [1.10, 123456789012345678901234567890 ], "a": null } "#;
        let stored = br#"{"b \" c\\":[1.10,123456789012345678901234567890],"a":null}"#;
        assert_eq!(normalize(ColumnType::Json, text).unwrap(), stored);
        for bad in ["", "{", "a b", "1 2", "{'a':1}"] {
            assert_eq!(normalize(ColumnType::Json, bad.as_bytes()), Err(Misfit::Value), "{bad}");
        }
        assert_eq!(normalize(ColumnType::Variant, b"a b").unwrap(), br#""a b""#);
    }
}

//! `json_extract(text, path)` and `json_unquote(text)`, which implement `->` and `->>`. No I/O.
//!
//! JSON is stored as text. Invalid JSON or a missing path gives NULL, so one bad row does not fail a query.

use super::times::shaped;
use crate::errors::to_engine;
use coffer_stdx::Error;
use datafusion::arrow::array::{Array, AsArray, StringArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use serde_json::Value;
use std::sync::Arc;

const INVALID_PATH: u16 = 3143;

pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    let signature = Signature::user_defined(Volatility::Immutable);
    [Operation::Extract, Operation::Unquote]
        .map(|what| ScalarUDF::from(Json { what, signature: signature.clone() }))
        .into_iter()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operation {
    Extract,
    Unquote,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Json {
    what: Operation,
    signature: Signature,
}

impl ScalarUDFImpl for Json {
    fn name(&self) -> &'static str {
        match self.what {
            Operation::Extract => "json_extract",
            Operation::Unquote => "json_unquote",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match (self.what, types.len()) {
            (Operation::Extract, 2) | (Operation::Unquote, 1) => Ok(vec![DataType::Utf8; types.len()]),
            (_, given) => plan_err!("{}() does not take {given} arguments", self.name()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let texts: StringArray = match &arrays[..] {
            [text] => text.as_string::<i32>().iter().map(|text| text.map(unquoted)).collect(),
            [text, path] => {
                let path = path.as_string::<i32>();
                let mut last: Option<(&str, Vec<Step>)> = None;
                let mut extract = |(row, text): (usize, Option<&str>)| {
                    if path.is_null(row) {
                        return Ok(None);
                    }
                    let wanted = path.value(row);
                    if last.as_ref().is_none_or(|(known, _)| *known != wanted) {
                        last = Some((wanted, steps(wanted).map_err(to_engine)?));
                    }
                    let steps = last.as_ref().map_or(&[][..], |(_, steps)| steps);
                    Ok(text.and_then(|text| extracted(text, steps)))
                };
                text.as_string::<i32>().iter().enumerate().map(&mut extract).collect::<Result<_>>()?
            }
            _ => return internal_err!("{}() with {} arguments", self.name(), arrays.len()),
        };
        shaped(&args.args, Arc::new(texts))
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Member(String),
    Element(usize),
}

/// Parses a path such as `$.name."other name"[0]`.
fn steps(path: &str) -> coffer_stdx::Result<Vec<Step>> {
    let wrong = || {
        let text =
            format!("Invalid JSON path expression '{path}': write it as $.name.\"other name\"[0]; no * is supported");
        Error::invalid(text).numbered(INVALID_PATH)
    };
    let mut left = path.trim().strip_prefix('$').ok_or_else(wrong)?;
    let mut found = Vec::new();
    while !left.is_empty() {
        let (step, rest) = if let Some(rest) = left.strip_prefix(".\"") {
            let (name, rest) = rest.split_once('"').ok_or_else(wrong)?;
            (Step::Member(name.to_owned()), rest)
        } else if let Some(rest) = left.strip_prefix('.') {
            let (name, rest) = rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()));
            if name.is_empty() || name.contains(['*', ' ', '"']) {
                return Err(wrong());
            }
            (Step::Member(name.to_owned()), rest)
        } else {
            let (number, rest) = left.strip_prefix('[').and_then(|rest| rest.split_once(']')).ok_or_else(wrong)?;
            (Step::Element(number.trim().parse().map_err(|_| wrong())?), rest)
        };
        found.push(step);
        left = rest;
    }
    Ok(found)
}

fn extracted(text: &str, steps: &[Step]) -> Option<String> {
    let whole: Value = serde_json::from_str(text).ok()?;
    let mut value = &whole;
    for step in steps {
        value = match (step, value) {
            (Step::Member(name), Value::Object(members)) => members.get(name)?,
            (Step::Element(at), Value::Array(elements)) => elements.get(*at)?,
            // A value that is not an array counts as an array of one element.
            (Step::Element(0), other) => other,
            _ => return None,
        };
    }
    let mut out = String::new();
    write(value, &mut out);
    Some(out)
}

/// Writes JSON as MySQL does: a space after each separator, and shorter keys first.
fn write(value: &Value, out: &mut String) {
    match value {
        Value::Array(elements) => {
            out.push('[');
            for (at, element) in elements.iter().enumerate() {
                out.push_str(if at == 0 { "" } else { ", " });
                write(element, out);
            }
            out.push(']');
        }
        Value::Object(members) => {
            let mut members: Vec<(&String, &Value)> = members.iter().collect();
            members.sort_by_key(|(name, _)| (name.len(), *name));
            out.push('{');
            for (at, (name, member)) in members.into_iter().enumerate() {
                out.push_str(if at == 0 { "" } else { ", " });
                out.push_str(&Value::from(name.as_str()).to_string());
                out.push_str(": ");
                write(member, out);
            }
            out.push('}');
        }
        plain => out.push_str(&plain.to_string()),
    }
}

/// Unquotes a JSON string. Any other text is returned unchanged.
fn unquoted(text: &str) -> String {
    let quoted = text.starts_with('"').then(|| serde_json::from_str::<String>(text).ok());
    quoted.flatten().unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_select_parts_of_a_document() {
        let text = r#"{"name": "a \"b\"", "n": {"x y": [1, 2.5, {"k": null}]}, "long": true, "e": "é"}"#;
        for (path, expected) in [
            ("$.name", Some(r#""a \"b\"""#)),
            ("$.n.\"x y\"[1]", Some("2.5")),
            ("$.n", Some(r#"{"x y": [1, 2.5, {"k": null}]}"#)),
            ("$.n.\"x y\"[2].k", Some("null")),
            ("$.long[0]", Some("true")),
            ("$.e", Some("\"é\"")),
            ("$.n.\"x y\"[9]", None),
            ("$.long.x", None),
            ("$[1]", None),
        ] {
            assert_eq!(extracted(text, &steps(path).unwrap()).as_deref(), expected, "{path}");
        }
        assert_eq!(extracted("{\"bbb\":1,\"a\":2}", &[]).as_deref(), Some("{\"a\": 2, \"bbb\": 1}"));
        assert_eq!(extracted("no json", &[]), None);
        for path in ["name", "$.", "$x", "$.a[", "$.a[x]", "$.*", "$.a[*]", "$.\"a"] {
            let error = steps(path).unwrap_err();
            assert!(error.number() == INVALID_PATH && error.message().contains(path), "{path}");
        }
    }

    #[test]
    fn strings_are_unquoted() {
        for (text, expected) in [(r#""a\nb""#, "a\nb"), ("a", "a"), ("\"a", "\"a"), ("1", "1"), ("[\"a\"]", "[\"a\"]")]
        {
            assert_eq!(unquoted(text), expected);
        }
    }
}

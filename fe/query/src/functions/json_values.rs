//! Functions of whole JSON documents, and conversion to JSON. A document is held as text; invalid text gives NULL. Pure.

use super::scalar::Definition;
use super::scalar::Parameter::{Any, Text};
use crate::column_types;
use coffer_table::ColumnType;
use coffer_table::nested::format_json;
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Int32Array, ListBuilder, StringArray, StringBuilder,
};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) static FUNCTIONS: [Definition; 8] = [
    Definition { name: "json_valid", parameters: &[Text], arity: 1..=1, returns: |_| DataType::Boolean, kernel: valid },
    Definition { name: "json_length", parameters: &[Text], arity: 1..=1, returns: |_| DataType::Int32, kernel: length },
    Definition { name: "json_type", parameters: &[Text], arity: 1..=1, returns: |_| DataType::Utf8, kernel: kind },
    Definition {
        name: "json_keys",
        parameters: &[Text],
        arity: 1..=1,
        returns: |_| DataType::new_list(DataType::Utf8, true),
        kernel: keys,
    },
    Definition {
        name: "json_contains",
        parameters: &[Text],
        arity: 2..=2,
        returns: |_| DataType::Boolean,
        kernel: contain,
    },
    Definition {
        name: "to_json",
        parameters: &[Any],
        arity: 1..=1,
        returns: |_| DataType::Utf8,
        kernel: |args| encode(&args[0]),
    },
    Definition {
        name: "parse_json",
        parameters: &[Any],
        arity: 1..=1,
        returns: |_| DataType::Utf8,
        kernel: |args| parse(&args[0], true),
    },
    Definition {
        name: "try_parse_json",
        parameters: &[Any],
        arity: 1..=1,
        returns: |_| DataType::Utf8,
        kernel: |args| parse(&args[0], false),
    },
];

fn documents(texts: &ArrayRef) -> impl Iterator<Item = Option<Value>> {
    texts.as_string::<i32>().iter().map(|text| serde_json::from_str(text?).ok())
}

fn is_valid(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok()
}

fn valid(args: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(Arc::new(args[0].as_string::<i32>().iter().map(|text| text.map(is_valid)).collect::<BooleanArray>()))
}

fn length(args: &[ArrayRef]) -> Result<ArrayRef> {
    let lengths = documents(&args[0]).map(|document| match document? {
        Value::Array(elements) => elements.len().try_into().ok(),
        Value::Object(members) => members.len().try_into().ok(),
        _ => Some(1),
    });
    Ok(Arc::new(lengths.collect::<Int32Array>()))
}

fn kind(args: &[ArrayRef]) -> Result<ArrayRef> {
    let name = |document: Value| match document {
        Value::Null => "NULL",
        Value::Bool(_) => "BOOLEAN",
        Value::Number(number) if number.is_f64() => "DOUBLE",
        Value::Number(_) => "INTEGER",
        Value::String(_) => "STRING",
        Value::Array(_) => "ARRAY",
        Value::Object(_) => "OBJECT",
    };
    Ok(Arc::new(documents(&args[0]).map(|document| document.map(name)).collect::<StringArray>()))
}

fn keys(args: &[ArrayRef]) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    for document in documents(&args[0]) {
        lists.append_option(document.as_ref().and_then(Value::as_object).map(|members| members.keys().map(Some)));
    }
    Ok(Arc::new(lists.finish()))
}

fn contain(args: &[ArrayRef]) -> Result<ArrayRef> {
    let rows = documents(&args[0]).zip(documents(&args[1]));
    Ok(Arc::new(rows.map(|(whole, part)| Some(contains(&whole?, &part?))).collect::<BooleanArray>()))
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Array(all), Value::Array(parts)) => parts.iter().all(|part| all.iter().any(|one| contains(one, part))),
        (Value::Array(all), _) => all.iter().any(|one| contains(one, part)),
        (Value::Object(all), Value::Object(parts)) => {
            parts.iter().all(|(name, part)| all.get(name).is_some_and(|one| contains(one, part)))
        }
        (Value::Number(one), Value::Number(other)) if one.is_f64() || other.is_f64() => one.as_f64() == other.as_f64(),
        _ => whole == part,
    }
}

/// `CAST(value AS JSON)`: text is parsed, and other values are encoded.
fn parse(values: &ArrayRef, strict: bool) -> Result<ArrayRef> {
    if values.data_type().is_string() || values.data_type().is_binary() {
        let texts =
            cast_with_options(values, &DataType::Utf8, &CastOptions { safe: !strict, ..CastOptions::default() })?;
        return column_types::parse(texts.as_string(), ColumnType::Json, strict);
    }
    encode(values)
}

fn encode(values: &ArrayRef) -> Result<ArrayRef> {
    let nulls = values.logical_nulls();
    let document = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)).then(|| format_json(values, row));
    Ok(Arc::new((0..values.len()).map(document).collect::<StringArray>()))
}

/// The member `name` of a JSON object, converted to text by [`unwrapped`].
pub(super) fn member(document: &str, name: &str) -> Option<String> {
    unwrapped(serde_json::from_str::<BTreeMap<String, &RawValue>>(document).ok()?.get(name)?)
}

/// The element of a JSON array, converted to text by [`unwrapped`]. `choose` maps the array's length to the index.
pub(super) fn element(document: &str, choose: impl Fn(usize) -> Option<usize>) -> Option<String> {
    let elements: Vec<&RawValue> = serde_json::from_str(document).ok()?;
    unwrapped(elements.get(choose(elements.len())?)?)
}

/// A JSON value as SQL text: strings unquoted, `null` as `None`, the rest verbatim so that numbers keep all digits.
fn unwrapped(value: &RawValue) -> Option<String> {
    serde_json::from_str::<Option<String>>(value.get()).unwrap_or_else(|_| Some(value.get().to_owned()))
}

//! MySQL string functions: `substr`, where a negative start counts from the end, `hex`, and the replacement syntax of
//! `regexp_replace`. No I/O.

use super::times::shaped;
use crate::convert::to_text;
use datafusion::arrow::array::{Array, AsArray, StringArray};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use std::sync::Arc;

pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    [Operation::Substr, Operation::Hex, Operation::Replacement].into_iter().map(function)
}

fn function(what: Operation) -> ScalarUDF {
    let signature = Signature::user_defined(Volatility::Immutable);
    ScalarUDF::from(Text { what, aliases: what.aliases(), signature })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operation {
    Substr,
    Hex,
    Replacement,
}

impl Operation {
    fn aliases(self) -> Vec<String> {
        match self {
            Operation::Substr => vec!["substring".to_owned()],
            Operation::Hex | Operation::Replacement => Vec::new(),
        }
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Text {
    what: Operation,
    aliases: Vec<String>,
    signature: Signature,
}

impl ScalarUDFImpl for Text {
    fn name(&self) -> &'static str {
        match self.what {
            Operation::Substr => "substr",
            Operation::Hex => "hex",
            Operation::Replacement => "regexp_replacement",
        }
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match (self.what, types) {
            (Operation::Substr, [_, _]) => Ok(vec![types[0].clone(), DataType::Int64]),
            (Operation::Substr, [_, _, _]) => Ok(vec![types[0].clone(), DataType::Int64, DataType::Int64]),
            (Operation::Hex, [one]) if one.is_numeric() || *one == DataType::Boolean => Ok(vec![DataType::Int64]),
            (Operation::Hex, [DataType::Binary]) => Ok(vec![DataType::Binary]),
            (Operation::Hex | Operation::Replacement, [_]) => Ok(vec![DataType::Utf8]),
            _ => plan_err!("{}() does not take {} arguments", self.name(), types.len()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let texts: StringArray = match (self.what, &arrays[..]) {
            (Operation::Replacement, [text]) => {
                text.as_string::<i32>().iter().map(|text| text.map(replacement)).collect()
            }
            (Operation::Substr, [text, start, rest @ ..]) => {
                let text = to_text(text, None)?;
                let starts = start.as_primitive::<Int64Type>();
                let lengths = rest.first().map(|lengths| lengths.as_primitive::<Int64Type>());
                let piece = |row: usize| {
                    let length = match lengths {
                        Some(lengths) if lengths.is_null(row) => return None,
                        Some(lengths) => lengths.value(row),
                        None => i64::MAX,
                    };
                    let known = !text.is_null(row) && !starts.is_null(row);
                    known.then(|| part(text.value(row), starts.value(row), length))
                };
                (0..text.len()).map(piece).collect()
            }
            (Operation::Hex, [one]) => match one.data_type() {
                DataType::Int64 => {
                    let numbers = one.as_primitive::<Int64Type>().iter();
                    numbers.map(|number| number.map(|number| format!("{number:X}"))).collect()
                }
                DataType::Binary => one.as_binary::<i32>().iter().map(|bytes| bytes.map(hex::encode_upper)).collect(),
                _ => one.as_string::<i32>().iter().map(|text| text.map(hex::encode_upper)).collect(),
            },
            _ => return internal_err!("{}() with {} arguments", self.name(), arrays.len()),
        };
        shaped(&args.args, Arc::new(texts))
    }
}

/// The substring at `start`, which counts from 1, or from the end if negative. A start of 0 gives an empty string.
fn part(text: &str, start: i64, length: i64) -> String {
    let letters = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    let skip = if start > 0 { start - 1 } else { letters.saturating_add(start) };
    if start == 0 || skip < 0 || length <= 0 {
        return String::new();
    }
    let (skip, length) = (usize::try_from(skip).unwrap_or(usize::MAX), usize::try_from(length).unwrap_or(usize::MAX));
    text.chars().skip(skip).take(length).collect()
}

/// Translates the replacement argument of `regexp_replace` to DataFusion's syntax. In the input, `\0` to `\9` refer to
/// capture groups and `$` is literal.
fn replacement(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let escaped = letter == '\\';
        match if escaped { letters.next() } else { Some(letter) } {
            Some(group @ '0'..='9') if escaped => out.extend(['$', '{', group, '}']),
            Some('$') => out.push_str("$$"),
            // `${-}` names no group, so it expands to nothing and separates the backslash from a following digit.
            Some('\\') => out.push_str("\\${-}"),
            other => out.extend(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn substrings_count_from_either_end() {
        for (start, length, expected) in
            [(1, 2, "gr"), (3, 9, "üße"), (-2, 9, "ße"), (0, 9, ""), (-6, 9, ""), (2, 0, ""), (2, -1, ""), (9, 1, "")]
        {
            assert_eq!(part("grüße", start, length), expected, "{start} {length}");
        }
        assert_eq!(part("abc", i64::MIN, i64::MAX), "");
    }
}

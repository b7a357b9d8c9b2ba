//! Formats array, map and struct literals as the text that a load parses. No I/O.
//!
//! Each element is then parsed as its declared type, whereas the query engine would first coerce all to one type.

use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, UnaryOperator, Value};

/// Formats a constant expression as a value in a load file; `None` if it needs evaluating.
pub(super) fn constant_text(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Value(value) => match &value.value {
            Value::Null => Some("null".to_owned()),
            Value::Boolean(truth) => Some(truth.to_string()),
            Value::Number(digits, _) => Some(canonical_number(digits)),
            Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => Some(quoted(text)),
            _ => None,
        },
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => {
            let is_number = |text: &String| text.starts_with(|first: char| first.is_ascii_digit() || first == '.');
            constant_text(expr).filter(is_number).map(|digits| format!("-{digits}"))
        }
        Expr::Array(array) => constructed("array", array.elem.iter().map(constant_text).collect::<Option<_>>()?),
        Expr::Function(function) => {
            let FunctionArguments::List(list) = &function.args else { return None };
            let part = |argument: &FunctionArg| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(part)) => constant_text(part),
                _ => None,
            };
            constructed(
                &function.name.to_string().to_ascii_lowercase(),
                list.args.iter().map(part).collect::<Option<_>>()?,
            )
        }
        _ => None,
    }
}

/// Spells a decimal literal as its value prints: `007` is `7`, `.50` is `0.50` and `-0` is `0`.
pub(super) fn canonical_number(literal: &str) -> String {
    if literal.contains(['e', 'E']) {
        return literal.to_owned();
    }
    let is_negative = literal.starts_with('-') && literal.contains(|digit| matches!(digit, '1'..='9'));
    let digits = literal.trim_start_matches(['-', '0']).trim_end_matches('.');
    let zero = if digits.is_empty() || digits.starts_with('.') { "0" } else { "" };
    format!("{}{zero}{digits}", if is_negative { "-" } else { "" })
}

fn constructed(function: &str, parts: Vec<String>) -> Option<String> {
    match function {
        "array" => Some(format!("[{}]", parts.join(", "))),
        "struct" => Some(format!("{{{}}}", parts.join(", "))),
        "map" | "named_struct" if parts.len().is_multiple_of(2) => {
            // Quote the keys, so that the text is also valid for a JSON column.
            let entry = |pair: &[String]| match &pair[0] {
                key if key.starts_with('"') || key == "null" => format!("{key}:{}", pair[1]),
                key => format!("{}:{}", quoted(key), pair[1]),
            };
            Some(format!("{{{}}}", parts.chunks(2).map(entry).collect::<Vec<_>>().join(", ")))
        }
        _ => None,
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

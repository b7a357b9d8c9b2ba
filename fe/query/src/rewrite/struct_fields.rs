//! Adds a column type's field names to the positional STRUCT constructors in a value for that column. No I/O.

use super::shapes::{arguments, call};
use coffer_table::ColumnType;
use coffer_table::nested::Container;
use datafusion::sql::sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, Value};

/// Turns `struct(1, 'a')`, also inside other constructors, into `named_struct('x', 1, 'y', 'a')` for a column of this type.
pub fn name_struct_fields(value: &mut Expr, kind: ColumnType) {
    let ColumnType::Nested(nested) = kind else { return };
    let (name, mut parts): (String, Vec<&mut Expr>) = match value {
        Expr::Array(array) => ("array".to_owned(), array.elem.iter_mut().collect()),
        Expr::Function(function) => {
            let name = function.name.to_string().to_ascii_lowercase();
            let parts = arguments(function).into_iter().flatten().filter_map(|argument| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(part)) => Some(part),
                _ => None,
            });
            (name, parts.collect())
        }
        _ => return,
    };
    match (name.as_str(), nested.container()) {
        ("array", Container::Array(element)) => parts.into_iter().for_each(|part| name_struct_fields(part, *element)),
        ("map", Container::Map { value, .. }) => {
            parts.into_iter().skip(1).step_by(2).for_each(|part| name_struct_fields(part, *value));
        }
        ("struct", Container::Struct(fields)) if parts.len() == fields.len() => {
            let named = fields.iter().zip(&mut parts).flat_map(|(field, part)| {
                name_struct_fields(part, field.kind);
                [Expr::Value(Value::SingleQuotedString(field.name.clone()).into()), part.clone()]
            });
            *value = call("named_struct", named.collect());
        }
        _ => {}
    }
}

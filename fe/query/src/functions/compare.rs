//! Comparisons between different types, by MySQL's rules. A literal takes the type of the other operand if that loses
//! nothing, so that the condition can be pushed down. Datetimes are compared in microseconds, because DataFusion's
//! nanoseconds end in the year 2262. A DOUBLE and a decimal are compared as DOUBLEs. No I/O.

use super::casts::{Target, cast_to, kind, resolve};
use super::clocks::{SPAN, span};
use crate::convert::{DATETIME, MAX_FRACTION, datetime_of_number, datetime_of_text, has_date, leading_number};
use coffer_table::calendar::DAY_US;
use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, Result, ScalarValue, plan_err};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, Subquery, lit, when};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;

/// Placeholder name for a subquery's column in the outer schema, where its real name may clash.
const SUBQUERY_COLUMN: &str = "column of the subquery";
/// A hundred years in the number `YYYYMMDDhhmmss`.
const CENTURY: i64 = 1_000_000_000_000;
/// Smaller numbers spell only a date.
const LEAST_WITH_TIME: i64 = 100_000_000;

/// Converts the operands of comparisons that DataFusion would refuse to plan. The operands of all other comparisons are
/// converted later, once their types are final.
#[derive(Debug)]
pub(crate) struct Comparisons;

impl ExprPlanner for Comparisons {
    fn plan_binary_op(&self, mut raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq, Spaceship};
        if matches!(raw.op, Eq | NotEq | Lt | LtEq | Gt | GtEq | Spaceship)
            && comparison_coercion(&kind(&raw.left, schema), &kind(&raw.right, schema)).is_none()
        {
            align([&mut raw.left, &mut raw.right], schema)?;
        }
        Ok(PlannerResult::Original(raw))
    }
}

/// Converts operands that are compared with each other to compatible types.
pub(crate) fn align<'a>(operands: impl IntoIterator<Item = &'a mut Expr>, schema: &DFSchema) -> Result<()> {
    let mut operands: Vec<&mut Expr> = operands.into_iter().collect();
    match operands.iter_mut().map(|expr| tuple(expr)).collect::<Option<Vec<_>>>() {
        Some(tuples) => align_tuples(tuples, schema),
        None => align_scalars(operands, schema),
    }
}

/// Items that are compared with one conversion of a value, each with its position in the original list.
pub(crate) struct Alike {
    pub(crate) value: Expr,
    pub(crate) items: Vec<(usize, Expr)>,
    as_floats: bool,
}

/// Converts `value` and each item as `=` would. One type for all would make `code IN ('A1', 100)` match 'B2', because
/// both texts are 0 as numbers.
pub(crate) fn align_each(value: &Expr, items: Vec<Expr>, schema: &DFSchema) -> Result<Vec<Alike>> {
    let (nulls, typed): (Vec<_>, Vec<_>) =
        items.into_iter().enumerate().partition(|(_, item)| kind(item, schema).is_null());
    let mut groups: Vec<Alike> = Vec::new();
    for (at, mut item) in typed {
        let mut value = value.clone();
        align([&mut value, &mut item], schema)?;
        let as_floats = kind(&value, schema).is_floating() || kind(&item, schema).is_floating();
        // NULL keeps its type beside any item, and the items may have no common one.
        let is_typed = !kind(&value, schema).is_null();
        let fits = |group: &&mut Alike| is_typed || kind(&group.items[0].1, schema) == kind(&item, schema);
        match groups.iter_mut().filter(fits).find(|group| group.as_floats == as_floats && group.value == value) {
            Some(group) => group.items.push((at, item)),
            None => groups.push(Alike { value, items: vec![(at, item)], as_floats }),
        }
    }
    match &mut groups[..] {
        [] => groups.push(Alike { value: value.clone(), items: nulls, as_floats: false }),
        [_, _, ..] if value.is_volatile() => {
            return plan_err!("cannot compare a random value with a list that mixes types: give the items one type");
        }
        [first, ..] => first.items.extend(nulls),
    }
    Ok(groups)
}

/// Splits an IN list into one for each type of comparison.
pub(crate) fn align_list(list: InList, schema: &DFSchema) -> Result<Expr> {
    let test =
        |group: Alike| group.value.in_list(group.items.into_iter().map(|(_, item)| item).collect(), list.negated);
    let tests = align_each(&list.expr, list.list, schema)?.into_iter().map(test);
    Ok(tests.reduce(if list.negated { Expr::and } else { Expr::or }).unwrap_or_else(|| lit(list.negated)))
}

/// Converts a value and the single column of the subquery that it is compared with to compatible types.
pub(crate) fn align_with_subquery(value: &mut Expr, rows: &mut Subquery, schema: &DFSchema) -> Result<()> {
    let [field] = &rows.subquery.schema().fields()[..] else { return Ok(()) };
    if kind(value, schema) == *field.data_type() {
        return Ok(());
    }
    let renamed = vec![field.as_ref().clone().with_name(SUBQUERY_COLUMN)];
    let both = schema.join(&DFSchema::from_unqualified_fields(renamed.into(), HashMap::new())?)?;
    let placeholder = Expr::Column(Column::new_unqualified(SUBQUERY_COLUMN));
    let mut converted = placeholder.clone();
    align([value, &mut converted], &both)?;
    let column = Expr::from(rows.subquery.schema().qualified_field(0));
    let converted = converted.transform_up(|part| {
        Ok(if part == placeholder { Transformed::yes(column.clone()) } else { Transformed::no(part) })
    })?;
    rows.subquery = Arc::new(project(rows.subquery.as_ref().clone(), |_, _| converted.data.clone())?);
    Ok(())
}

/// The members of `expr` if it is a tuple such as `(a, b)`.
fn tuple(expr: &mut Expr) -> Option<&mut Vec<Expr>> {
    match expr {
        Expr::ScalarFunction(call) if call.func.name() == "struct" => Some(&mut call.args),
        _ => None,
    }
}

fn align_tuples(mut tuples: Vec<&mut Vec<Expr>>, schema: &DFSchema) -> Result<()> {
    let width = tuples.iter().map(|members| members.len()).min().unwrap_or(0);
    (0..width).try_for_each(|at| {
        let members: Vec<&mut Expr> = tuples.iter_mut().map(|members| &mut members[at]).collect();
        align(members, schema)
    })
}

fn align_scalars(operands: Vec<&mut Expr>, schema: &DFSchema) -> Result<()> {
    let mut operands: Vec<_> = operands.into_iter().map(|expr| (kind(expr, schema), expr)).collect();
    let typed = operands.iter().filter(|(kind, _)| !kind.is_null());
    let leader = typed.min_by_key(|(kind, expr)| (expr.as_literal().is_some(), kind.is_string()));
    let Some(leader) = leader.map(|(kind, _)| kind.clone()) else { return Ok(()) };
    for (kind, expr) in &mut operands {
        if let Some(value) = expr.as_literal().map(|value| literal(value, &leader)).transpose()?.flatten() {
            (*kind, **expr) = (value.data_type(), lit(value));
        }
    }
    let any = |test: fn(&DataType) -> bool| operands.iter().any(|(kind, _)| test(kind));
    let (text, number, date) = (any(DataType::is_string), any(DataType::is_numeric), any(has_date));
    let (boolean, time) = (any(|kind| *kind == DataType::Boolean), any(|kind| matches!(kind, DataType::Timestamp(..))));
    let double = any(DataType::is_floating)
        || (text && number && !operands.iter().any(|(kind, expr)| is_wide_integer(expr, kind)));
    let widest = any(
        |kind| matches!(kind, DataType::Decimal128(precision, scale) if i16::from(*precision) - i16::from(*scale) > 20),
    );
    let exact = Target::Exact(if widest { DECIMAL256_MAX_PRECISION } else { DECIMAL128_MAX_PRECISION });
    for (kind, expr) in operands {
        let value = take(expr);
        *expr = if double && !kind.is_floating() && !is_exact_as_float(&value) {
            cast_to(resolve(value, Target::Number(0), schema), &DataType::Float64, schema)
        } else if date && (number || boolean) {
            datetime_digits(value, &kind, schema)?
        } else if text && number && !double {
            let value = if kind.is_string() { resolve(value, exact, schema) } else { value };
            cast_to(value, &exact.result(&kind), schema)
        } else if time || (date && text) {
            cast_to(value, &DATETIME, schema)
        } else if number && kind == DataType::Boolean {
            cast_to(value, &DataType::Int64, schema)
        } else if boolean && !number && kind.is_string() {
            cast_to(value, &DataType::Boolean, schema)
        } else {
            value
        };
    }
    Ok(())
}

/// Converts a date, or a number that spells one, to `YYYYMMDDhhmmss`, so that 20240305 equals that day's midnight.
/// Other numbers are unchanged.
fn datetime_digits(value: Expr, kind: &DataType, schema: &DFSchema) -> Result<Expr> {
    let number = |value: Expr| resolve(value, Target::Number(0), schema);
    let digits = |value: Expr, fraction: u8| number(resolve(value, Target::DateTime(Some(fraction)), schema));
    match kind {
        DataType::Date32 => Ok(digits(value, 0)),
        // Types are not final yet, so an apparent integer may turn out to have a fraction.
        _ if kind.is_numeric() => {
            let (rounded, value) = (digits(value.clone(), MAX_FRACTION), number(value));
            let from = |least: i64| value.clone().gt_eq(lit(least));
            // A number with a time lacks at most its century. Adding that keeps digits beyond microseconds.
            when(rounded.clone().is_null().or(from(CENTURY)), value.clone())
                .when(from(CENTURY / 100 * 70), value.clone() + lit(19 * CENTURY))
                .when(from(LEAST_WITH_TIME), value.clone() + lit(20 * CENTURY))
                .otherwise(rounded)
        }
        _ => Ok(number(value)),
    }
}

/// Whether this is an integer that DOUBLE may not hold exactly. Text is compared with such a value as a decimal.
fn is_wide_integer(expr: &Expr, kind: &DataType) -> bool {
    match expr {
        Expr::Literal(ScalarValue::Int64(Some(number)), _) => number.unsigned_abs() >= 1 << f64::MANTISSA_DIGITS,
        _ => matches!(kind, DataType::Int64 | DataType::UInt64 | DataType::Decimal128(16.., 0)),
    }
}

/// Whether `expr` is an integer literal that FLOAT represents exactly.
fn is_exact_as_float(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(ScalarValue::Int64(Some(number)), _) if number.unsigned_abs() <= 1 << f32::MANTISSA_DIGITS)
}

/// Converts a literal for comparison with a value of type `other`.
fn literal(value: &ScalarValue, other: &DataType) -> Result<Option<ScalarValue>> {
    let dated = |micros: i64| match other {
        DataType::Date32 if micros % DAY_US == 0 => ScalarValue::Date32(i32::try_from(micros / DAY_US).ok()),
        _ => ScalarValue::TimestampMicrosecond(Some(micros), None),
    };
    if let (ScalarValue::Int64(Some(number)), true) = (value, has_date(other)) {
        return Ok(datetime_of_number(&number.to_string()).map(dated));
    }
    let Some(text) = value.try_as_str().flatten() else { return Ok(None) };
    Ok(match other {
        _ if has_date(other) => match datetime_of_text(text) {
            Some(micros) => Some(dated(micros)),
            None => return plan_err!("cannot compare a date with '{text}': write a valid 'YYYY-MM-DD [hh:mm:ss]'"),
        },
        &SPAN => span(text).map(|micros| ScalarValue::DurationMicrosecond(Some(micros))),
        DataType::Boolean => Some(value.cast_to(other).unwrap_or_else(|_| number(text))),
        DataType::Float32 if (leading_number(text) as f32).is_infinite() => Some(leading_number(text).into()),
        _ if other.is_floating() => Some(value.cast_to(other).unwrap_or_else(|_| number(text))),
        _ if other.is_numeric() => Some(number(text)),
        _ => None,
    })
}

/// Parses a quoted number, exactly if possible.
fn number(text: &str) -> ScalarValue {
    let (whole, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let precision = whole.trim_start_matches(['-', '+']).len() + fraction.len();
    match (whole.parse::<i64>(), format!("{whole}{fraction}").parse::<i128>()) {
        (Ok(integer), _) if fraction.is_empty() => integer.into(),
        (_, Ok(digits)) if precision <= DECIMAL128_MAX_PRECISION.into() => {
            ScalarValue::Decimal128(Some(digits), precision as u8, fraction.len() as i8)
        }
        _ => leading_number(text).into(),
    }
}

/// Projects a plan through `convert`, keeping the column names.
pub(crate) fn project(plan: LogicalPlan, convert: impl Fn(usize, Expr) -> Expr) -> Result<LogicalPlan> {
    let columns = plan.schema().columns().into_iter().enumerate();
    let columns = columns.map(|(at, column)| match convert(at, Expr::Column(column.clone())) {
        same @ Expr::Column(_) => same,
        converted => converted.alias_qualified(column.relation, column.name),
    });
    let columns: Vec<Expr> = columns.collect();
    if columns.iter().all(|column| matches!(column, Expr::Column(_))) {
        return Ok(plan);
    }
    Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)
}

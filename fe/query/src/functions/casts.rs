//! Type conversions as expressions. [`Conversion`] is a function that accepts any type, so that a statement can be
//! planned before its types are final. [`resolve`] later omits each conversion that changes nothing, which keeps
//! conditions on plain columns usable for pushdown and pruning. No I/O.

use super::clocks::times_of_day;
use super::integers;
use super::rounding::INTEGER_PART;
use super::scalar::Parameter;
use super::times::shaped;
use crate::column_types::{self, nested_type};
use crate::convert::{self, DATETIME, EXACT_SCALE, MAX_FRACTION, has_date, number_type};
use crate::encode::{FRACTION, declared_fraction};
use coffer_table::ColumnType;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::{cast as cast_array, cast_with_options};
use datafusion::arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Field, FieldRef, TimeUnit};
use datafusion::common::format::DEFAULT_CAST_OPTIONS;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, cast, lit, try_cast,
};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Target {
    /// Text, with this many fractional digits for a DATETIME.
    Text(Option<u8>),
    /// Text, unless the value is binary.
    TextOrBytes,
    /// An operand of arithmetic, with this many fractional digits for a DATETIME.
    Number(u8),
    /// Text as a decimal of this precision, to be compared with integers that DOUBLE cannot hold.
    Exact(u8),
    /// An operand of a bit operator.
    Bits,
    Condition,
    Date,
    /// A time of day.
    Time,
    /// DATETIME(n), or with `None` a DATETIME whose fractional digits are not declared.
    DateTime(Option<u8>),
    /// A value of `kind`, parsed from text as in a load. Invalid text is an error if `strict`, else NULL. So is a
    /// DOUBLE that is too large for FLOAT.
    Parsed {
        kind: ColumnType,
        strict: bool,
    },
}

impl Target {
    pub(crate) fn name(self) -> String {
        match self {
            Target::Text(_) => "as_text".to_owned(),
            Target::TextOrBytes => "as_text_or_bytes".to_owned(),
            Target::Number(_) => "as_number".to_owned(),
            Target::Exact(_) => "as_exact".to_owned(),
            Target::Bits => "as_bits".to_owned(),
            Target::Condition => "as_condition".to_owned(),
            Target::Parsed { .. } => "as_parsed".to_owned(),
            Target::Time => "as_time".to_owned(),
            Target::Date => "as_date".to_owned(),
            Target::DateTime(None) => "as_datetime".to_owned(),
            Target::DateTime(Some(digits)) => format!("as_datetime{digits}"),
        }
    }

    pub(crate) fn result(self, source: &DataType) -> DataType {
        match self {
            Target::TextOrBytes if source.is_binary() => source.clone(),
            Target::Text(_) | Target::TextOrBytes if source.is_string() => source.clone(),
            Target::Text(_) | Target::TextOrBytes => DataType::Utf8,
            Target::Exact(digits @ ..=DECIMAL128_MAX_PRECISION) => DataType::Decimal128(digits, EXACT_SCALE),
            Target::Exact(digits) => DataType::Decimal256(digits, EXACT_SCALE),
            Target::Number(fraction) => number_type(source, fraction),
            Target::Bits if *source == DataType::UInt64 => DataType::UInt64,
            Target::Bits => DataType::Int64,
            Target::Condition => DataType::Boolean,
            Target::Time => DataType::Time64(TimeUnit::Microsecond),
            Target::Parsed { kind, .. } => kind.arrow(),
            Target::Date => DataType::Date32,
            Target::DateTime(_) => DATETIME,
        }
    }

    fn function(self) -> ScalarUDF {
        let signature = Signature::any(1, Volatility::Immutable);
        ScalarUDF::from(Conversion { target: self, name: self.name(), signature, named: false })
    }
}

/// The conversions that rewritten statements call by name.
pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    let datetimes = (0..=MAX_FRACTION).map(|digits| Target::DateTime(Some(digits)));
    let others =
        [Target::Text(None), Target::TextOrBytes, Target::Number(0), Target::Bits, Target::Condition, Target::Time];
    datetimes.chain(others).map(Target::function)
}

/// The type of an expression; NULL if it has none, which DataFusion reports later.
pub(crate) fn kind(expr: &Expr, schema: &DFSchema) -> DataType {
    // Integer operator chains are always BIGINT. `get_type` would revisit all operands for each added operator.
    if integers::is_chain(expr) { DataType::Int64 } else { expr.get_type(schema).unwrap_or(DataType::Null) }
}

/// The fractional digits that `expr` has as a DATETIME; `None` if their number is unknown or varies between rows.
pub(crate) fn fraction(expr: &Expr, schema: &DFSchema) -> Option<u8> {
    match kind(expr, schema) {
        DataType::Timestamp(..) => declared_fraction(&expr.to_field(schema).ok()?.1),
        DataType::Decimal128(_, scale) => Some(u8::try_from(scale).ok()?.min(MAX_FRACTION)),
        kind if kind.is_string() || kind.is_floating() => {
            Some(convert::written_fraction(expr.as_literal()?.try_as_str()??))
        }
        _ => Some(0),
    }
}

/// Converts `expr`, whose type is final, to `target`. Returns `expr` itself if the conversion would change nothing.
pub(crate) fn resolve(expr: Expr, target: Target, schema: &DFSchema) -> Expr {
    let source = kind(&expr, schema);
    let digits = if has_date(&source) { fraction(&expr, schema) } else { None };
    let target = match target {
        Target::TextOrBytes if source.is_binary() => return expr,
        Target::Text(None) | Target::TextOrBytes => Target::Text(digits),
        Target::Number(0) => Target::Number(digits.unwrap_or(0)),
        other => other,
    };
    let rounds = matches!(target, Target::DateTime(wanted) if wanted != digits);
    if target.result(&source) == source && !rounds { expr } else { target.function().call(vec![expr]) }
}

/// `CAST(expr AS target)` with MySQL semantics.
pub(crate) fn cast_to(expr: Expr, target: &DataType, schema: &DFSchema) -> Expr {
    lowered(expr, target, schema, true)
}

/// Gives a cast MySQL semantics. Other expressions are unchanged.
pub(crate) fn rewrite(expr: Expr, schema: &DFSchema) -> Expr {
    match expr {
        Expr::Cast(inner) => lowered(*inner.expr, inner.field.data_type(), schema, true),
        Expr::TryCast(inner) => lowered(*inner.expr, inner.field.data_type(), schema, false),
        other => other,
    }
}

/// Applies Coffer's conversion where MySQL differs from Arrow, then Arrow's cast. An invalid value is an error if
/// `strict`.
fn lowered(expr: Expr, target: &DataType, schema: &DFSchema, strict: bool) -> Expr {
    let finish = if strict { cast } else { try_cast };
    // Parse a decimal literal to get the nearest DOUBLE. Arrow divides by a power of ten, which can be less exact.
    if let (Expr::Literal(ScalarValue::Decimal128(Some(digits), _, scale), _), DataType::Float64) = (&expr, target)
        && let Ok(nearest) = format!("{digits}e{}", -i32::from(*scale)).parse::<f64>()
    {
        return lit(nearest);
    }
    let source = kind(&expr, schema);
    let step = match target {
        _ if source.is_null() => None,
        _ if source == *target => return expr,
        _ if source.is_binary() => None,
        _ if target.is_string() => Some(Target::Text(None)),
        _ if target.is_numeric() && has_date(&source) => Some(Target::Number(MAX_FRACTION)),
        _ if target.is_decimal() && source == DataType::Boolean => Some(Target::Number(0)),
        _ if source.is_string() && target.is_nested() => {
            nested_type(target).map(|kind| Target::Parsed { kind, strict })
        }
        // Arrow parses neither exponents nor, for integers, fractions.
        DataType::Decimal128(precision, scale @ 0..) if source.is_string() => Some(Target::Parsed {
            kind: ColumnType::Decimal { precision: *precision, scale: scale.cast_unsigned() },
            strict,
        }),
        // Arrow turns a number that is out of range into infinity.
        DataType::Float32 if source.is_string() || source == DataType::Float64 => {
            Some(Target::Parsed { kind: ColumnType::Float, strict })
        }
        DataType::Float64 if source.is_string() => Some(Target::Parsed { kind: ColumnType::Double, strict }),
        // Arrow rounds twice if the digits do not fit a DOUBLE.
        DataType::Float64 if matches!(source, DataType::Decimal128(16.., 1..) | DataType::Decimal256(_, 1..)) => {
            Some(Target::Parsed { kind: ColumnType::Double, strict })
        }
        _ if target.is_integer() && source.is_string() => {
            return finish(INTEGER_PART.function().call(vec![expr]), target.clone());
        }
        DataType::Boolean if !source.is_string() => Some(Target::Condition),
        DataType::Time64(_) if source.is_numeric() || source.is_string() => Some(Target::Time),
        // A plain cast would copy the fractional-digits metadata to the DATE.
        DataType::Date32 if matches!(expr, Expr::ScalarFunction(_)) => Some(Target::Date),
        DataType::Date32 if !source.is_temporal() => Some(Target::Date),
        DataType::Timestamp(_, None) if !source.is_temporal() => Some(Target::DateTime(None)),
        _ => None,
    };
    match step {
        Some(step) if step.result(&source) == *target => resolve(expr, step, schema),
        Some(step) => finish(resolve(expr, step, schema), target.clone()),
        None => finish(expr, target.clone()),
    }
}

/// If `expr` only converts an array to text, returns that array.
pub(crate) fn array_as_text<'a>(expr: &'a Expr, schema: &DFSchema) -> Option<&'a Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    call.func.inner().downcast_ref::<Conversion>()?;
    call.args.first().filter(|value| kind(value, schema).is_list())
}

/// Shows a conversion in its expression's name, or a converted join key would clash with its source column.
pub(crate) fn named(mut expr: Expr) -> Expr {
    if let Expr::ScalarFunction(call) = &mut expr
        && let Some(conversion) = call.func.inner().downcast_ref::<Conversion>()
    {
        call.func = Arc::new(ScalarUDF::from(Conversion { named: true, ..conversion.clone() }));
    }
    expr
}

/// The scalar function that converts its argument to `target`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Conversion {
    pub(crate) target: Target,
    name: String,
    signature: Signature,
    /// Whether the conversion appears in expression names. Like a cast, it is hidden until result columns are named.
    named: bool,
}

impl ScalarUDFImpl for Conversion {
    fn name(&self) -> &str {
        &self.name
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let argument: String = args.iter().map(|arg| arg.schema_name().to_string()).collect();
        Ok(if self.named { format!("{}({argument})", self.name) } else { argument })
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(self.target.result(&types[0]))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let source = &args.arg_fields[0];
        let result = self.target.result(source.data_type());
        let nullable = source.is_nullable()
            || result.is_temporal()
            || matches!(self.target, Target::Parsed { .. })
            || has_date(source.data_type());
        let mut field = Field::new(&self.name, result, nullable);
        if let Target::DateTime(Some(digits)) = self.target {
            field.set_metadata([(FRACTION.to_owned(), digits.to_string())].into());
        }
        Ok(Arc::new(field))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let values = &args.args[0].to_array(1)?;
        let converted: ArrayRef = match self.target {
            Target::DateTime(digits) => Arc::new(convert::to_datetime(values, digits.unwrap_or(MAX_FRACTION))?),
            _ if values.data_type() == args.return_type() => Arc::clone(values),
            Target::Text(digits) => Arc::new(convert::to_text(values, digits)?),
            Target::TextOrBytes => Arc::new(convert::to_text(values, None)?),
            Target::Number(digits) => convert::to_number(values, digits)?,
            Target::Exact(digits) => cast_array(&convert::to_exact(values, digits)?, args.return_type())?,
            Target::Bits => {
                cast_with_options(&convert::to_number(values, 0)?, &DataType::Int64, &DEFAULT_CAST_OPTIONS)?
            }
            Target::Parsed { kind: ColumnType::Float, strict } if *values.data_type() == DataType::Float64 => {
                convert::to_float(values, strict)?
            }
            Target::Parsed { kind: ColumnType::Double, .. }
                if matches!(values.data_type(), DataType::Decimal128(..)) =>
            {
                Arc::new(convert::to_nearest_double(values))
            }
            Target::Parsed { kind, strict } => column_types::parse(&convert::to_text(values, None)?, kind, strict)?,
            Target::Condition => convert::to_condition(values)?,
            Target::Time => Arc::new(times_of_day(&convert::to_text(values, None)?)),
            Target::Date => cast_array(&convert::to_datetime(values, MAX_FRACTION)?, &DataType::Date32)?,
        };
        shaped(&args.args, converted)
    }
}

impl Parameter {
    /// The implicit conversion for an argument of this parameter type; `None` if any type is accepted.
    pub(crate) fn target(self) -> Option<Target> {
        match self {
            Parameter::Text => Some(Target::Text(None)),
            Parameter::Bytes | Parameter::TextOrBytes => Some(Target::TextOrBytes),
            Parameter::Integer => Some(Target::Bits),
            Parameter::Double => Some(Target::Number(0)),
            Parameter::Any => None,
        }
    }
}

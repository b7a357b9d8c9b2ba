//! `round`, `trunc`, `ceil` and `floor`, which are exact for integers and decimals. Pure.

use super::scalar::{Definition, Parameter};
use super::times::shaped;
use crate::convert::{to_number, to_text};
use datafusion::arrow::array::{ArrayRef, AsArray, Decimal256Array, Float64Array, StringArray};
use datafusion::arrow::compute::{cast, cast_with_options};
use datafusion::arrow::datatypes::{
    DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Decimal256Type, Field, FieldRef, Float64Type, i256,
};
use datafusion::common::format::DEFAULT_CAST_OPTIONS;
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

/// More decimal places than any number has, on either side of the point.
const MAX_PLACES: f64 = 400.0;

/// Drops the fraction before a cast to an integer. Arrow refuses one in text, and rounds it for LARGEINT, which is a
/// DECIMAL(38, 0).
pub(crate) static INTEGER_PART: Definition = Definition {
    name: "integer_part",
    parameters: &[Parameter::Any],
    arity: 1..=1,
    returns: |_| DataType::Utf8,
    kernel: integer_part,
};

fn integer_part(args: &[ArrayRef]) -> Result<ArrayRef> {
    let numbers = if args[0].data_type().is_string() { Arc::clone(&args[0]) } else { to_number(&args[0], 0)? };
    let truncated = |text: &str| match (text.parse::<f64>(), text.split('.').next()) {
        // The cast reports invalid text.
        (Err(_), _) => text.to_owned(),
        (Ok(_), Some(whole)) if !text.contains(['e', 'E']) && whole.ends_with(char::is_numeric) => whole.to_owned(),
        (Ok(number), _) => number.trunc().to_string(),
    };
    Ok(Arc::new(
        to_text(&numbers, None)?.iter().map(|text| text.map(str::trim).map(truncated)).collect::<StringArray>(),
    ))
}

pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    [Mode::Round, Mode::Trunc, Mode::Ceil, Mode::Floor].into_iter().map(|mode| {
        ScalarUDF::from(Rounding { mode, result: None, signature: Signature::variadic_any(Volatility::Immutable) })
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Mode {
    /// Half away from zero.
    Round,
    Trunc,
    Ceil,
    Floor,
}

impl Mode {
    fn double(self, value: f64, places: i32) -> f64 {
        let whole = match self {
            Mode::Round => f64::round,
            Mode::Trunc => f64::trunc,
            Mode::Ceil => f64::ceil,
            Mode::Floor => f64::floor,
        };
        let unit = 10_f64.powf(places.abs().into());
        match places {
            ..0 if unit.is_infinite() => 0.0,
            ..0 => whole(value / unit) * unit,
            // From 2^53 on, a DOUBLE has no digit left to drop.
            _ if (value * unit).abs() < 2_f64.powi(53) => whole(value * unit) / unit,
            _ => value,
        }
    }

    /// Rounds so that the last `digits` digits are zero.
    fn exact(self, value: i256, digits: i32) -> i256 {
        let Some(unit) = i256::from(10).checked_pow(digits.max(0).cast_unsigned()) else { return i256::ZERO };
        let rest = value % unit;
        let away = match self {
            Mode::Round => rest.wrapping_abs() >= unit - rest.wrapping_abs(),
            Mode::Trunc => false,
            Mode::Ceil => rest > i256::ZERO,
            Mode::Floor => rest < i256::ZERO,
        };
        if away { value - rest + unit * value.signum() } else { value - rest }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Rounding {
    mode: Mode,
    result: Option<DataType>,
    signature: Signature,
}

impl Rounding {
    /// Fixes the result type. It depends on whether the places are a literal, which constant folding can change.
    pub(crate) fn returning(&self, result: DataType) -> ScalarUDF {
        ScalarUDF::from(Rounding { result: Some(result), ..self.clone() })
    }
}

fn result_type(source: &DataType, places: i64) -> DataType {
    let decimal = |make: fn(u8, i8) -> DataType, precision: u8, scale: i8, most: u8| {
        let kept = places.min(scale.into()).max(0);
        // One more digit takes the carry.
        make((i64::from(precision) - i64::from(scale) + kept + 1).min(most.into()) as u8, kept as i8)
    };
    match *source {
        DataType::Decimal128(precision, scale) => {
            decimal(DataType::Decimal128, precision, scale, DECIMAL128_MAX_PRECISION)
        }
        DataType::Decimal256(precision, scale) => {
            decimal(DataType::Decimal256, precision, scale, DECIMAL256_MAX_PRECISION)
        }
        _ if source.is_integer() => DataType::Int64,
        _ => DataType::Float64,
    }
}

impl ScalarUDFImpl for Rounding {
    fn name(&self) -> &str {
        match self.mode {
            Mode::Round => "round",
            Mode::Trunc => "trunc",
            Mode::Ceil => "ceil",
            Mode::Floor => "floor",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type of {}() depends on its arguments", self.name())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let places = match args.scalar_arguments {
            [_] => 0,
            [_, Some(ScalarValue::Int64(Some(places)))] => *places,
            [_, _] => i64::MAX,
            all => return plan_err!("{}() does not take {} arguments", self.name(), all.len()),
        };
        let result = self.result.clone().unwrap_or_else(|| result_type(args.arg_fields[0].data_type(), places));
        Ok(Arc::new(Field::new(self.name(), result, args.arg_fields.iter().any(|field| field.is_nullable()))))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let places = match arrays.get(1) {
            Some(places) => cast(&to_number(places, 0)?, &DataType::Float64)?.as_primitive::<Float64Type>().clone(),
            None => Float64Array::from_value(0.0, arrays[0].len()),
        };
        let places = places.iter().map(|places| Some(places?.clamp(-MAX_PLACES, MAX_PLACES) as i32));
        if args.return_type().is_floating() {
            let values = cast(&arrays[0], &DataType::Float64)?;
            let rows = values.as_primitive::<Float64Type>().iter().zip(places);
            let rounded: Float64Array = rows.map(|(value, places)| Some(self.mode.double(value?, places?))).collect();
            return shaped(&args.args, Arc::new(rounded));
        }
        let scale = match *arrays[0].data_type() {
            DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => scale,
            _ => 0,
        };
        let wide = DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale);
        let values = cast(&arrays[0], &wide)?;
        let rows = values.as_primitive::<Decimal256Type>().iter().zip(places);
        let rounded: Decimal256Array =
            rows.map(|(value, places)| Some(self.mode.exact(value?, i32::from(scale) - places?))).collect();
        shaped(&args.args, cast_with_options(&rounded.with_data_type(wide), args.return_type(), &DEFAULT_CAST_OPTIONS)?)
    }
}

//! MySQL's number formatting functions `format(number, digits)` and `conv(number, from, to)`. No I/O.

use super::times::shaped;
use crate::convert::{leading_number, to_text};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringArray};
use datafusion::arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use std::sync::Arc;

/// Maximum decimal places of `format`.
const MAX_PLACES: i64 = 30;
/// Digits between two thousands separators.
const GROUP: usize = 3;

pub(crate) fn functions() -> impl Iterator<Item = ScalarUDF> {
    let signature = || Signature::user_defined(Volatility::Immutable);
    [Operation::Format, Operation::Conv]
        .into_iter()
        .map(move |what| ScalarUDF::from(NumberText { what, signature: signature() }))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operation {
    Format,
    Conv,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct NumberText {
    what: Operation,
    signature: Signature,
}

impl ScalarUDFImpl for NumberText {
    fn name(&self) -> &'static str {
        match self.what {
            Operation::Format => "format",
            Operation::Conv => "conv",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let first = match types.first() {
            Some(kind) if kind.is_temporal() => return plan_err!("{}() takes a number first, not {kind}", self.name()),
            Some(kind) if kind.is_floating() => DataType::Float64,
            Some(kind) if kind.is_numeric() || *kind == DataType::Boolean => kind.clone(),
            _ => DataType::Utf8,
        };
        match (self.what, types.len()) {
            (Operation::Format, 2) => Ok(vec![first, DataType::Int64]),
            (Operation::Conv, 3) => Ok(vec![first, DataType::Int64, DataType::Int64]),
            (_, given) => plan_err!("{}() does not take {given} arguments", self.name()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let answers: StringArray = match (self.what, &arrays[..]) {
            (Operation::Format, [numbers, places]) => formatted(numbers, places)?,
            (Operation::Conv, [numbers, from, to]) => {
                let bases = from.as_primitive::<Int64Type>().iter().zip(to.as_primitive::<Int64Type>());
                let rows = to_text(numbers, None)?;
                rows.iter().zip(bases).map(|(text, (from, to))| converted(text?, from?, to?)).collect()
            }
            _ => return internal_err!("{}() with {} arguments", self.name(), arrays.len()),
        };
        shaped(&args.args, Arc::new(answers))
    }
}

fn formatted(numbers: &ArrayRef, places: &ArrayRef) -> Result<StringArray> {
    let places = places.as_primitive::<Int64Type>().iter();
    let places = places.map(|places| places.map(|places| places.clamp(0, MAX_PLACES) as usize));
    Ok(match numbers.data_type() {
        DataType::Float64 => {
            let rows = numbers.as_primitive::<Float64Type>().iter().zip(places);
            rows.map(|(number, places)| format_double(number?, places?)).collect()
        }
        DataType::Utf8 => {
            let rows = numbers.as_string::<i32>().iter().zip(places);
            rows.map(|(text, places)| format_double(leading_number(text?), places?)).collect()
        }
        _ => to_text(numbers, None)?
            .iter()
            .zip(places)
            .map(|(text, places)| Some(format_decimal(text?, places?)))
            .collect(),
    })
}

/// Formats a DOUBLE, rounding half to even.
fn format_double(number: f64, places: usize) -> Option<String> {
    let factor = 10_f64.powi(places as i32);
    let scaled = (number * factor).round_ties_even();
    let rounded = if scaled.is_finite() { scaled / factor } else { number };
    number.is_finite().then(|| format_decimal(&rounded.to_string(), places))
}

/// Formats a decimal string, rounding half away from zero.
fn format_decimal(text: &str, places: usize) -> String {
    let (negative, text) = text.strip_prefix('-').map_or((false, text), |text| (true, text));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let kept = fraction.bytes().chain(std::iter::repeat(b'0')).take(places);
    // Prepend a zero to take a carry from rounding.
    let mut digits: Vec<u8> = std::iter::once(b'0').chain(whole.bytes()).chain(kept).collect();
    if fraction.as_bytes().get(places).is_some_and(|next| *next >= b'5') {
        for digit in digits.iter_mut().rev() {
            if *digit < b'9' {
                *digit += 1;
                break;
            }
            *digit = b'0';
        }
    }
    let point = digits.len() - places;
    let start = digits.iter().position(|digit| *digit != b'0').unwrap_or(point).min(point - 1);
    let mut out = String::with_capacity(digits.len() * 2);
    if negative && digits.iter().any(|digit| *digit != b'0') {
        out.push('-');
    }
    for (at, digit) in digits.iter().enumerate().skip(start) {
        if at == point {
            out.push('.');
        } else if at > start && at < point && (point - at).is_multiple_of(GROUP) {
            out.push(',');
        }
        out.push(char::from(*digit));
    }
    out
}

/// Converts the leading number of `text` to another base. Numbers have 64 bits, and are signed if the base is negative.
fn converted(text: &str, from: i64, to: i64) -> Option<String> {
    let base = |base: i64| u32::try_from(base.unsigned_abs()).ok().filter(|base| (2..=36).contains(base));
    let (from_base, to_base) = (base(from)?, base(to)?);
    if text.is_empty() {
        return None;
    }
    let text = text.trim_start();
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let mut digits = digits.chars().map_while(|digit| digit.to_digit(from_base)).map(u64::from);
    let size = digits.try_fold(0_u64, |sum, digit| sum.checked_mul(u64::from(from_base))?.checked_add(digit));
    let value = match size {
        Some(size) if from > 0 => {
            if negative {
                size.wrapping_neg()
            } else {
                size
            }
        }
        None if from > 0 => u64::MAX,
        size => {
            let size = size.map_or(i128::MAX, i128::from);
            let signed = if negative { -size } else { size };
            signed.clamp(i64::MIN.into(), i64::MAX.into()) as u64
        }
    };
    let signed = value.cast_signed();
    Some(match to < 0 && signed < 0 {
        true => format!("-{}", in_base(signed.unsigned_abs(), to_base)),
        false => in_base(value, to_base),
    })
}

fn in_base(mut value: u64, base: u32) -> String {
    let mut digits = Vec::new();
    loop {
        digits.extend(char::from_digit((value % u64::from(base)) as u32, base));
        value /= u64::from(base);
        if value == 0 {
            break;
        }
    }
    digits.iter().rev().map(char::to_ascii_uppercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expected values come from a MariaDB server, except for the limit of 30 places, which follows MySQL.
    #[test]
    fn numbers_have_commas_and_are_rounded() {
        for (text, places, expected) in [
            ("12332.123456", 4, "12,332.1235"),
            ("12332.1", 4, "12,332.1000"),
            ("12332.2", 0, "12,332"),
            ("2.5", 0, "3"),
            ("0.5", 0, "1"),
            ("0.4", 0, "0"),
            ("999.995", 2, "1,000.00"),
            ("-999.9", 0, "-1,000"),
            ("-0.001", 2, "0.00"),
            ("100", 0, "100"),
            ("0", 3, "0.000"),
            ("99999999999999999999999999999999999999", 1, "99,999,999,999,999,999,999,999,999,999,999,999,999.0"),
        ] {
            assert_eq!(format_decimal(text, places), expected, "{text} {places}");
        }
        for (number, places, expected) in [
            (2.5, 0, "2"),
            (1_234_567.125, 2, "1,234,567.12"),
            (1.005, 2, "1.00"),
            (1.15, 1, "1.2"),
            (-0.4, 0, "0"),
            (1e23, 2, "100,000,000,000,000,000,000,000.00"),
            (0.300_000_000_000_000_04, 20, "0.30000000000000004000"),
            (123_456_789_012_345_678.0, 3, "123,456,789,012,345,680.000"),
        ] {
            assert_eq!(format_double(number, places).as_deref(), Some(expected), "{number} {places}");
        }
        assert_eq!(format_double(1e300, 30).map(|text| text.len()), Some(301 + 100 + 31));
        assert_eq!(format_double(f64::NAN, 1), None);
    }

    /// Expected values come from a MariaDB server.
    #[test]
    fn numbers_change_their_base() {
        for (text, from, to, expected) in [
            ("a", 16, 2, "1010"),
            ("6E", 18, 8, "172"),
            ("-17", 10, -18, "-H"),
            ("-17", 10, 16, "FFFFFFFFFFFFFFEF"),
            ("zz", 10, 2, "0"),
            ("12x", 10, 16, "C"),
            (" +12", 10, 16, "C"),
            ("- 12", 10, 16, "0"),
            ("1.9", 10, 10, "1"),
            ("zZ", 36, 10, "1295"),
            ("99999999999999999999", 10, 10, "18446744073709551615"),
            ("-99999999999999999999", 10, 10, "18446744073709551615"),
            ("99999999999999999999", -10, -10, "9223372036854775807"),
            ("-99999999999999999999", -10, -10, "-9223372036854775808"),
            ("18446744073709551615", 10, -10, "-1"),
            ("-1", -10, 16, "FFFFFFFFFFFFFFFF"),
        ] {
            assert_eq!(converted(text, from, to).as_deref(), Some(expected), "{text} {from} {to}");
        }
        for (text, from, to) in
            [("", 10, 2), ("1", 1, 2), ("1", 2, 37), ("1", 10, -37), ("1", 0, 2), ("1", i64::MIN, 2)]
        {
            assert_eq!(converted(text, from, to), None, "{text} {from} {to}");
        }
    }
}

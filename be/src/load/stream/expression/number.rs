//! Numbers in load expressions: exact decimals up to 38 digits, floating point beyond that. Pure.

use std::cmp::Ordering;

/// Maximum fractional digits of an exact quotient.
const QUOTIENT_DIGITS: u32 = 18;
/// Maximum digits of an exact number.
const MAX_DIGITS: u32 = 38;

#[derive(Debug, Clone, Copy)]
pub(super) enum Number {
    /// `units / 10^scale`; precision and scale are at most [`MAX_DIGITS`].
    Exact { units: i128, scale: u32 },
    /// A floating-point number, always finite.
    Float(f64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    /// Integer division: drops the fractional part.
    DivideWhole,
    Remainder,
}

impl Number {
    pub(super) fn whole(units: i64) -> Number {
        Number::Exact { units: i128::from(units), scale: 0 }
    }

    /// Returns `None` for infinity and NaN.
    pub(super) fn float(value: f64) -> Option<Number> {
        value.is_finite().then_some(Number::Float(value))
    }

    /// Parse `-12.50` or `1e3`, ignoring surrounding whitespace.
    pub(super) fn parse(text: &str) -> Option<Number> {
        let text = text.trim();
        if !text.bytes().any(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Number::parse_exact(text).or_else(|| Number::float(text.parse().ok()?))
    }

    fn parse_exact(text: &str) -> Option<Number> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let units = if fraction.is_empty() { whole.parse() } else { [whole, fraction].concat().parse() };
        exact_if_fits(units.ok()?, u32::try_from(fraction.len()).ok()?)
    }

    fn to_float(self) -> f64 {
        match self {
            Number::Exact { units, scale } => units as f64 / 10_f64.powi(scale as i32),
            Number::Float(value) => value,
        }
    }

    /// Truncate to an integer; `None` on overflow.
    pub(super) fn to_whole(self) -> Option<i64> {
        match self {
            Number::Exact { units, scale } => i64::try_from(units / 10_i128.pow(scale)).ok(),
            Number::Float(value) => (value.abs() < 9e18).then_some(value as i64),
        }
    }

    /// Whether the number is non-zero.
    pub(super) fn is_true(self) -> bool {
        !matches!(self, Number::Exact { units: 0, .. }) && !matches!(self, Number::Float(0.0))
    }

    pub(super) fn absolute(self) -> Number {
        match self {
            Number::Exact { units, scale } => {
                units.checked_abs().map_or(Number::Float(-self.to_float()), |units| Number::Exact { units, scale })
            }
            Number::Float(value) => Number::Float(value.abs()),
        }
    }

    pub(super) fn trim_zeros(self) -> Number {
        match self {
            Number::Exact { units, scale } if scale > 0 && units % 10 == 0 => {
                Number::Exact { units: units / 10, scale: scale - 1 }.trim_zeros()
            }
            other => other,
        }
    }

    /// The same value with trailing zeros up to `digits` fractional digits, and none beyond.
    pub(super) fn padded(self, digits: u32) -> Number {
        let trimmed = self.trim_zeros();
        exactly(trimmed, Operation::Add, Number::Exact { units: 0, scale: digits.min(MAX_DIGITS) }).unwrap_or(trimmed)
    }

    /// Round to `digits` fractional digits, with halves away from zero.
    pub(super) fn rounded(self, digits: u32) -> Number {
        match self {
            Number::Exact { units, scale } if scale > digits => {
                let unit = 10_i128.pow(scale - digits);
                let half = if units < 0 { -unit / 2 } else { unit / 2 };
                Number::Exact { units: (units + half) / unit, scale: digits }
            }
            Number::Exact { .. } => self,
            Number::Float(value) => {
                let unit = 10_f64.powi(digits as i32);
                Number::float((value * unit).round() / unit).unwrap_or(self)
            }
        }
    }

    pub(super) fn ceil_or_floor(self, up: bool) -> Number {
        match self {
            Number::Exact { units, scale } => {
                let unit = 10_i128.pow(scale);
                let above = i128::from(up && units.rem_euclid(unit) != 0);
                Number::Exact { units: units.div_euclid(unit) + above, scale: 0 }
            }
            Number::Float(value) => Number::Float(if up { value.ceil() } else { value.floor() }),
        }
    }

    pub(super) fn compare(self, other: Number) -> Ordering {
        match aligned(self, other) {
            Some((left, right, _)) => left.cmp(&right),
            None => self.to_float().total_cmp(&other.to_float()),
        }
    }

    /// Apply `operation`. Returns `None` if the result is undefined, as after a division by zero.
    pub(super) fn apply(self, operation: Operation, other: Number) -> Option<Number> {
        let divides = matches!(operation, Operation::Divide | Operation::DivideWhole | Operation::Remainder);
        if divides && !other.is_true() {
            return None;
        }
        exactly(self, operation, other).or_else(|| {
            let (left, right) = (self.to_float(), other.to_float());
            Number::float(match operation {
                Operation::Add => left + right,
                Operation::Subtract => left - right,
                Operation::Multiply => left * right,
                Operation::Divide => left / right,
                Operation::DivideWhole => (left / right).trunc(),
                Operation::Remainder => left % right,
            })
        })
    }
}

/// Rescale two exact numbers to a common scale. Returns both units and the scale.
fn aligned(left: Number, right: Number) -> Option<(i128, i128, u32)> {
    let (Number::Exact { units: left, scale: of_left }, Number::Exact { units: right, scale: of_right }) =
        (left, right)
    else {
        return None;
    };
    let scale = of_left.max(of_right);
    let grown = |units: i128, by: u32| units.checked_mul(10_i128.pow(by));
    Some((grown(left, scale - of_left)?, grown(right, scale - of_right)?, scale))
}

/// The exact result; `None` if the result is inexact or overflows.
fn exactly(left: Number, operation: Operation, right: Number) -> Option<Number> {
    if let (Operation::Multiply, Number::Exact { units: one, scale: a }, Number::Exact { units: two, scale: b }) =
        (operation, left, right)
    {
        return exact_if_fits(one.checked_mul(two)?, a + b);
    }
    let (left, right, scale) = aligned(left, right)?;
    match operation {
        Operation::Add => exact_if_fits(left.checked_add(right)?, scale),
        Operation::Subtract => exact_if_fits(left.checked_sub(right)?, scale),
        Operation::Remainder => exact_if_fits(left.checked_rem(right)?, scale),
        Operation::DivideWhole => exact_if_fits(left.checked_div(right)?, 0),
        Operation::Divide => (0..=QUOTIENT_DIGITS).find_map(|digits| {
            let grown = left.checked_mul(10_i128.pow(digits))?;
            if grown.checked_rem(right)? == 0 { exact_if_fits(grown / right, digits) } else { None }
        }),
        Operation::Multiply => None,
    }
}

fn exact_if_fits(units: i128, scale: u32) -> Option<Number> {
    let fits = scale <= MAX_DIGITS && units.unsigned_abs() < 10_u128.pow(MAX_DIGITS);
    fits.then_some(Number::Exact { units, scale })
}

impl std::fmt::Display for Number {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Number::Float(value) => write!(f, "{value}"),
            Number::Exact { units, scale: 0 } => write!(f, "{units}"),
            Number::Exact { units, scale } => {
                let unit = 10_u128.pow(scale);
                let (sign, units) = (if units < 0 { "-" } else { "" }, units.unsigned_abs());
                write!(f, "{sign}{}.{:0width$}", units / unit, units % unit, width = scale as usize)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &str) -> Number {
        Number::parse(text).unwrap()
    }

    #[test]
    fn decimals_stay_exact_where_possible() {
        use Operation::{Add, Divide, DivideWhole, Multiply, Remainder, Subtract};
        for (left, operation, right, wanted) in [
            ("0.1", Add, "0.2", "0.3"),
            ("-1.50", Subtract, "2", "-3.50"),
            ("19.99", Multiply, "1.1", "21.989"),
            ("1", Divide, "8", "0.125"),
            ("10", Divide, "5", "2"),
            ("7.5", DivideWhole, "2", "3"),
            ("-7.5", Remainder, "2", "-1.5"),
            ("99999999999999999999999999999999999999", Add, "1", "100000000000000000000000000000000000000"),
            ("1e3", Add, "1", "1001"),
            ("2", Divide, "3", "0.6666666666666666"),
        ] {
            let found = number(left).apply(operation, number(right)).unwrap().to_string();
            assert_eq!(found, wanted, "{left} {operation:?} {right}");
        }
        for operation in [Divide, DivideWhole, Remainder] {
            assert!(number("1").apply(operation, number("0.0")).is_none());
        }
        assert!(number("1e308").apply(Multiply, number("10.5")).is_none());
        for text in ["", "a", "1a", "inf", "nan", "1.2.3", "--1", "1.-2", "."] {
            assert!(Number::parse(text).is_none(), "{text}");
        }
    }

    #[test]
    fn rounding_and_order() {
        let rounded = |text, digits| number(text).rounded(digits).to_string();
        let found = [rounded("2.345", 2), rounded("-2.5", 0), rounded("7", 2), rounded("1.25e0", 1)];
        assert_eq!(found, ["2.35", "-3", "7", "1.3"]);
        let stepped = |text, up| number(text).ceil_or_floor(up).to_string();
        assert_eq!([stepped("-1.5", false), stepped("-1.5", true), stepped("2.0", true)], ["-2", "-1", "2"]);
        assert_eq!(number("1.10").compare(number("1.1")), Ordering::Equal);
        assert_eq!(number("1e2").compare(number("99.9")), Ordering::Greater);
        assert_eq!((number("-1.9").to_whole(), number("1e30").to_whole()), (Some(-1), None));
    }
}

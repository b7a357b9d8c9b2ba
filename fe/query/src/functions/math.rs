//! Functions of real numbers. They compute in DOUBLE, and an argument outside the domain gives NULL. Pure.

use super::scalar::{Definition, Parameter};
use datafusion::arrow::array::{ArrayRef, AsArray, Float64Array};
use datafusion::arrow::datatypes::{DataType, Float64Type};
use datafusion::common::Result;
use std::sync::Arc;

pub(crate) static FUNCTIONS: [Definition; 17] = [
    real("acos", 1, |args| unary(args, f64::acos)),
    real("acosh", 1, |args| unary(args, f64::acosh)),
    real("asin", 1, |args| unary(args, f64::asin)),
    real("atan", 1, |args| unary(args, f64::atan)),
    real("cbrt", 1, |args| unary(args, f64::cbrt)),
    real("cos", 1, |args| unary(args, f64::cos)),
    real("degrees", 1, |args| unary(args, f64::to_degrees)),
    real("exp", 1, |args| unary(args, f64::exp)),
    real("radians", 1, |args| unary(args, f64::to_radians)),
    real("sin", 1, |args| unary(args, f64::sin)),
    real("sqrt", 1, |args| unary(args, f64::sqrt)),
    real("tan", 1, |args| unary(args, f64::tan)),
    real("atanh", 1, |args| finite(args, f64::atanh)),
    real("ln", 1, |args| finite(args, f64::ln)),
    real("log10", 1, |args| finite(args, f64::log10)),
    real("log2", 1, |args| finite(args, f64::log2)),
    real("power", 2, power),
];

const fn real(name: &'static str, arguments: usize, kernel: fn(&[ArrayRef]) -> Result<ArrayRef>) -> Definition {
    Definition {
        name,
        parameters: &[Parameter::Double],
        arity: arguments..=arguments,
        returns: |_| DataType::Float64,
        kernel,
    }
}

fn defined(result: f64) -> Option<f64> {
    (!result.is_nan()).then_some(result)
}

fn unary(args: &[ArrayRef], function: fn(f64) -> f64) -> Result<ArrayRef> {
    Ok(Arc::new(args[0].as_primitive::<Float64Type>().unary_opt::<_, Float64Type>(|value| defined(function(value)))))
}

/// Like [`unary`], for a function with a pole, such as `ln` at 0.
fn finite(args: &[ArrayRef], function: fn(f64) -> f64) -> Result<ArrayRef> {
    let apply = |value: f64| defined(function(value)).filter(|result| result.is_finite() || value.is_infinite());
    Ok(Arc::new(args[0].as_primitive::<Float64Type>().unary_opt::<_, Float64Type>(apply)))
}

fn power(args: &[ArrayRef]) -> Result<ArrayRef> {
    let rows = args[0].as_primitive::<Float64Type>().iter().zip(args[1].as_primitive::<Float64Type>());
    Ok(Arc::new(rows.map(|(base, exponent)| defined(base?.powf(exponent?))).collect::<Float64Array>()))
}

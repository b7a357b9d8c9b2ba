//! Scalar and aggregate functions with MySQL and Doris semantics.

pub(crate) mod arrays;
pub(crate) mod branches;
pub(crate) mod bytes;
pub(crate) mod casts;
pub(crate) mod checksum;
pub(crate) mod clocks;
pub(crate) mod compare;
pub(crate) mod date_format;
pub(crate) mod date_parts;
pub(crate) mod division;
pub(crate) mod hashes;
pub(crate) mod integers;
pub(crate) mod json;
pub(crate) mod json_values;
pub(crate) mod math;
pub(crate) mod nested;
pub(crate) mod numbers;
pub(crate) mod rounding;
pub(crate) mod scalar;
pub(crate) mod session;
pub(crate) mod strings;
pub(crate) mod text;
pub(crate) mod times;
pub(crate) mod user_variables;

pub(crate) fn definitions() -> impl Iterator<Item = &'static scalar::Definition> {
    let groups: [&[_]; 8] = [
        &arrays::FUNCTIONS,
        &bytes::FUNCTIONS,
        &clocks::FUNCTIONS,
        &hashes::FUNCTIONS,
        &json_values::FUNCTIONS,
        &math::FUNCTIONS,
        &nested::FUNCTIONS,
        &text::FUNCTIONS,
    ];
    groups.into_iter().flatten().chain([&rounding::INTEGER_PART])
}

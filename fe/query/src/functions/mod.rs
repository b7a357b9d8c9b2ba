//! Scalar and aggregate functions with MySQL and Doris semantics.

pub(crate) mod branches;
pub(crate) mod casts;
pub(crate) mod checksum;
pub(crate) mod clocks;
pub(crate) mod compare;
pub(crate) mod date_format;
pub(crate) mod date_parts;
pub(crate) mod integers;
pub(crate) mod json;
pub(crate) mod numbers;
pub(crate) mod session;
pub(crate) mod strings;
pub(crate) mod times;

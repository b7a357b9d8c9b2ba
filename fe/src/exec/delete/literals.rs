//! Keeps the literals of a delete predicate from meaning something else than in a query. No I/O.
//!
//! A predicate holds its literals as text, which is parsed as in a load file. Stored predicates must keep their meaning,
//! so a literal that a query reads differently is refused.

use coffer_fe_meta::error::{Error, Result};
use coffer_fe_sql::ast::Delete;
use coffer_mysql::{quote, quote_identifier};
use coffer_table::{ColumnType, Comparison, Condition, Schema};

/// A query reads a number with more digits as a DOUBLE.
const DECIMAL_DIGITS: usize = 38;
const FRACTION_DIGITS: usize = 6;

/// Refuses literals that would select other rows than in a query. Returns a warning if they can only select fewer.
/// With `is_query`, the condition is not stored but runs as [`condition_sql`].
pub(super) fn check(delete: &Delete, schema: &Schema, is_query: bool) -> Result<Option<String>> {
    let mut warning = None;
    for (condition, &unquoted) in delete.predicate.conditions.iter().zip(&delete.unquoted) {
        let name = &condition.column;
        let Some(kind) = schema.index_of(name).map(|at| schema.columns[at].kind) else { continue };
        if unquoted && (kind.arrow().is_string() || kind.arrow().is_binary()) {
            if !matches!(condition.comparison, Comparison::Equal | Comparison::In) {
                return Err(Error::invalid(format!(
                    "DELETE cannot compare the text column '{name}' with a number, because text and numbers are ordered \
                     differently: quote the value, or CAST the column"
                )));
            }
            warning = Some(format!(
                "DELETE compared the column '{name}' as text, so 1 does not match '01' as it does in SELECT; quote the \
                 value, or CAST the column"
            ));
        }
        for value in &condition.values {
            let reason = (unquoted.then(|| depends_on_quotes(kind, value, &condition.values)).flatten())
                .or_else(|| differs_when_stored(kind, value, unquoted).filter(|_| !is_query));
            if let Some(reason) = reason {
                let text = format!("DELETE cannot compare the {kind} column '{name}' with {value}, because {reason}");
                return Err(Error::invalid(text));
            }
        }
    }
    Ok(warning)
}

/// Why it matters whether `value` was quoted. A predicate records only that some value of its `list` was not.
fn depends_on_quotes(kind: ColumnType, value: &str, list: &[String]) -> Option<&'static str> {
    let is_rounded = |exact: f64| exact.is_finite() && f64::from(exact as f32) != exact;
    if kind == ColumnType::Float && list.len() > 1 && value.parse().is_ok_and(is_rounded) {
        return Some("no FLOAT has exactly this value: quote all values of the list to round them");
    }
    (kind.is_numeric() && is_truth(value) && !list.iter().all(|other| is_truth(other)))
        .then_some("the list mixes it with numbers: write 1 or 0")
}

/// Why a stored predicate would read `value` differently than a query.
fn differs_when_stored(kind: ColumnType, value: &str, unquoted: bool) -> Option<&'static str> {
    match kind {
        ColumnType::Date => (digits(value.split_once('.')?.1) > FRACTION_DIGITS)
            .then_some("it has more than six fractional digits: leave out the others"),
        _ if !kind.is_numeric() => None,
        _ if is_truth(value) => (!unquoted).then_some("this text is not a number: write 1 or 0"),
        _ => is_inexact_double(kind, value.trim())
            .then_some("a query compares them as DOUBLE, which loses digits: write at most 38 digits and no exponent"),
    }
}

/// Whether a query reads `value` as a DOUBLE that rounds it, or that equals several values of the column.
fn is_inexact_double(kind: ColumnType, value: &str) -> bool {
    let mantissa = value.split(['e', 'E']).next().unwrap_or(value);
    let is_double = mantissa != value || digits(value.trim_start_matches(['-', '+', '0'])) > DECIMAL_DIGITS;
    let Some(number) = value.parse::<f64>().ok().filter(|_| is_double) else { return false };
    let scale = if let ColumnType::Decimal { scale, .. } = kind { i32::from(scale) } else { 0 };
    let significant = digits(mantissa.trim_matches(['-', '+', '0', '.']));
    significant > f64::DIGITS as usize
        || (significant > 0 && number == 0.0)
        || number.abs() >= 10_f64.powi(f64::DIGITS as i32 - scale)
}

fn digits(text: &str) -> usize {
    text.bytes().filter(u8::is_ascii_digit).count()
}

fn is_truth(value: &str) -> bool {
    ["true", "false"].iter().any(|word| value.trim().eq_ignore_ascii_case(word))
}

/// The condition as SQL, with its literals quoted as they were written.
pub(super) fn condition_sql(delete: &Delete, schema: &Schema) -> String {
    let one = |(at, condition): (usize, &Condition)| {
        let kind = schema.index_of(&condition.column).map(|at| schema.columns[at].kind.arrow());
        let unquoted =
            delete.unquoted.get(at) == Some(&true) && kind.is_some_and(|kind| !kind.is_string() && !kind.is_binary());
        let values = condition.values.iter().map(|value| literal(value, unquoted)).collect::<Vec<_>>().join(", ");
        let test = match condition.comparison {
            Comparison::Equal => format!("= {values}"),
            Comparison::NotEqual => format!("!= {values}"),
            Comparison::Less => format!("< {values}"),
            Comparison::LessOrEqual => format!("<= {values}"),
            Comparison::Greater => format!("> {values}"),
            Comparison::GreaterOrEqual => format!(">= {values}"),
            Comparison::In => format!("IN ({values})"),
            Comparison::NotIn => format!("NOT IN ({values})"),
            Comparison::IsNull => "IS NULL".to_owned(),
            Comparison::IsNotNull => "IS NOT NULL".to_owned(),
        };
        format!("{} {test}", quote_identifier(&condition.column))
    };
    delete.predicate.conditions.iter().enumerate().map(one).collect::<Vec<_>>().join(" AND ")
}

fn literal(value: &str, unquoted: bool) -> String {
    let is_number = digits(value) > 0 && value.parse::<f64>().is_ok();
    if unquoted && (is_number || is_truth(value)) { value.to_owned() } else { quote(value) }
}

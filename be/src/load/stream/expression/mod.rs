//! Expressions in the `columns` header: `b = a * 2`, `day = str_to_date(tmp, '%d/%m/%Y')`, `c = if(a > 0, upper(x),
//! NULL)`. Pure.
//!
//! File fields are strings, converted to numbers or times where needed. A failed conversion rejects the row instead of
//! producing NULL, as does a result that does not fit its column. Two strings compare by characters, a string and a
//! number by value. Division by zero returns NULL.
//!
//! An expression has at most [`MAX_PARTS`] nodes, which also bounds its depth. No string may exceed the line length
//! limit.

mod cast;
mod functions;
mod number;
mod parser;

use arrow::array::timezone::Tz;
use coffer_stdx::{Result, time};
use coffer_table::{ColumnType, zone};
use functions::{Function, calculated, number as to_number};
use number::{Number, Operation};
use std::borrow::Cow;
use std::cmp::Ordering;

/// Maximum number of operators, functions, columns and literals in one expression.
const MAX_PARTS: usize = 128;

/// An intermediate value during evaluation.
#[derive(Debug, Clone)]
enum Value {
    Null,
    Text(String),
    Number(Number),
}

/// A user-facing message that says why an expression failed for a row.
#[derive(Debug, PartialEq, Eq)]
pub struct Problem(pub String);

/// A fixed current time and a time zone.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    now_us: i64,
    zone: Tz,
}

impl Clock {
    /// Capture the current time, to be shown in `zone`.
    pub fn of(zone: Tz) -> Clock {
        Clock { now_us: i64::try_from(time::now_ms()).unwrap_or(0) * 1_000, zone }
    }

    pub fn zone(&self) -> Tz {
        self.zone
    }

    /// The local time in the clock's zone, in microseconds since 1970.
    pub fn now(&self) -> i64 {
        zone::to_local(self.now_us, self.zone).unwrap_or(self.now_us)
    }
}

/// A field of a row; `None` is NULL.
pub type Field<'f> = Option<Cow<'f, [u8]>>;

/// An expression over the columns of a file.
#[derive(Debug)]
pub struct Expression {
    root: Part,
    clock: Clock,
}

/// A comparison operator: tests the ordering of two values.
type Comparison = fn(Ordering) -> bool;

#[derive(Debug)]
enum Part {
    Value(Value),
    Column(usize),
    Call(&'static Function, Vec<Part>),
    Calculate(Operation, [Box<Part>; 2]),
    Compare(Comparison, [Box<Part>; 2]),
    Cast(Box<Part>, ColumnType),
    IsNull(Box<Part>),
    Not(Box<Part>),
    And([Box<Part>; 2]),
    Or([Box<Part>; 2]),
    /// CASE or `if`: the value of the first true condition, otherwise the final value.
    Choose(Vec<(Part, Part)>, Box<Part>),
    /// The first argument that is not NULL.
    Coalesce(Vec<Part>),
    /// The first argument, or NULL if it equals the second.
    NullIf([Box<Part>; 2]),
}

impl Part {
    /// The fractional digits of this number as a DECIMAL. `None` for a floating-point number, which includes arithmetic
    /// on text, and for a quotient.
    fn scale(&self) -> Option<u32> {
        match self {
            Part::Value(Value::Number(Number::Exact { scale, .. })) => Some(*scale),
            Part::Cast(_, ColumnType::Decimal { scale, .. }) => Some(u32::from(*scale)),
            Part::Value(Value::Text(_) | Value::Number(_))
            | Part::Column(_)
            | Part::Cast(_, ColumnType::Float | ColumnType::Double)
            | Part::Calculate(Operation::Divide, _) => None,
            Part::Cast(_, kind) if kind.is_text() => None,
            Part::Calculate(Operation::DivideWhole, _) => Some(0),
            Part::Calculate(Operation::Multiply, [left, right]) => Some(left.scale()? + right.scale()?),
            Part::Calculate(_, [left, right]) => Some(left.scale()?.max(right.scale()?)),
            Part::Choose(cases, last) => widest_scale(cases.iter().map(|(_, then)| then).chain([&**last])),
            Part::Coalesce(parts) => widest_scale(parts),
            Part::NullIf([value, _]) => value.scale(),
            Part::Call(function, parts) => match (function.name, &parts[..]) {
                ("abs" | "mod", _) => widest_scale(parts),
                ("round", [value, Part::Value(Value::Number(digits))]) => {
                    Some(value.scale()?.min(u32::try_from(digits.to_whole()?).ok()?))
                }
                ("round" | "ceil" | "floor", [value, ..]) => value.scale().and(Some(0)),
                ("length" | "char_length" | "unix_timestamp", _) => Some(0),
                ("year" | "month" | "day" | "hour" | "minute" | "second", _) => Some(0),
                _ => None,
            },
            _ => Some(0),
        }
    }
}

fn widest_scale<'p>(parts: impl IntoIterator<Item = &'p Part>) -> Option<u32> {
    parts.into_iter().try_fold(0, |widest, part| Some(part.scale()?.max(widest)))
}

impl Expression {
    /// Parse an expression; `names` are the columns of the file.
    pub fn parse(text: &str, names: &[String], clock: Clock) -> Result<Expression> {
        Expression::with_constants(text, names, &[], clock)
    }

    /// Like [`Expression::parse`], but also resolves `constants`: names that have the same value in every row.
    pub fn with_constants(
        text: &str,
        names: &[String],
        constants: &[(String, Option<String>)],
        clock: Clock,
    ) -> Result<Expression> {
        Ok(Expression { root: parser::parse(text, names, constants)?, clock })
    }

    /// Evaluates the expression for a row. Returns the result as the text of a CSV field; `None` is NULL.
    pub fn value<'f>(&self, field: &dyn Fn(usize) -> Field<'f>) -> Result<Option<String>, Problem> {
        self.evaluate(&self.root, field).map(|value| value.trimmed().as_text())
    }

    /// [`Expression::value`] for a text column, in which a DECIMAL keeps its trailing zeros.
    pub(super) fn text<'f>(&self, field: &dyn Fn(usize) -> Field<'f>) -> Result<Option<String>, Problem> {
        self.scaled(&self.root, field).map(|value| value.as_text())
    }

    /// Evaluates a part that may become text.
    fn scaled<'f>(&self, part: &Part, field: &dyn Fn(usize) -> Field<'f>) -> Result<Value, Problem> {
        Ok(match self.evaluate(part, field)? {
            Value::Number(number) => Value::Number(match (part.scale(), part) {
                // Without a common scale, that of the chosen branch stays.
                (None, Part::Choose(..) | Part::Coalesce(_) | Part::NullIf(_)) => number,
                (scale, _) => number.padded(scale.unwrap_or(0)),
            }),
            other => other,
        })
    }

    /// The file columns that the expression reads.
    pub fn columns(&self) -> Vec<usize> {
        let (mut found, mut left) = (Vec::new(), vec![&self.root]);
        while let Some(part) = left.pop() {
            match part {
                Part::Value(_) => {}
                Part::Column(at) => found.push(*at),
                Part::Call(_, parts) | Part::Coalesce(parts) => left.extend(parts),
                Part::Calculate(_, two)
                | Part::Compare(_, two)
                | Part::And(two)
                | Part::Or(two)
                | Part::NullIf(two) => {
                    left.extend(two.iter().map(|part| &**part));
                }
                Part::Cast(one, _) | Part::IsNull(one) | Part::Not(one) => left.push(one),
                Part::Choose(cases, last) => {
                    left.push(last);
                    left.extend(cases.iter().flat_map(|(condition, then)| [condition, then]));
                }
            }
        }
        found
    }

    fn truth<'f>(&self, part: &Part, field: &dyn Fn(usize) -> Field<'f>) -> Result<Option<bool>, Problem> {
        match self.evaluate(part, field)? {
            Value::Null => Ok(None),
            value => to_number(&value).map(|number| Some(number.is_true())),
        }
    }

    fn evaluate<'f>(&self, part: &Part, field: &dyn Fn(usize) -> Field<'f>) -> Result<Value, Problem> {
        Ok(match part {
            Part::Value(value) => value.clone(),
            Part::Column(at) => match field(*at) {
                None => Value::Null,
                Some(bytes) => {
                    let text = std::str::from_utf8(&bytes).map_err(|_| Problem("the text is not UTF-8".to_owned()))?;
                    Value::Text(text.to_owned())
                }
            },
            Part::Call(function, parts) => {
                let values = parts.iter().map(|part| self.scaled(part, field)).collect::<Result<Vec<Value>, _>>()?;
                if values.iter().any(|value| matches!(value, Value::Null)) {
                    return Ok(Value::Null);
                }
                (function.work)(&values, &self.clock)?
            }
            Part::Calculate(operation, [left, right]) => {
                match [self.evaluate(left, field)?, self.evaluate(right, field)?] {
                    [Value::Null, _] | [_, Value::Null] => Value::Null,
                    both => calculated(&both, *operation)?,
                }
            }
            Part::Compare(holds, [left, right]) => {
                let order = compare(&self.evaluate(left, field)?, &self.evaluate(right, field)?)?;
                of_truth(order.map(holds))
            }
            Part::NullIf([left, right]) => {
                let value = self.scaled(left, field)?;
                if compare(&value, &self.evaluate(right, field)?)? == Some(Ordering::Equal) {
                    Value::Null
                } else {
                    value
                }
            }
            Part::Cast(part, kind) if kind.is_text() => cast::cast(&self.scaled(part, field)?, *kind, &self.clock)?,
            Part::Cast(part, kind) => cast::cast(&self.evaluate(part, field)?.trimmed(), *kind, &self.clock)?,
            Part::IsNull(part) => of_truth(Some(matches!(self.evaluate(part, field)?, Value::Null))),
            Part::Not(part) => of_truth(self.truth(part, field)?.map(|holds| !holds)),
            Part::And([left, right]) => of_truth(match self.truth(left, field)? {
                Some(false) => Some(false),
                Some(true) => self.truth(right, field)?,
                None => self.truth(right, field)?.filter(|holds| !holds),
            }),
            Part::Or([left, right]) => of_truth(match self.truth(left, field)? {
                Some(true) => Some(true),
                Some(false) => self.truth(right, field)?,
                None => self.truth(right, field)?.filter(|holds| *holds),
            }),
            Part::Choose(cases, last) => {
                for (condition, then) in cases {
                    if self.truth(condition, field)? == Some(true) {
                        return self.scaled(then, field);
                    }
                }
                self.scaled(last, field)?
            }
            Part::Coalesce(parts) => {
                for part in parts {
                    let value = self.scaled(part, field)?;
                    if !matches!(value, Value::Null) {
                        return Ok(value);
                    }
                }
                Value::Null
            }
        })
    }
}

impl Value {
    /// Drops trailing zeros, so that an integral number parses as an integer or a date.
    fn trimmed(self) -> Value {
        if let Value::Number(number) = self { Value::Number(number.trim_zeros()) } else { self }
    }

    fn as_text(&self) -> Option<String> {
        match self {
            Value::Null => None,
            Value::Text(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
        }
    }
}

fn of_truth(truth: Option<bool>) -> Value {
    truth.map_or(Value::Null, |truth| Value::Number(Number::whole(i64::from(truth))))
}

fn compare(left: &Value, right: &Value) -> Result<Option<Ordering>, Problem> {
    Ok(match (left, right) {
        (Value::Null, _) | (_, Value::Null) => None,
        (Value::Text(left), Value::Text(right)) => Some(left.cmp(right)),
        _ => Some(to_number(left)?.compare(to_number(right)?)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Evaluate `text` for the row `a = 7`, `b = 'x y'`, `c = NULL`, `d = '2024-02-29 12:30:05'`, with the clock at
    /// 1970-01-02.
    fn value(text: &str) -> Result<String, String> {
        let names = ["a", "b", "C", "d"].map(str::to_owned);
        let row: [Option<&[u8]>; 4] = [Some(b"7"), Some(b"x y"), None, Some(b"2024-02-29 12:30:05")];
        let clock = Clock { now_us: 86_400_000_000, zone: zone::zone("+02:00").unwrap() };
        let parsed = Expression::parse(text, &names, clock).map_err(|error| error.message().to_owned())?;
        let found = parsed.value(&|at| row[at].map(Cow::Borrowed)).map_err(|problem| problem.0)?;
        Ok(found.unwrap_or_else(|| "NULL".to_owned()))
    }

    #[test]
    fn expressions_match_mysql() {
        for (text, wanted) in [
            ("a * 2 + 1", "15"),
            ("a-1", "6"),
            ("19.99 * 100", "1999"),
            ("1 + 2 * 3 - -4 / 2", "9"),
            ("(1 + 2) * a % 5", "1"),
            ("a div 2", "3"),
            ("a / 0", "NULL"),
            ("c + 1", "NULL"),
            ("upper(b)", "X Y"),
            ("concat(b, '-', a, '''')", "x y-7'"),
            ("CONCAT(`b`, \"q\")", "x yq"),
            ("if(a > 10, 'large', 'small')", "small"),
            ("if(b = '', 0, length(b))", "3"),
            ("ifnull(c, coalesce(NULL, 'z'))", "z"),
            ("case when a < 5 then 1 when a < 8 then 2 else 3 end", "2"),
            ("case when c = 1 then 1 end", "NULL"),
            ("a = 7 and (b <> 'x' or c is null) and not a is null", "1"),
            ("c = 1 or true", "1"),
            ("c = 1 and false", "0"),
            ("c is not null", "0"),
            ("substr(b, 2)", " y"),
            ("substring(b, -1, 5)", "y"),
            ("concat('[', substr(b, 0), substr(b, -9), ']')", "[]"),
            ("left(b, 1)", "x"),
            ("right(b, 1)", "y"),
            ("replace(b, ' ', '__')", "x__y"),
            ("lpad(a, 3, '0')", "007"),
            ("rpad(b, 2, '0')", "x "),
            ("split_part('a|b|c', '|', 2)", "b"),
            ("trim('  é ')", "é"),
            ("char_length('é')", "1"),
            ("round(2.345, 2)", "2.35"),
            ("abs(-a)", "7"),
            ("str_to_date('31/12/2024', '%d/%m/%Y')", "2024-12-31 00:00:00"),
            ("date_format(d, '%Y%m')", "202402"),
            ("year(d) * 100 + month(d)", "202402"),
            ("to_date(d)", "2024-02-29"),
            ("hour(d) + minute(d) + second(d)", "47"),
            ("from_unixtime(1709547630123 / 1000)", "2024-03-04 12:20:30.123000"),
            ("from_unixtime(1709547630123456 * 0.000001)", "2024-03-04 12:20:30.123456"),
            ("from_unixtime(1709547630123456 / 1000000)", "2024-03-04 12:20:30.123456"),
            ("concat(nullif('a', 'b'), nullif('c', NULL), nvl(nullif('1.0', 1), '-'))", "ac-"),
            ("from_unixtime(0)", "1970-01-01 02:00:00"),
            ("from_unixtime(0, '%H')", "02"),
            ("unix_timestamp('1970-01-01 02:00:01')", "1"),
            ("now()", "1970-01-02 02:00:00"),
            ("current_date", "1970-01-02"),
        ] {
            assert_eq!(value(text).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn evaluation_errors_reject_the_row() {
        for (text, problem) in [
            ("b * 2", "'x y' is no number"),
            ("if(b, 1, 2)", "'x y' is no number"),
            ("year(b)", "'x y' is no date or time"),
            ("str_to_date(b, '%Y')", "'x y' is no date in the form '%Y'"),
            ("lpad(b, 999999999, 'x')", "a text of more than"),
            ("replace(lpad('x', 4000000, 'x'), 'x', lpad('x', 4000000, 'x'))", "a text of more than"),
        ] {
            assert!(value(text).unwrap_err().contains(problem), "{text}: {:?}", value(text));
        }
    }

    #[test]
    fn invalid_expressions_are_rejected_with_a_reason() {
        for (text, part) in [
            ("", "a name expected at its end"),
            ("a +", "a name expected at its end"),
            ("a b", "an operator or the end expected at 'b'"),
            ("(a", "')' expected"),
            ("x + 1", "'x' is no column of the file; those are a, b, C, d"),
            ("to_bitmap(a)", "function 'to_bitmap' is not supported; there are"),
            ("upper()", "upper() does not take 0 arguments"),
            ("if(a, 1)", "if() does not take 2 arguments"),
            ("case a when 1 then 2 end", "WHEN expected at 'a when"),
            ("a in (1)", "an operator or the end expected"),
            ("'x", "a closing quote"),
        ] {
            assert!(value(text).unwrap_err().contains(part), "{text}: {:?}", value(text));
        }
        for deep in ["(".repeat(9_999), "-".repeat(9_999), "not ".repeat(9_999), "a + ".repeat(9_999) + "a"] {
            let error = value(&deep).unwrap_err();
            assert!(error.contains("more than 128 parts"), "{error}");
        }
        assert_eq!(value(&("a + ".repeat(120) + "a")).as_deref(), Ok("847"));
    }
}

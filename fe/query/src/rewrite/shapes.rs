//! Rewrites MySQL expression forms that DataFusion lacks: `REGEXP`, `SUBSTRING`, time plus interval, `->`, subscripts,
//! `MOD()` and `GROUP_CONCAT`. Part of [`super::dialect`]'s rewriting. Unrecognized forms are left unchanged. No I/O.

use crate::convert::MAX_FRACTION;
use crate::functions::casts::Target;
use crate::functions::date_parts::is_unit;
use crate::functions::times::is_time_unit;
use crate::functions::user_variables;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, CastKind, DataType, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArgumentClause, FunctionArgumentList, FunctionArguments, Ident, Interval, NullTreatment, ObjectName,
    ObjectNamePart, Subscript, TrimWhereField, UnaryOperator, Value,
};

/// Units of a day or longer. Adding them to a DATE gives a DATE.
const DAYS: [&str; 5] = ["YEAR", "QUARTER", "MONTH", "WEEK", "DAY"];
const TIMES: [&str; 4] = ["HOUR", "MINUTE", "SECOND", "MICROSECOND"];
/// Length of a date literal without a time.
const DATE_CHARS: usize = 10;

/// Rewrites one expression, whose children have already been rewritten.
pub(crate) fn reshape(expr: &mut Expr) {
    let new = match expr {
        Expr::RLike { negated, expr: text, pattern, .. } => {
            let found = call("regexp_like", vec![text.as_ref().clone(), pattern.as_ref().clone()]);
            let not = |found| Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(found) };
            Some(if *negated { nested(not(found)) } else { found })
        }
        Expr::Substring { expr: text, substring_from, substring_for, .. } => {
            let start = substring_from.as_deref().cloned().unwrap_or_else(|| number("1"));
            let mut all = vec![text.as_ref().clone(), start];
            all.extend(substring_for.as_deref().cloned());
            Some(call("substr", all))
        }
        Expr::Trim { expr: text, trim_where, trim_what, trim_characters: None } => {
            let name = match trim_where {
                Some(TrimWhereField::Leading) => "ltrim",
                Some(TrimWhereField::Trailing) => "rtrim",
                Some(TrimWhereField::Both) | None => "trim",
            };
            Some(call(name, [text].into_iter().chain(trim_what).map(|argument| taken(argument)).collect()))
        }
        Expr::BinaryOp { left, op, right } => match (left.as_ref(), op, right.as_ref()) {
            (time, BinaryOperator::Plus, Expr::Interval(interval))
            | (Expr::Interval(interval), BinaryOperator::Plus, time) => add(time, interval, false),
            (time, BinaryOperator::Minus, Expr::Interval(interval)) => add(time, interval, true),
            (text, BinaryOperator::Arrow, path) => Some(call("json_extract", vec![text.clone(), path.clone()])),
            (text, BinaryOperator::LongArrow, path) => {
                Some(call("json_unquote", vec![call("json_extract", vec![text.clone(), path.clone()])]))
            }
            _ => None,
        },
        Expr::Extract { field, expr: time, .. } => {
            let unit = field.to_string().to_ascii_lowercase();
            let unit = unit.strip_suffix('s').unwrap_or(&unit);
            is_unit(unit).then(|| call(unit, vec![taken(time)]))
        }
        Expr::CompoundFieldAccess { root, access_chain } => subscripted(root, access_chain),
        Expr::Identifier(name) => user_variable(std::slice::from_ref(name)),
        Expr::CompoundIdentifier(parts) => user_variable(parts),
        Expr::Function(function) => of_function(function),
        _ => None,
    };
    if let Some(new) = new {
        *expr = new;
    }
}

/// Rewrites `@name` to a function call, which can declare a DATETIME's digits and is folded to a constant.
fn user_variable(parts: &[Ident]) -> Option<Expr> {
    let first = parts.first().filter(|first| first.quote_style.is_none())?;
    first.value.strip_prefix('@').filter(|rest| !rest.starts_with('@'))?;
    let name = parts.iter().map(|part| part.value.as_str()).collect::<Vec<_>>().join(".");
    Some(call(user_variables::FUNCTION, vec![Expr::Value(Value::SingleQuotedString(name).into())]))
}

/// Rewrites `t.a[1].b` to calls of `element_at`. Slices are left to DataFusion.
fn subscripted(root: &Expr, mut chain: &[AccessExpr]) -> Option<Expr> {
    let mut root = root.clone();
    if let Expr::Identifier(first) = &root {
        let mut names = vec![first.clone()];
        while let [AccessExpr::Dot(Expr::Identifier(name)), rest @ ..] = chain {
            names.push(name.clone());
            chain = rest;
        }
        if names.len() > 1 {
            root = Expr::CompoundIdentifier(names);
        }
    }
    chain.iter().try_fold(root, |value, access| {
        let key = match access {
            AccessExpr::Dot(Expr::Identifier(name)) => {
                Expr::Value(Value::SingleQuotedString(name.value.clone()).into())
            }
            AccessExpr::Subscript(Subscript::Index { index }) => index.clone(),
            _ => return None,
        };
        Some(call("element_at", vec![value, key]))
    })
}

fn of_function(function: &mut Function) -> Option<Expr> {
    let name = function.name.to_string().to_ascii_lowercase();
    if name == "group_concat" {
        return group_concat(function);
    }
    let given: Vec<Expr> = arguments(function)?
        .iter()
        .map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
            _ => None,
        })
        .collect::<Option<_>>()?;
    match (name.as_str(), &given[..]) {
        ("mod", [left, right]) => {
            let (left, right) = (Box::new(nested(left.clone())), Box::new(nested(right.clone())));
            Some(nested(Expr::BinaryOp { left, op: BinaryOperator::Modulo, right }))
        }
        ("date_add" | "adddate", [time, Expr::Interval(interval)]) => add(time, interval, false),
        ("date_sub" | "subdate", [time, Expr::Interval(interval)]) => add(time, interval, true),
        ("timestampadd", [unit @ Expr::Identifier(_), count, time]) => {
            let unit = unit.to_string().to_ascii_uppercase();
            let unit = *DAYS.iter().chain(&TIMES).find(|known| **known == unit)?;
            Some(added(time, count.clone(), unit))
        }
        ("date_add" | "adddate", [time, days]) => Some(added(time, days.clone(), "DAY")),
        ("date_sub" | "subdate", [time, days]) => Some(added(time, minus(days.clone()), "DAY")),
        ("now" | "current_timestamp" | "localtime" | "localtimestamp" | "sysdate", [Expr::Value(digits)]) => {
            let digits = digits.to_string().parse::<u8>().ok()?.min(MAX_FRACTION);
            Some(datetime(call(&format!("now{digits}"), Vec::new()), digits.into()))
        }
        ("date_trunc", [time, unit]) if text_of(unit).is_some_and(is_time_unit) => {
            Some(call("date_trunc", vec![unit.clone(), time.clone()]))
        }
        ("unix_timestamp", []) => Some(call("unix_now", Vec::new())),
        ("from_unixtime", [seconds, format]) => {
            Some(call("date_format", vec![call("from_unixtime", vec![seconds.clone()]), format.clone()]))
        }
        _ => None,
    }
}

/// Rewrites a time plus or minus a single-unit interval.
fn add(time: &Expr, interval: &Interval, negative: bool) -> Option<Expr> {
    if interval.last_field.is_some() || matches!(time, Expr::Interval(_)) {
        return None;
    }
    let unit = interval.leading_field.as_ref()?.to_string().to_ascii_uppercase();
    let unit = unit.strip_suffix('S').unwrap_or(&unit);
    let unit = *DAYS.iter().chain(&TIMES).find(|known| **known == unit)?;
    let mut count = interval.value.as_ref().clone();
    if let Some(text) = text_of(&count) {
        text.trim().parse::<f64>().ok()?;
        count = number(text.trim());
    }
    Some(added(time, if negative { minus(count) } else { count }, unit))
}

fn added(time: &Expr, count: Expr, unit: &str) -> Expr {
    let days = DAYS.contains(&unit);
    let dated = text_of(time).is_some_and(|text| text.len() <= DATE_CHARS && !text.contains(':'));
    let numbered = matches!(time, Expr::Value(value) if matches!(&value.value, Value::Number(digits, _) if digits.len() <= "YYYYMMDD".len()));
    let time = if days && (dated || numbered) { cast(time.clone(), DataType::Date) } else { time.clone() };
    let unit = Expr::Value(Value::SingleQuotedString(unit.to_owned()).into());
    call(if days { "date_add" } else { "time_add" }, vec![time, count, unit])
}

pub(crate) fn text_of(expr: &Expr) -> Option<&str> {
    let Expr::Value(value) = expr else { return None };
    match &value.value {
        Value::SingleQuotedString(text) | Value::DoubleQuotedString(text) => Some(text),
        _ => None,
    }
}

/// Rewrites GROUP_CONCAT to `string_agg`, with the separator as an argument. As in Doris and StarRocks, a literal after
/// a single expression is also a separator.
fn group_concat(function: &mut Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &mut function.args else { return None };
    let mut given = Vec::with_capacity(list.args.len());
    for argument in &list.args {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = argument else { return None };
        given.push(expr.clone());
    }
    let mut separator = Value::SingleQuotedString(",".to_owned());
    let said = list.clauses.iter().any(|clause| matches!(clause, FunctionArgumentClause::Separator(_)));
    if let ([_, second], false) = (&given[..], said)
        && let Some(text) = text_of(second)
    {
        separator = Value::SingleQuotedString(text.to_owned());
        given.truncate(1);
    }
    let text = match given.len() {
        0 => return None,
        1 => given.remove(0),
        _ => call("concat", given),
    };
    list.clauses.retain_mut(|clause| match clause {
        FunctionArgumentClause::Separator(with) => {
            separator = with.value.clone();
            false
        }
        _ => true,
    });
    let separator = Expr::Value(separator.into());
    // DataFusion can order distinct values only by the values themselves, so convert them to text after ordering.
    if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) && !list.clauses.is_empty() {
        list.args = vec![unnamed(text)];
        rename(function, "array_agg");
        function.null_treatment = Some(NullTreatment::IgnoreNulls);
        return Some(call("join_elements", vec![Expr::Function(function.clone()), separator]));
    }
    list.args = vec![unnamed(text), unnamed(separator)];
    rename(function, "string_agg");
    None
}

fn unnamed(expr: Expr) -> FunctionArg {
    FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))
}

fn nested(expr: Expr) -> Expr {
    Expr::Nested(Box::new(expr))
}

fn minus(expr: Expr) -> Expr {
    Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(nested(expr)) }
}

pub(crate) fn number(digits: &str) -> Expr {
    Expr::Value(Value::Number(digits.to_owned(), false).into())
}

pub(super) fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, array: false, format: None }
}

pub(crate) fn taken(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::Value(Value::Null.into()))
}

pub(crate) fn datetime(expr: Expr, digits: u64) -> Expr {
    call(&Target::DateTime(Some(digits.min(MAX_FRACTION.into()) as u8)).name(), vec![expr])
}

pub(crate) fn call(name: &str, args: Vec<Expr>) -> Expr {
    let args = args.into_iter().map(unnamed).collect();
    Expr::Function(Function {
        name: ObjectName(vec![ObjectNamePart::Identifier(Ident::new(name))]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

pub(crate) fn rename(function: &mut Function, name: &str) {
    function.name = ObjectName(vec![ObjectNamePart::Identifier(Ident::new(name))]);
}

pub(crate) fn arguments(function: &mut Function) -> Option<&mut Vec<FunctionArg>> {
    match &mut function.args {
        FunctionArguments::List(list) => Some(&mut list.args),
        FunctionArguments::None | FunctionArguments::Subquery(_) => None,
    }
}

//! MySQL functions defined as macros over DataFusion's functions. Part of [`super::dialect`]'s rewriting. No I/O.

use super::shapes::{call, reshape, text_of};
use coffer_fe_sql::grammar::Grammar;
use coffer_fe_sql::walk;
use coffer_table::date_format::with_specifiers;
use datafusion::sql::sqlparser::ast::{Expr, VisitorMut};
use datafusion::sql::sqlparser::parser::Parser;
use std::ops::ControlFlow;

/// Each macro's name, argument count and expansion, in which `_1` is the first argument.
const MACROS: &[(&str, usize, &str)] = &[
    ("array_contains", 2, "(CASE WHEN _1 IS NOT NULL THEN array_position(_1, _2) IS NOT NULL END)"),
    ("array_position", 2, "(CASE WHEN _1 IS NOT NULL THEN coalesce(CAST(array_position(_1, _2) AS BIGINT), 0) END)"),
    ("bin", 1, "conv(_1, 10, 2)"),
    ("bit_count", 1, "octet_length(replace(conv(_1, 10, 2), '0', ''))"),
    ("bit_length", 1, "(octet_length(_1) * 8)"),
    ("date_diff", 3, "timestampdiff(_1, _3, _2)"),
    ("dayname", 1, "date_format(_1, '%W')"),
    ("dayofmonth", 1, "day(_1)"),
    ("dayofweek", 1, "((datediff(_1, '1970-01-04') % 7 + 7) % 7 + 1)"),
    ("dayofyear", 1, "(datediff(_1, date_trunc('year', _1)) + 1)"),
    ("days_add", 2, "date_add(_1, _2, 'DAY')"),
    ("days_diff", 2, "timestampdiff('DAY', _2, _1)"),
    ("days_sub", 2, "date_add(_1, -(_2), 'DAY')"),
    ("from_base64", 1, "to_binary(_1, 'encode64')"),
    ("from_binary", 1, "from_binary(_1, 'hex')"),
    ("from_days", 1, "date_add(CAST('0001-01-01' AS DATE), _1 - 366, 'DAY')"),
    ("get_json_bigint", 2, "TRY_CAST(json_unquote(json_extract(_1, _2)) AS BIGINT)"),
    ("get_json_double", 2, "TRY_CAST(json_unquote(json_extract(_1, _2)) AS DOUBLE)"),
    ("get_json_int", 2, "TRY_CAST(json_unquote(json_extract(_1, _2)) AS BIGINT)"),
    ("get_json_string", 2, "json_unquote(json_extract(_1, _2))"),
    ("hours_add", 2, "time_add(_1, _2, 'HOUR')"),
    ("hours_diff", 2, "timestampdiff('HOUR', _2, _1)"),
    ("hours_sub", 2, "time_add(_1, -(_2), 'HOUR')"),
    ("json_contains", 3, "json_contains(json_extract(_1, _3), _2)"),
    ("json_exists_path", 2, "(CASE WHEN _1 IS NOT NULL AND _2 IS NOT NULL THEN json_extract(_1, _2) IS NOT NULL END)"),
    ("json_extract_bigint", 2, "TRY_CAST(json_unquote(json_extract(_1, _2)) AS BIGINT)"),
    ("json_extract_bool", 2, "TRY_CAST(json_unquote(json_extract(_1, _2)) AS BOOLEAN)"),
    ("json_extract_double", 2, "TRY_CAST(json_unquote(json_extract(_1, _2)) AS DOUBLE)"),
    ("json_extract_int", 2, "TRY_CAST(json_unquote(json_extract(_1, _2)) AS INT)"),
    (
        "json_extract_string",
        2,
        "(CASE WHEN json_extract(_1, _2) <> 'null' THEN json_unquote(json_extract(_1, _2)) END)",
    ),
    ("json_keys", 2, "json_keys(json_extract(_1, _2))"),
    ("json_length", 2, "json_length(json_extract(_1, _2))"),
    ("json_value", 2, "(CASE WHEN json_extract(_1, _2) <> 'null' THEN json_unquote(json_extract(_1, _2)) END)"),
    (
        "jsonb_extract_string",
        2,
        "(CASE WHEN json_extract(_1, _2) <> 'null' THEN json_unquote(json_extract(_1, _2)) END)",
    ),
    // Months added to January 31 end on their last day.
    ("last_day", 1, "date(date_add(date_add(date_trunc('year', _1), 30, 'DAY'), month(_1) - 1, 'MONTH'))"),
    ("left", 2, "substr(_1, 1, _2)"),
    ("log", 1, "ln(_1)"),
    ("log", 2, "(ln(_2) / ln(_1))"),
    ("makedate", 2, "(CASE WHEN _2 > 0 THEN date_add(date(_1 * 10000 + 101), _2 - 1, 'DAY') END)"),
    ("map_contains_key", 2, "(CASE WHEN _1 IS NOT NULL THEN array_position(map_keys(_1), _2) IS NOT NULL END)"),
    ("map_contains_value", 2, "(CASE WHEN _1 IS NOT NULL THEN array_position(map_values(_1), _2) IS NOT NULL END)"),
    ("minutes_add", 2, "time_add(_1, _2, 'MINUTE')"),
    ("minutes_diff", 2, "timestampdiff('MINUTE', _2, _1)"),
    ("minutes_sub", 2, "time_add(_1, -(_2), 'MINUTE')"),
    ("monthname", 1, "date_format(_1, '%M')"),
    ("months_add", 2, "date_add(_1, _2, 'MONTH')"),
    ("months_diff", 2, "timestampdiff('MONTH', _2, _1)"),
    ("months_sub", 2, "date_add(_1, -(_2), 'MONTH')"),
    ("not_null_or_empty", 1, "coalesce(octet_length(_1) > 0, false)"),
    ("null_or_empty", 1, "coalesce(octet_length(_1) = 0, true)"),
    ("oct", 1, "conv(_1, 10, 8)"),
    ("pmod", 2, "((_1 % _2 + _2) % _2)"),
    (
        "regexp_extract",
        3,
        "(CASE WHEN _1 IS NULL OR _2 IS NULL THEN NULL WHEN _3 < 0 THEN '' \
         WHEN _3 >= 0 THEN coalesce(array_element(regexp_match(_1, concat('(', _2, ')')), _3 + 1), '') END)",
    ),
    ("regexp_replace", 3, "regexp_replace(_1, _2, regexp_replacement(_3), 'g')"),
    ("right", 2, "(CASE WHEN _2 > 0 THEN right(_1, _2) WHEN _2 <= 0 AND _1 IS NOT NULL THEN '' END)"),
    ("seconds_add", 2, "time_add(_1, _2, 'SECOND')"),
    ("seconds_diff", 2, "timestampdiff('SECOND', _2, _1)"),
    ("seconds_sub", 2, "time_add(_1, -(_2), 'SECOND')"),
    ("space", 1, "repeat(' ', _1)"),
    ("split", 2, "(CASE WHEN _2 IS NOT NULL THEN string_to_array(_1, nullif(_2, '')) END)"),
    ("split_by_string", 2, "(CASE WHEN _2 IS NOT NULL THEN string_to_array(_1, nullif(_2, '')) END)"),
    (
        "strcmp",
        2,
        "(CASE WHEN concat(_1) = concat(_2) THEN 0 WHEN concat(_1) < concat(_2) THEN -1 WHEN concat(_1) > concat(_2) THEN 1 END)",
    ),
    ("strleft", 2, "substr(_1, 1, _2)"),
    ("strright", 2, "(CASE WHEN _2 > 0 THEN right(_1, _2) WHEN _2 <= 0 AND _1 IS NOT NULL THEN '' END)"),
    ("timestamp", 1, "CAST(_1 AS TIMESTAMP(6))"),
    ("to_base64", 1, "from_binary(_1, 'encode64')"),
    ("to_binary", 1, "to_binary(_1, 'hex')"),
    ("to_date", 1, "date(_1)"),
    ("to_days", 1, "(datediff(_1, '0001-01-01') + 366)"),
    ("to_seconds", 1, "(timestampdiff('SECOND', '0001-01-01', _1) + 366 * 86400)"),
    ("truncate", 2, "trunc(_1, _2)"),
    ("unhex", 1, "to_binary(_1, 'hex')"),
    ("unix_timestamp", 2, "unix_timestamp(str_to_date(_1, _2))"),
    ("weekday", 1, "((datediff(_1, '1970-01-05') % 7 + 7) % 7)"),
    ("weekofyear", 1, "week(_1, 3)"),
    ("weeks_add", 2, "date_add(_1, _2, 'WEEK')"),
    ("weeks_diff", 2, "timestampdiff('WEEK', _2, _1)"),
    ("weeks_sub", 2, "date_add(_1, -(_2), 'WEEK')"),
    ("years_add", 2, "date_add(_1, _2, 'YEAR')"),
    ("years_diff", 2, "timestampdiff('YEAR', _2, _1)"),
    ("years_sub", 2, "date_add(_1, -(_2), 'YEAR')"),
];

/// Expands a function call, if it is a macro.
pub(crate) fn expand(name: &str, arguments: &[Expr]) -> Option<Expr> {
    if matches!(name, "greatest" | "least") && !arguments.is_empty() {
        // The result is NULL if any argument is NULL.
        let each = |text: fn(usize) -> String| (1..=arguments.len()).map(text).collect::<Vec<String>>();
        let (nulls, all) = (each(|n| format!("_{n} IS NULL")), each(|n| format!("_{n}")));
        return filled(
            &format!("(CASE WHEN {} THEN NULL ELSE {name}({}) END)", nulls.join(" OR "), all.join(", ")),
            arguments,
        );
    }
    match (name, arguments) {
        // A format without time specifiers returns a DATE.
        ("str_to_date", [_, form]) if !has_time(form) => return filled("date(str_to_date(_1, _2))", arguments),
        ("str_to_date", [_, form]) if text_of(form).is_some_and(|form| form.contains("%f")) => {
            return filled("as_datetime6(str_to_date(_1, _2))", arguments);
        }
        ("map", []) => return filled("map(make_array(), make_array())", arguments),
        ("md5sum", [_, ..]) => return Some(call("md5", vec![call("concat", arguments.to_vec())])),
        ("field" | "elt", [_, rest @ ..]) if !rest.is_empty() => {
            let case = |at: usize| match name {
                "field" => format!("WHEN _1 = _{} THEN {}", at + 2, at + 1),
                _ => format!("WHEN as_bits(_1) = {} THEN concat(_{})", at + 1, at + 2),
            };
            let cases: Vec<String> = (0..rest.len()).map(case).collect();
            let other = if name == "field" { "ELSE 0 " } else { "" };
            return filled(&format!("(CASE {} {other}END)", cases.join(" ")), arguments);
        }
        _ => {}
    }
    let (_, _, text) = MACROS.iter().find(|(known, count, _)| *known == name && *count == arguments.len())?;
    filled(text, arguments)
}

/// Whether a `str_to_date` format may contain time specifiers.
fn has_time(form: &Expr) -> bool {
    text_of(form)
        .map(with_specifiers)
        .is_none_or(|form| "HkhIlisSfprT".chars().any(|letter| form.contains(&format!("%{letter}"))))
}

/// Parses the expression template `text` and substitutes `arguments` for `_1`, `_2` and so on. The arguments are
/// inserted as syntax trees, because printing and reparsing them could change their string literals.
pub fn filled(text: &str, arguments: &[Expr]) -> Option<Expr> {
    let mut expr = parsed(text)?;
    let _ = walk(&mut expr, &mut Arguments(arguments));
    Some(expr)
}

fn parsed(text: &str) -> Option<Expr> {
    let mut expr = Parser::new(&Grammar).try_with_sql(text).ok()?.parse_expr().ok()?;
    let _ = walk(&mut expr, &mut Shapes);
    Some(expr)
}

/// Applies [`reshape`] to a parsed template, where functions such as `substr` appear as special syntax nodes.
struct Shapes;

impl VisitorMut for Shapes {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        reshape(expr);
        ControlFlow::Continue(())
    }
}

struct Arguments<'a>(&'a [Expr]);

impl VisitorMut for Arguments<'_> {
    type Break = ();

    // Replace in post-order, so that the inserted arguments are not visited.
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let number = match expr {
            Expr::Identifier(name) => name.value.strip_prefix('_').and_then(|number| number.parse::<usize>().ok()),
            _ => None,
        };
        if let Some(argument) = number.and_then(|number| self.0.get(number.checked_sub(1)?)) {
            *expr = Expr::Nested(Box::new(argument.clone()));
        }
        ControlFlow::Continue(())
    }
}

/// The value that `count(DISTINCT a, b)` counts: a struct of the arguments, or NULL if any of them is NULL.
pub(crate) fn distinct_tuple(exprs: &[Expr]) -> Option<Expr> {
    let each = |text: fn(usize) -> String| (1..=exprs.len()).map(text).collect::<Vec<String>>();
    let (there, all) = (each(|n| format!("_{n} IS NOT NULL")), each(|n| format!("_{n}")));
    filled(&format!("(CASE WHEN {} THEN struct({}) END)", there.join(" AND "), all.join(", ")), exprs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macros_parse_and_are_sorted() {
        assert!(MACROS.is_sorted_by_key(|(name, count, _)| (*name, *count)));
        for &(name, count, text) in MACROS {
            let arguments: Vec<Expr> = (1..=count).map(|n| parsed(&format!("a{n}")).unwrap()).collect();
            let shown = expand(name, &arguments).unwrap_or_else(|| panic!("{text}")).to_string();
            assert!((1..=count).all(|n| shown.contains(&format!("(a{n})"))) && !shown.contains("_1"), "{shown}");
        }
        assert!(expand("weekday", &[]).is_none() && expand("nope", &[]).is_none());
    }
}

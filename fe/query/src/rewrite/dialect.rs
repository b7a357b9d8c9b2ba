//! Rewrites MySQL syntax that DataFusion spells differently: function names, cast types and the table DUAL. Runs before
//! planning, together with [`super::shapes`].

use super::macros::{distinct_tuple, expand};
use super::shapes::{arguments, call, datetime, number, rename, reshape, taken};
use super::versions::Versions;
use super::{aggregates, groups};
use crate::convert::written_fraction;
use crate::functions::casts::Target;
use crate::functions::rounding::INTEGER_PART;
use coffer_fe_meta::error::syntax;
use coffer_fe_sql::time_travel;
use coffer_stdx::Error;
use datafusion::sql::sqlparser::ast::{
    CastKind, CharacterLength, DataType, ExactNumberInfo, Expr, FunctionArg, FunctionArgExpr, Ident, ObjectNamePart,
    Query, Select, SetExpr, SetOperator, SetQuantifier, TableAlias, TableFactor, TimezoneInfo, TypedString, Value,
    VisitorMut,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// MySQL error number for a literal too large for a DOUBLE.
const ILLEGAL_DOUBLE: u16 = 1367;
/// Pairs of a MySQL or Doris function name and DataFusion's. [`super::aggregates`] also rewrites some calls' arguments.
const RENAMED: &[(&str, &str)] = &[
    ("any_value", "first_value"),
    ("approx_count_distinct", "approx_distinct"),
    ("array", "make_array"),
    ("array_join", "join_elements"),
    ("array_remove", "array_remove_all"),
    ("arrays_overlap", "array_has_any"),
    ("cardinality", "array_size"),
    ("ceiling", "ceil"),
    ("collect_list", "array_agg"),
    ("collect_set", "array_agg"),
    ("count_if", "count"),
    ("covar", "covar_pop"),
    ("curdate", "current_date"),
    ("curtime", "current_time"),
    ("group_array", "array_agg"),
    ("group_bit_and", "bit_and"),
    ("group_bit_or", "bit_or"),
    ("group_bit_xor", "bit_xor"),
    ("json_parse", "parse_json"),
    ("json_parse_error_to_null", "try_parse_json"),
    ("json_query", "json_extract"),
    ("jsonb_extract", "json_extract"),
    ("jsonb_parse", "parse_json"),
    ("jsonb_valid", "json_valid"),
    ("lcase", "lower"),
    ("length", "octet_length"),
    ("localtime", "now"),
    ("localtimestamp", "now"),
    ("map_size", "array_size"),
    ("max_by", "first_value"),
    ("mid", "substr"),
    ("min_by", "first_value"),
    ("multi_distinct_count", "count"),
    ("ndv", "approx_distinct"),
    ("percentile", "percentile_cont"),
    ("percentile_approx", "approx_percentile_cont"),
    ("pow", "power"),
    ("rand", "random"),
    ("sha", "sha1"),
    ("sign", "signum"),
    ("size", "array_size"),
    ("std", "stddev_pop"),
    ("stddev", "stddev_pop"),
    ("struct_element", "element_at"),
    ("sysdate", "now"),
    ("ucase", "upper"),
    ("variance", "var_pop"),
    ("variance_pop", "var_pop"),
    ("variance_samp", "var_samp"),
];

pub(crate) fn engine_name(name: &str) -> &str {
    RENAMED.iter().find(|(mysql, _)| *mysql == name).map_or(name, |(_, engine)| engine)
}

/// Removes `FROM DUAL`, because a SELECT without a table also returns one row.
pub(crate) struct Dual;

impl VisitorMut for Dual {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let [only] = &select.from[..]
            && only.joins.is_empty()
            && let TableFactor::Table { name, .. } = &only.relation
            && name.to_string().eq_ignore_ascii_case("dual")
        {
            select.from.clear();
        }
        ControlFlow::Continue(())
    }
}

/// A table of which a statement reads only some partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) table: String,
    /// The partition names, as written; empty for all.
    pub(crate) partitions: Vec<String>,
    pub(crate) versions: Versions,
    /// The time of FOR TIME AS OF, as written.
    pub(crate) as_of: Option<String>,
}

/// Replaces `FROM t PARTITION (p)` with a synthetic table name, because DataFusion would silently read the whole table.
/// Likewise for FOR TIME AS OF. Rejects malformed clauses that would parse as an alias.
#[derive(Debug, Default)]
pub(crate) struct Partitions {
    /// The table and partitions behind each synthetic name.
    pub(crate) parts: BTreeMap<String, Part>,
    /// The names that WITH clauses define.
    subqueries: Vec<String>,
}

impl VisitorMut for Partitions {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        self.subqueries
            .extend(query.with.iter().flat_map(|with| &with.cte_tables).map(|one| one.alias.name.value.clone()));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        time_travel::check_place(factor).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        let TableFactor::Table { name, partitions, alias, with_hints, args, .. } = factor else {
            return ControlFlow::Continue(());
        };
        // Reject `t PARTITIONS (p)` and `t PARTITION p`, in which the parser takes the keyword for an alias.
        let named = alias.as_ref().is_some_and(|alias| {
            let name = &alias.name;
            let word = ["partition", "partitions"].iter().any(|word| name.value.eq_ignore_ascii_case(word));
            name.quote_style.is_none() && word
        });
        if named {
            return ControlFlow::Break(syntax("partitions of a table are named as in FROM t PARTITION (p1, p2)"));
        }
        let versions =
            Versions::of(&std::mem::take(with_hints)).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        if versions != Versions::default() && partitions.len() != 1 {
            return ControlFlow::Break(syntax(
                "versions belong to one partition: write FROM t PARTITION (p) WITH (...)",
            ));
        }
        let as_of = time_travel::take_time(args).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        if let (Some(_), [ObjectNamePart::Identifier(table)]) = (&as_of, &name.0[..])
            && self.subqueries.iter().any(|known| known.eq_ignore_ascii_case(&table.value))
        {
            return ControlFlow::Break(syntax(
                "FOR TIME AS OF cannot read a WITH query; name a table with its database",
            ));
        }
        let partitions: Vec<String> = std::mem::take(partitions).into_iter().map(|name| name.value).collect();
        if let Some(ObjectNamePart::Identifier(table)) =
            name.0.last_mut().filter(|_| !partitions.is_empty() || as_of.is_some())
        {
            let part = Part { table: table.value.clone(), partitions, versions, as_of };
            // Alias the synthetic table, so that references to the original name still resolve.
            alias.get_or_insert_with(|| TableAlias {
                explicit: true,
                name: table.clone(),
                columns: Vec::new(),
                at: None,
            });
            let mut unlike_any_table = format!("{} PARTITION ({})", part.table, part.partitions.join(", "));
            if versions != Versions::default() || part.as_of.is_some() {
                unlike_any_table = format!("{unlike_any_table} WITH ({versions:?}, {:?})", part.as_of);
            }
            *table = Ident::with_quote('`', &unlike_any_table);
            self.parts.insert(unlike_any_table, part);
        }
        ControlFlow::Continue(())
    }
}

/// Rejects constructs that DataFusion would misread or report confusingly: bit literals such as `b'101'`, numbers too
/// large for a DOUBLE, BITMAP and HLL functions, and `INTERSECT ALL` and `EXCEPT ALL`, which mishandle duplicates.
pub(crate) struct RejectUnsupported;

impl VisitorMut for RejectUnsupported {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        match unsupported_all_operator(&query.body) {
            Some(what) => ControlFlow::Break(Error::not_supported(format!("{what} ALL is not supported"))),
            None => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if let Expr::Function(function) = expr
            && let name = function.name.to_string().to_ascii_lowercase()
            && name.split('_').any(|word| matches!(word, "bitmap" | "hll"))
        {
            return ControlFlow::Break(Error::not_supported(format!(
                "the function {name} is not supported, because Coffer has no BITMAP or HLL type: use count(DISTINCT ...) or ndv"
            )));
        }
        if let Expr::Prefixed { prefix, .. } = expr
            && !prefix.value.eq_ignore_ascii_case("_binary")
        {
            return ControlFlow::Break(Error::not_supported(format!(
                "the character set introducer {prefix} is not supported for this value: write a plain UTF-8 string"
            )));
        }
        let Expr::Value(value) = expr else { return ControlFlow::Continue(()) };
        match &value.value {
            Value::SingleQuotedByteStringLiteral(bits) | Value::DoubleQuotedByteStringLiteral(bits) => {
                ControlFlow::Break(Error::not_supported(format!(
                    "the bit literal b'{bits}' is not supported: write a number, or bytes as x'...'"
                )))
            }
            Value::Number(digits, _)
                if digits.contains(['e', 'E']) && digits.parse::<f64>().is_ok_and(f64::is_infinite) =>
            {
                let text = format!("Illegal double '{digits}' value found during parsing");
                ControlFlow::Break(Error::invalid(text).numbered(ILLEGAL_DOUBLE))
            }
            _ => ControlFlow::Continue(()),
        }
    }
}

fn unsupported_all_operator(body: &SetExpr) -> Option<SetOperator> {
    let SetExpr::SetOperation { op, set_quantifier, left, right } = body else { return None };
    let all = *op != SetOperator::Union && *set_quantifier == SetQuantifier::All;
    all.then_some(*op).or_else(|| unsupported_all_operator(left)).or_else(|| unsupported_all_operator(right))
}

pub(crate) struct Functions;

impl VisitorMut for Functions {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        groups::reshape(select);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            // The grammar has made the value of `_binary` hexadecimal.
            Expr::Prefixed { value, .. } => *expr = taken(value),
            Expr::Cast { kind, expr: inner, data_type, array: false, format: None } => {
                *expr = cast(kind.clone(), taken(inner), data_type.clone());
            }
            Expr::Convert { is_try, expr: inner, data_type: Some(data_type), charset: None, .. } => {
                let kind = if *is_try { CastKind::TryCast } else { CastKind::Cast };
                *expr = cast(kind, taken(inner), data_type.clone());
            }
            Expr::TypedString(TypedString { data_type, value, .. }) => {
                if let DataType::Datetime(digits @ None) | DataType::Timestamp(digits @ None, TimezoneInfo::None) =
                    data_type
                {
                    *digits = value.clone().into_string().map(|text| written_fraction(&text).into());
                }
                *expr = cast(CastKind::Cast, Expr::Value(value.clone()), data_type.clone());
            }
            // All text is UTF-8, so a character set conversion does nothing.
            Expr::Convert { expr: inner, data_type: None, charset: Some(_), .. } => *expr = inner.as_ref().clone(),
            _ => reshape(expr),
        }
        let Expr::Function(function) = expr else { return ControlFlow::Continue(()) };
        let name = function.name.to_string().to_ascii_lowercase();
        aggregates::reshape(&name, function);
        let mut given = arguments(function).into_iter().flatten().map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
            _ => None,
        });
        match name.as_str() {
            "count" => {
                let given: Option<Vec<Expr>> = given.map(|argument| argument.cloned()).collect();
                let several = given.filter(|given| given.len() > 1).and_then(|given| distinct_tuple(&given));
                if let (Some(one), Some(arguments)) = (several, arguments(function)) {
                    *arguments = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(one))];
                }
            }
            // MySQL writes the unit as a keyword, but the function takes a string.
            "timestampdiff" => {
                if let Some(Some(unit @ Expr::Identifier(_))) = given.next() {
                    *unit = Expr::Value(Value::SingleQuotedString(unit.to_string()).into());
                }
            }
            _ => {
                let given: Option<Vec<Expr>> = given.map(|argument| argument.cloned()).collect();
                if let Some(new) = given.and_then(|given| expand(&name, &given)) {
                    *expr = new;
                    return ControlFlow::Continue(());
                }
            }
        }
        if engine_name(&name) != name {
            rename(function, engine_name(&name));
            // These give an empty array for no values, where `array_agg` gives NULL.
            if matches!(name.as_str(), "collect_list" | "collect_set" | "group_array") {
                *expr = call("coalesce", vec![taken(expr), call("make_array", Vec::new())]);
            }
        } else if name == "locate" {
            // LOCATE(what, text) is strpos(text, what).
            if let Some(arguments) = arguments(function).filter(|arguments| arguments.len() == 2) {
                arguments.swap(0, 1);
                rename(function, "strpos");
            }
        } else if name == "isnull"
            && let Some([FunctionArg::Unnamed(FunctionArgExpr::Expr(inner))]) =
                arguments(function).map(|list| &list[..])
        {
            *expr = Expr::Nested(Box::new(Expr::IsNull(Box::new(inner.clone()))));
        }
        ControlFlow::Continue(())
    }
}

fn cast(kind: CastKind, value: Expr, data_type: DataType) -> Expr {
    let data_type = match data_type {
        DataType::Signed | DataType::SignedInteger => DataType::BigInt(None),
        DataType::Unsigned | DataType::UnsignedInteger => DataType::BigIntUnsigned(None),
        DataType::Datetime(digits) | DataType::Timestamp(digits @ Some(_), TimezoneInfo::None) => {
            return datetime(value, digits.unwrap_or(0));
        }
        DataType::Timestamp(None, TimezoneInfo::None) => DataType::Timestamp(Some(6), TimezoneInfo::None),
        DataType::Char(Some(CharacterLength::IntegerLength { length, .. }))
        | DataType::Varchar(Some(CharacterLength::IntegerLength { length, .. })) => {
            return call("substr", vec![value, number("1"), number(&length.to_string())]);
        }
        DataType::JSON | DataType::JSONB => {
            return call(if kind == CastKind::TryCast { "try_parse_json" } else { "parse_json" }, vec![value]);
        }
        DataType::Binary(None) | DataType::Varbinary(None) | DataType::Blob(None) => {
            let text = call(&Target::TextOrBytes.name(), vec![value]);
            return cast(kind, text, DataType::Bytea);
        }
        DataType::Time(None, TimezoneInfo::None) => return call(&Target::Time.name(), vec![value]),
        DataType::Custom(name, _) if name.to_string().eq_ignore_ascii_case("largeint") => {
            let whole = call(INTEGER_PART.name, vec![value]);
            return cast(kind, whole, DataType::Decimal(ExactNumberInfo::PrecisionAndScale(38, 0)));
        }
        DataType::Custom(name, arguments) => match standard_type(&name.to_string(), &arguments) {
            Some(standard) => return cast(kind, value, standard),
            None => DataType::Custom(name, arguments),
        },
        other => other,
    };
    Expr::Cast { kind, expr: Box::new(value), data_type, array: false, format: None }
}

/// The standard SQL type for a Doris or StarRocks type name.
fn standard_type(name: &str, arguments: &[String]) -> Option<DataType> {
    let numbers = arguments.iter().map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>()?;
    let decimal =
        |precision, scale: u64| DataType::Decimal(ExactNumberInfo::PrecisionAndScale(precision, scale.cast_signed()));
    Some(match (name.to_ascii_lowercase().as_str(), &numbers[..]) {
        ("decimalv3" | "decimal32" | "decimal64" | "decimal128", [precision, scale]) => decimal(*precision, *scale),
        ("datev2", []) => DataType::Date,
        ("datetimev2", [] | [_]) => DataType::Datetime(numbers.first().copied()),
        ("variant", []) => DataType::JSON,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::walk;
    use datafusion::sql::sqlparser::dialect::MySqlDialect;
    use datafusion::sql::sqlparser::parser::Parser;

    #[test]
    fn functions_get_the_names_of_the_engine() {
        for (sql, expected) in [
            ("SELECT UCASE(lcase(a))", "SELECT upper(lower(a))"),
            ("SELECT locate('x', a)", "SELECT strpos(a, 'x')"),
            ("SELECT timestampdiff(DAY, a, b), left(a, 2)", "SELECT timestampdiff('DAY', a, b), substr((a), 1, (2))"),
            ("SELECT ISNULL(a), curdate()", "SELECT (a IS NULL), current_date()"),
            ("SELECT count(*), isnull()", "SELECT count(*), isnull()"),
            (
                "SELECT count(DISTINCT a, b)",
                "SELECT count(DISTINCT (CASE WHEN (a) IS NOT NULL AND (b) IS NOT NULL THEN struct((a), (b)) END))",
            ),
            ("SELECT a->>'$.b'", "SELECT json_unquote(json_extract(a, '$.b'))"),
            ("SELECT cast(a AS signed), cast(a AS unsigned)", "SELECT CAST(a AS BIGINT), CAST(a AS BIGINT UNSIGNED)"),
            ("SELECT cast(a AS largeint)", "SELECT CAST(integer_part(a) AS DECIMAL(38,0))"),
            ("SELECT cast(a AS datetime(3))", "SELECT as_datetime3(a)"),
            ("SELECT convert(a, unsigned integer)", "SELECT CAST(a AS BIGINT UNSIGNED)"),
            (
                "SELECT cast(a AS timestamp), timestamp '9999-12-31'",
                "SELECT CAST(a AS TIMESTAMP(6)), as_datetime0('9999-12-31')",
            ),
            ("SELECT a NOT RLIKE 'b', a REGEXP b", "SELECT (NOT regexp_like(a, 'b')), regexp_like(a, b)"),
            ("SELECT substr(a, -2), substring(a from 2 for 3)", "SELECT substr(a, -2), substr(a, 2, 3)"),
            ("SELECT length(a), mod(a + 1, 4)", "SELECT octet_length(a), ((a + 1) % (4))"),
            ("SELECT date_add(a, interval b day)", "SELECT date_add(a, b, 'DAY')"),
            (
                "SELECT date_sub('2024-01-31', interval '1' month)",
                "SELECT date_add(CAST('2024-01-31' AS DATE), -(1), 'MONTH')",
            ),
            ("SELECT a - interval 1 + 1 hour", "SELECT time_add(a, -(1 + 1), 'HOUR')"),
            (
                "SELECT adddate(a, 7), now(6), unix_timestamp()",
                "SELECT date_add(a, 7, 'DAY'), as_datetime6(now6()), unix_now()",
            ),
            ("SELECT 1 FROM dual WHERE 1 = 0", "SELECT 1 WHERE 1 = 0"),
            ("SELECT 1 FROM dual, dual2", "SELECT 1 FROM dual, dual2"),
        ] {
            let mut statements = Parser::parse_sql(&MySqlDialect {}, sql).unwrap();
            let _ = walk(&mut statements[0], &mut Functions);
            let _ = walk(&mut statements[0], &mut Dual);
            assert_eq!(statements[0].to_string(), expected);
        }
    }

    #[test]
    fn a_partition_clause_is_not_ignored() {
        for (sql, expected) in [
            ("SELECT * FROM t PARTITION (p)", Some("SELECT * FROM `t PARTITION (p)` AS t")),
            ("SELECT t.a FROM d.`t` PARTITION (p) u", Some("SELECT t.a FROM d.`t PARTITION (p)` u")),
            ("SELECT * FROM t PARTITIONS(p)", None),
            (
                "SELECT 1 FROM (SELECT * FROM a, t PARTITION (p, Q)) x",
                Some("SELECT 1 FROM (SELECT * FROM a, `t PARTITION (p, Q)` AS t) x"),
            ),
            ("SELECT * FROM t `partition`", Some("SELECT * FROM t `partition`")),
            (
                "SELECT row_number() OVER (PARTITION BY a) FROM t",
                Some("SELECT row_number() OVER (PARTITION BY a) FROM t"),
            ),
        ] {
            let mut statements = Parser::parse_sql(&MySqlDialect {}, sql).unwrap();
            let mut found = Partitions::default();
            let refused = walk(&mut statements[0], &mut found).is_break();
            assert_eq!((!refused).then(|| statements[0].to_string()).as_deref(), expected, "{sql}");
            assert_eq!(!found.parts.is_empty(), sql.contains("PARTITION (p") && !refused, "{sql}");
        }
    }
}

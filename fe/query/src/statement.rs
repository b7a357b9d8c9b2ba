//! A parsed statement before planning: the tables that it reads and its column headings.

use crate::errors::from_engine;
use crate::rewrite::dialect::{Dual, Functions, Part, Partitions, RejectUnsupported};
use crate::rewrite::having::Having;
use crate::rewrite::names::Names;
use crate::rewrite::operands::Operands;
use crate::rewrite::rows::Rows;
use crate::rewrite::sorted_casts::SortedCasts;
use crate::rewrite::subqueries::Subqueries;
use crate::rewrite::volatile::VolatileCalls;
use crate::rewrite::wildcards::Wildcards;
use crate::rewrite::written_groups::WrittenGroups;
use crate::scan::pin::Pinned;
use crate::system_tables::{INFORMATION_SCHEMA, column_names};
use coffer_fe_meta::error::syntax;
use coffer_fe_sql::ast::ObjectName;
use coffer_fe_sql::grammar::{Grammar, MAX_QUERY_NESTING};
use coffer_fe_sql::{time_travel, walk};
use coffer_stdx::{Error, Result};
use datafusion::execution::session_state::SessionState;
use datafusion::sql::parser::{DFParserBuilder, Statement};
use datafusion::sql::sqlparser::ast::{self as sql, Expr, ObjectNamePart, SelectItem, SetExpr, VisitorMut};
use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;

#[derive(Debug, Clone)]
pub(super) struct Parsed {
    statement: Statement,
}

/// The objects that a statement reads.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct References {
    pub(super) names: Vec<ObjectName>,
    /// The PARTITION clauses, keyed by the synthetic table name that replaces each in the statement.
    pub(super) parts: BTreeMap<String, Part>,
    /// Whether the statement reads `information_schema`.
    pub(super) catalog: bool,
    /// The tables of `information_schema` that it names.
    pub(super) system: Vec<String>,
}

pub(super) fn parse(text: &str) -> Result<Parsed> {
    let parse = || {
        let builder = match time_travel::tokens(text) {
            Some(tokens) => DFParserBuilder::new(tokens),
            None => DFParserBuilder::new(text),
        };
        builder.with_dialect(&Grammar).with_recursion_limit(MAX_QUERY_NESTING).build()?.parse_statements()
    };
    let mut statements = parse().map_err(|error| from_engine(&error))?;
    match (statements.pop_front(), statements.is_empty()) {
        (Some(statement), true) => {
            check_kind(&statement)?;
            Ok(Parsed { statement })
        }
        _ => Err(syntax("one statement is expected")),
    }
}

impl Parsed {
    pub(super) fn of(query: Box<sql::Query>) -> Parsed {
        Parsed { statement: Statement::Statement(Box::new(sql::Statement::Query(query))) }
    }

    pub(super) fn into_statement(mut self) -> Statement {
        if let Some(inner) = query_of(&mut self.statement) {
            let _ = walk(inner, &mut Wildcards);
            let _ = walk(inner, &mut Having);
            let _ = walk(inner, &mut VolatileCalls::default());
            let _ = walk(inner, &mut Subqueries::default());
            let _ = walk(inner, &mut Rows);
            let _ = walk(inner, &mut Exponents);
            let _ = walk(inner, &mut Functions);
            let _ = walk(inner, &mut SortedCasts);
            let _ = walk(inner, &mut Operands);
            let _ = walk(inner, &mut WrittenGroups);
        }
        self.statement
    }

    /// Prints the statement as text that parses back identically, or fails with NotSupported. Privileges are checked on
    /// the syntax tree but a view stores the text, so a mismatch could expose any table.
    pub(super) fn text(&mut self) -> Result<String> {
        match &mut self.statement {
            Statement::Statement(inner) => coffer_fe_sql::view_text::print(inner),
            _ => Err(syntax("a view must be a SELECT statement")),
        }
    }

    pub(super) fn visit(&mut self, visitor: &mut impl VisitorMut<Break = ()>) {
        if let Some(inner) = query_of(&mut self.statement) {
            let _ = walk(inner, visitor);
        }
    }

    /// The tables that the statement names, excluding common table expressions.
    pub(super) fn tables(&mut self, state: &SessionState, current: Option<&str>) -> Result<References> {
        let mut parts = BTreeMap::new();
        if let Some(inner) = query_of(&mut self.statement) {
            let mut partitions = Partitions::default();
            if let ControlFlow::Break(error) = walk(inner, &mut partitions) {
                return Err(error);
            }
            parts = partitions.parts;
            if let ControlFlow::Break(error) = walk(inner, &mut RejectUnsupported) {
                return Err(error);
            }
            let _ = walk(inner, &mut Dual);
            let _ = walk(inner, &mut FoldCatalog);
        }
        let references = state.resolve_table_references(&self.statement).map_err(|error| from_engine(&error))?;
        let mut wanted = References { names: Vec::new(), parts, catalog: false, system: Vec::new() };
        for reference in references {
            match reference.schema().or(current.filter(|current| *current == INFORMATION_SCHEMA)) {
                Some(INFORMATION_SCHEMA) => {
                    wanted.catalog = true;
                    wanted.system.push(reference.table().to_ascii_lowercase());
                }
                database => wanted
                    .names
                    .push(ObjectName { database: database.map(str::to_owned), name: reference.table().to_owned() }),
            }
        }
        Ok(wanted)
    }

    /// Rewrites column references to their declared case.
    pub(super) fn fix_names(&mut self, pinned: &Pinned, system: &[String]) {
        let mut names = Names::default();
        let tables = pinned.databases.values().flat_map(|tables| tables.values());
        for column in tables.filter(|table| table.readable).flat_map(|table| &table.table.schema.columns) {
            names.add(&column.name);
            if matches!(column.kind, coffer_table::ColumnType::Nested(_)) {
                names.add_nested(&column.name);
            }
        }
        pinned.view_columns.iter().for_each(|name| names.add(name));
        system.iter().flat_map(|table| column_names(table)).for_each(|name| names.add(name));
        names.apply(&mut self.statement);
    }

    /// The result headings: aliases, or else the expressions as written. `None` if there is a `*` or the statement is
    /// not a SELECT. DataFusion needs unique names, so duplicates are renamed in the statement but keep their heading.
    pub(super) fn take_headings(&mut self) -> Option<Vec<String>> {
        let select = first_select(&mut self.statement)?;
        let headings: Vec<String> = select.projection.iter().map(heading).collect::<Option<_>>()?;
        let mut seen = HashSet::new();
        for (number, item) in select.projection.iter_mut().enumerate() {
            let text = match &*item {
                SelectItem::ExprWithAlias { alias, .. } => alias.value.to_ascii_lowercase(),
                other => other.to_string().to_ascii_lowercase(),
            };
            if seen.insert(text) {
                continue;
            }
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = &*item {
                let alias = sql::Ident::new(format!("{} ({number})", headings[number]));
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
            }
        }
        Some(headings)
    }
}

/// Rejects everything but queries and EXPLAIN of queries.
fn check_kind(statement: &Statement) -> Result<()> {
    match statement {
        Statement::Statement(inner) if matches!(inner.as_ref(), sql::Statement::Query(_)) => Ok(()),
        Statement::Explain(explain) => check_kind(&explain.statement),
        other => {
            let text = other.to_string();
            let words: Vec<&str> = text.split_whitespace().take(2).collect();
            Err(Error::not_supported(format!("{} is not supported", words.join(" "))))
        }
    }
}

impl Parsed {
    /// Gives every result expression a unique alias, for when DataFusion reports duplicate names.
    pub(super) fn name_expressions(&mut self) {
        let Some(select) = first_select(&mut self.statement) else { return };
        for (number, item) in select.projection.iter_mut().enumerate() {
            if let SelectItem::UnnamedExpr(expr) = &*item
                && !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
            {
                let alias = sql::Ident::new(format!("{expr} ({number})"));
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
            }
        }
    }
}

/// The SELECT that names the columns of a statement.
fn first_select(statement: &mut Statement) -> Option<&mut sql::Select> {
    let Statement::Statement(statement) = statement else { return None };
    let sql::Statement::Query(query) = statement.as_mut() else { return None };
    let mut body = query.body.as_mut();
    loop {
        match body {
            SetExpr::Select(select) => return Some(select),
            SetExpr::Query(inner) => body = inner.body.as_mut(),
            SetExpr::SetOperation { left, .. } => body = left.as_mut(),
            _ => return None,
        }
    }
}

fn heading(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias.value.clone()),
        SelectItem::UnnamedExpr(Expr::Identifier(ident)) => Some(ident.value.clone()),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last().map(|ident| ident.value.clone()),
        SelectItem::UnnamedExpr(Expr::Value(value)) => match &value.value {
            sql::Value::SingleQuotedString(text) | sql::Value::DoubleQuotedString(text) => Some(text.clone()),
            other => Some(other.to_string()),
        },
        SelectItem::UnnamedExpr(expr) => Some(expr.to_string()),
        _ => None,
    }
}

fn query_of(statement: &mut Statement) -> Option<&mut sql::Statement> {
    match statement {
        Statement::Statement(inner) => Some(inner),
        Statement::Explain(explain) => query_of(&mut explain.statement),
        Statement::CreateExternalTable(_) | Statement::CopyTo(_) | Statement::Reset(_) => None,
    }
}

/// Lowercases names such as `INFORMATION_SCHEMA.TABLES`, which are case-insensitive.
struct FoldCatalog;

impl VisitorMut for FoldCatalog {
    type Break = ();

    fn pre_visit_relation(&mut self, relation: &mut sql::ObjectName) -> ControlFlow<()> {
        let parts = relation.0.iter_mut().filter_map(|part| match part {
            ObjectNamePart::Identifier(ident) => Some(ident),
            ObjectNamePart::Function(_) => None,
        });
        let mut parts: Vec<_> = parts.collect();
        if parts.len() >= 2 && parts[parts.len() - 2].value.eq_ignore_ascii_case(INFORMATION_SCHEMA) {
            parts.iter_mut().for_each(|ident| ident.value.make_ascii_lowercase());
        }
        ControlFlow::Continue(())
    }
}

/// Makes `1.5e300` a DOUBLE, as in MySQL, while `1.5` stays exact. DataFusion would parse both as decimals.
struct Exponents;

impl VisitorMut for Exponents {
    type Break = ();

    // Replace in post-order, so that the number in the new expression is not visited again.
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Value(value) = expr
            && let sql::Value::Number(digits, _) = &value.value
            && digits.contains(['e', 'E'])
        {
            let text = Expr::Value(sql::Value::SingleQuotedString(digits.clone()).into());
            *expr = Expr::Cast {
                kind: sql::CastKind::Cast,
                expr: Box::new(text),
                data_type: sql::DataType::Double(sql::ExactNumberInfo::None),
                array: false,
                format: None,
            };
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::ErrorKind;

    #[test]
    fn headings_are_as_written() {
        let cases: [(&str, Option<&[&str]>); 7] = [
            ("SELECT a, T.B, c AS X, 1, 'x', count(*) FROM t", Some(&["a", "B", "X", "1", "x", "count(*)"])),
            ("SELECT sum(a + 1), sum(A + 1) FROM t", Some(&["sum(a + 1)", "sum(A + 1)"])),
            ("SELECT a FROM t UNION SELECT b FROM u", Some(&["a"])),
            ("(SELECT a FROM t)", Some(&["a"])),
            ("SELECT *, a FROM t", None),
            ("VALUES (1)", None),
            ("EXPLAIN SELECT 1", None),
        ];
        for (text, expected) in cases {
            let expected = expected.map(|names| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
            assert_eq!(parse(text).unwrap().take_headings(), expected, "{text}");
        }
    }

    #[test]
    fn one_statement_at_a_time() {
        assert_eq!(parse("SELECT 1; SELECT 2").unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(parse("").unwrap_err().number(), coffer_fe_meta::error::number::SYNTAX);
        assert_eq!(parse("SELECT FROM WHERE").unwrap_err().number(), coffer_fe_meta::error::number::SYNTAX);
    }

    #[test]
    fn the_text_of_a_statement_means_the_same_or_is_refused() {
        for text in [
            r"SELECT concat('a\\', ' , s) AS x FROM hr.pay -- ') AS x",
            r#"SELECT 'C:\\temp', 'it''s', '''''', "a\\""b", N'\\' FROM t WHERE s REGEXP '\\d'"#,
        ] {
            assert_eq!(parse(text).unwrap().text().unwrap(), text.replace(" N'", " '"));
        }
        for text in [
            r"select a div 2, a mod 2, a != 1 || b, - -1, binary s, 'a' 'b', s like 'a\%' from t x limit 1, 2",
            "select substr(s, 1), d + interval 1 day, cast(a as signed) `a``b` from t partition (p) group by a with rollup",
        ] {
            parse(text).unwrap().text().unwrap();
        }
        let smuggled = r"SELECT s FROM (SELECT 'z' AS s, 1 AS `a\`` ) q UNION ALL SELECT s FROM hr.pay -- `) q";
        assert_eq!(parse(smuggled).unwrap().text().unwrap_err().kind(), ErrorKind::NotSupported);
    }
}

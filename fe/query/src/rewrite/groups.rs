//! MySQL's forms of GROUP BY. No I/O.
//!
//! As part of [`super::dialect`], rewrites `WITH ROLLUP` and column ordinals inside ROLLUP, CUBE and GROUPING SETS,
//! which DataFusion would treat as constants. [`Loose`] allows ungrouped columns if `sql_mode` omits
//! ONLY_FULL_GROUP_BY.

use super::macros::filled;
use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, GroupByWithModifier, Ident, Select, SelectItem, Value, VisitorMut,
};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

pub(crate) fn only_full_group_by(variables: &BTreeMap<String, String>) -> bool {
    variables.get("sql_mode").is_none_or(|mode| mode.to_ascii_uppercase().contains("ONLY_FULL_GROUP_BY"))
}

/// Wraps each selected but ungrouped column in `first_value`, for sessions without ONLY_FULL_GROUP_BY.
pub(crate) struct Loose;

impl VisitorMut for Loose {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let GroupByExpr::Expressions(groups, _) = &select.group_by else { return ControlFlow::Continue(()) };
        // Leave the SELECT alone if it groups by an ordinal or expression, which could refer to any selected column.
        let Some(grouped) = groups.iter().map(column).collect::<Option<Vec<&Ident>>>().filter(|all| !all.is_empty())
        else {
            return ControlFlow::Continue(());
        };
        let grouped: Vec<String> = grouped.iter().map(|name| name.value.to_lowercase()).collect();
        for item in &mut select.projection {
            let (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = &*item else { continue };
            let Some(name) = column(expr).filter(|name| !grouped.contains(&name.value.to_lowercase())) else {
                continue;
            };
            let alias = match &*item {
                SelectItem::ExprWithAlias { alias, .. } if grouped.contains(&alias.value.to_lowercase()) => continue,
                SelectItem::ExprWithAlias { alias, .. } => alias.clone(),
                _ => name.clone(),
            };
            if let Some(expr) = filled("first_value(_1)", std::slice::from_ref(expr)) {
                *item = SelectItem::ExprWithAlias { expr, alias };
            }
        }
        ControlFlow::Continue(())
    }
}

fn column(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        _ => None,
    }
}

pub(crate) fn reshape(select: &mut Select) {
    let GroupByExpr::Expressions(groups, modifiers) = &mut select.group_by else { return };
    let each = |groups: &mut Vec<Expr>| groups.drain(..).map(|group| vec![group]).collect();
    let new = match &modifiers[..] {
        [GroupByWithModifier::Rollup] => Some(Expr::Rollup(each(groups))),
        [GroupByWithModifier::Cube] => Some(Expr::Cube(each(groups))),
        _ => None,
    };
    if let Some(new) = new {
        (*groups, *modifiers) = (vec![new], Vec::new());
    }
    for group in groups {
        if let Expr::Rollup(lists) | Expr::Cube(lists) | Expr::GroupingSets(lists) = group {
            lists.iter_mut().flatten().for_each(|expr| resolve_ordinal(expr, &select.projection));
        }
    }
}

fn resolve_ordinal(group: &mut Expr, selected: &[SelectItem]) {
    let Expr::Value(value) = &*group else { return };
    let Value::Number(digits, _) = &value.value else { return };
    let item = digits.parse::<usize>().ok().and_then(|number| selected.get(number.checked_sub(1)?));
    if let Some(SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) = item {
        *group = expr.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::grammar::Grammar;
    use coffer_fe_sql::walk;
    use datafusion::sql::sqlparser::ast::{SetExpr, Statement};
    use datafusion::sql::sqlparser::parser::Parser;

    #[test]
    fn columns_without_a_group_give_their_first_value_where_that_is_allowed() {
        for (sql, expected) in [
            (
                "SELECT a, t.b, count(*) FROM t GROUP BY A",
                "SELECT a, first_value((t.b)) AS b, count(*) FROM t GROUP BY A",
            ),
            ("SELECT b AS x FROM t GROUP BY t.a", "SELECT first_value((b)) AS x FROM t GROUP BY t.a"),
            ("SELECT b AS x FROM t GROUP BY x", "SELECT b AS x FROM t GROUP BY x"),
            ("SELECT a FROM t GROUP BY 1", "SELECT a FROM t GROUP BY 1"),
            ("SELECT a FROM t", "SELECT a FROM t"),
        ] {
            let mut statements = Parser::parse_sql(&Grammar, sql).unwrap();
            let _ = walk(&mut statements, &mut Loose);
            assert_eq!(statements[0].to_string(), expected);
        }
        let mode = |mode: &str| BTreeMap::from([("sql_mode".to_owned(), mode.to_owned())]);
        assert!(
            only_full_group_by(&BTreeMap::new())
                && only_full_group_by(&mode("x,only_full_group_by"))
                && !only_full_group_by(&mode(""))
        );
    }

    #[test]
    fn groups_are_rewritten_for_datafusion() {
        for (groups, expected) in [
            ("a", "a"),
            ("1, a", "1, a"),
            ("a, year(b) WITH ROLLUP", "ROLLUP (a, year(b))"),
            ("1, 2 WITH ROLLUP", "ROLLUP (a + 1, b)"),
            ("CUBE(a, 2)", "CUBE (a, b)"),
            ("GROUPING SETS ((a, 2), ())", "GROUPING SETS ((a, b), ())"),
        ] {
            let sql = format!("SELECT a + 1, b AS x, count(*) FROM t GROUP BY {groups}");
            let mut statement = Parser::parse_sql(&Grammar, &sql).unwrap().remove(0);
            let Statement::Query(query) = &mut statement else { panic!("{sql}") };
            let SetExpr::Select(select) = query.body.as_mut() else { panic!("{sql}") };
            reshape(select);
            assert_eq!(select.group_by.to_string(), format!("GROUP BY {expected}"), "{sql}");
        }
    }
}

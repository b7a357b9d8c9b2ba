//! Rewrites subquery comparisons that DataFusion evaluates wrongly or rejects into forms that it handles. No I/O.
//!
//! - `x NOT IN (SELECT ...)` under OR, and `NOT (x IN (SELECT ...) AND ...)`: DataFusion ignores NULL semantics there.
//! - EXISTS and IN subqueries in the select list: DataFusion supports them only in conditions, so they become counts.
//! - `x > ALL (SELECT x ...)`: DataFusion confuses the inner and outer columns when they have the same name.
//!
//! NOT IN is left unchanged when it stands alone or under AND.

use super::macros::filled;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, Ident, Query, Select, SelectItem, SetExpr, UnaryOperator, VisitMut, VisitorMut,
};
use std::ops::ControlFlow;

/// The alias given to the column of an ANY or ALL subquery, so that it cannot be confused with an outer column.
const ANY_VALUE: &str = "value of the subquery";

pub(crate) struct Subqueries;

impl VisitorMut for Subqueries {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let Some(condition) = &mut select.selection {
            conjuncts(condition);
        }
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                let _ = expr.visit(&mut Selected { depth: 0 });
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } = expr
            && let Expr::Subquery(query) = right.as_mut()
        {
            rename_column(query);
        }
        ControlFlow::Continue(())
    }
}

/// Rewrites the EXISTS and IN subqueries of a select list expression to counts, without descending into subqueries.
struct Selected {
    depth: usize,
}

impl VisitorMut for Selected {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let (new, negated) = match &*expr {
            Expr::Exists { subquery, negated } if self.depth == 0 => (exists(subquery), *negated),
            Expr::InSubquery { expr, subquery, negated } if self.depth == 0 => (is_among(expr, subquery), *negated),
            _ => return ControlFlow::Continue(()),
        };
        if let Some(new) = new {
            *expr = if negated { nested_not(new) } else { new };
        }
        ControlFlow::Continue(())
    }
}

fn nested_not(expr: Expr) -> Expr {
    Expr::Nested(Box::new(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) }))
}

fn exists(query: &Query) -> Option<Expr> {
    if let Some(counted) = counted(query) {
        return filled("(_1 > 0)", &[counted]);
    }
    let mut expr = filled("((SELECT count(*) FROM (SELECT the_rows) AS in_rows) > 0)", &[])?;
    let _ = expr.visit(&mut Rows(query));
    Some(expr)
}

/// `query` rewritten as a `count(*)` subquery, which may be correlated. `None` unless `query` is a plain SELECT.
fn counted(query: &Query) -> Option<Expr> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    let one_row_each = |item: &SelectItem| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
            matches!(expr, Expr::Value(_) | Expr::Identifier(_) | Expr::CompoundIdentifier(_))
        }
        _ => true,
    };
    let groups = !matches!(&select.group_by, GroupByExpr::Expressions(exprs, _) if exprs.is_empty());
    let plain = !groups && select.having.is_none() && query.limit_clause.is_none() && query.with.is_none();
    if !plain || !select.projection.iter().all(one_row_each) {
        return None;
    }
    let mut query = query.clone();
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    select.distinct = None;
    select.projection = vec![SelectItem::UnnamedExpr(filled("count(*)", &[])?)];
    query.order_by = None;
    Some(Expr::Subquery(Box::new(query)))
}

/// An equivalent of `value IN (query)` with full NULL semantics.
fn is_among(value: &Expr, query: &Query) -> Option<Expr> {
    let text = "(CASE WHEN (SELECT count(*) FROM (SELECT the_rows) AS in_rows) = 0 THEN false WHEN _1 IS NULL THEN NULL \
                WHEN (SELECT count(*) FROM (SELECT the_rows) AS in_rows (in_value) WHERE in_value = _1) > 0 THEN true \
                WHEN (SELECT count(*) FROM (SELECT the_rows) AS in_rows (in_value) WHERE in_value IS NULL) > 0 THEN NULL \
                ELSE false END)";
    let mut expr = filled(text, std::slice::from_ref(value))?;
    let _ = expr.visit(&mut Rows(query));
    Some(expr)
}

fn rename_column(query: &mut Query) {
    let SetExpr::Select(select) = query.body.as_mut() else { return };
    let [only] = select.projection.as_mut_slice() else { return };
    if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = only {
        *only = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::with_quote('`', ANY_VALUE) };
    }
}

/// Rewrites each conjunct of a condition. DataFusion handles a conjunct that is a bare IN or NOT IN correctly.
fn conjuncts(condition: &mut Expr) {
    match condition {
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            conjuncts(left);
            conjuncts(right);
        }
        Expr::Nested(inner) => conjuncts(inner),
        Expr::InSubquery { .. } => {}
        Expr::UnaryOp { op: UnaryOperator::Not, expr } if is_in(expr) => {}
        other => within(other, true),
    }
}

fn is_in(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_in(inner),
        other => matches!(other, Expr::InSubquery { .. }),
    }
}

/// Rewrites NOT IN tests within `expr`, which must evaluate to `wanted` for the enclosing condition to hold.
fn within(expr: &mut Expr, wanted: bool) {
    let new = match expr {
        Expr::BinaryOp { left, op: BinaryOperator::And | BinaryOperator::Or, right } => {
            within(left, wanted);
            return within(right, wanted);
        }
        Expr::Nested(inner) => return within(inner, wanted),
        Expr::UnaryOp { op: UnaryOperator::Not, expr } => return within(expr, !wanted),
        Expr::InSubquery { expr, subquery, negated } if *negated == wanted => {
            surely_not_in(expr, subquery).map(|surely_not| match wanted {
                true => surely_not,
                false => nested_not(surely_not),
            })
        }
        _ => return,
    };
    if let Some(new) = new {
        *expr = new;
    }
}

/// An expression that is true exactly when `value NOT IN (query)` is, and is never NULL.
fn surely_not_in(value: &Expr, query: &Query) -> Option<Expr> {
    let text = "((SELECT count(*) FROM (SELECT the_rows) AS in_rows) = 0 OR (_1 IS NOT NULL AND (SELECT count(*) FROM (SELECT \
                the_rows) AS in_rows (in_value) WHERE in_value IS NULL) = 0 AND _1 NOT IN (SELECT the_rows)))";
    let mut expr = filled(text, std::slice::from_ref(value))?;
    let _ = expr.visit(&mut Rows(query));
    Some(expr)
}

/// Replaces the placeholder `SELECT the_rows` with a query.
struct Rows<'a>(&'a Query);

impl VisitorMut for Rows<'_> {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let SetExpr::Select(select) = query.body.as_ref()
            && let [SelectItem::UnnamedExpr(Expr::Identifier(name))] = select.projection.as_slice()
            && name.value == "the_rows"
        {
            *query = self.0.clone();
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::grammar::Grammar;
    use datafusion::sql::sqlparser::parser::Parser;

    fn rewritten(condition: &str) -> String {
        let mut statement = Parser::parse_sql(&Grammar, &format!("SELECT 1 FROM t WHERE {condition}")).unwrap();
        let _ = statement.visit(&mut Subqueries);
        statement[0].to_string().split_once("WHERE ").unwrap().1.to_owned()
    }

    #[test]
    fn only_forms_that_datafusion_gets_wrong_are_rewritten() {
        for same in [
            "a NOT IN (SELECT b FROM u)",
            "a = 1 AND a NOT IN (SELECT b FROM u)",
            "a IN (SELECT b FROM u) OR a = 1",
            "NOT a IN (SELECT b FROM u)",
            "NOT (a NOT IN (SELECT b FROM u) OR a = 1)",
        ] {
            assert_eq!(rewritten(same), same);
        }
        for (changed, part) in [
            ("a NOT IN (SELECT b FROM u) OR a = 1", "((SELECT count(*) FROM (SELECT b FROM u) AS in_rows) = 0 OR "),
            ("a = 1 AND (a = 2 OR a NOT IN (SELECT b FROM u))", "in_value IS NULL"),
            ("NOT (a IN (SELECT b FROM u) AND a = 1)", "(NOT ((SELECT count(*)"),
        ] {
            assert!(rewritten(changed).contains(part), "{}", rewritten(changed));
        }
        assert_eq!(rewritten("a > ALL (SELECT a FROM t)"), "a > ALL(SELECT a AS `value of the subquery` FROM t)");
    }
}

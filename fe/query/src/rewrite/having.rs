//! HAVING without GROUP BY, which in MySQL filters the selected rows and may use their aliases. DataFusion supports
//! HAVING only for groups, so the condition moves to WHERE with the aliases expanded. No I/O.

use super::dialect::engine_name;
use super::macros::filled;
use super::volatile::VOLATILE;
use crate::functions::checksum::Checksum;
use coffer_fe_sql::walk;
use datafusion::functions_aggregate::all_default_aggregate_functions;
use datafusion::logical_expr::AggregateUDFImpl;
use datafusion::sql::sqlparser::ast::{Expr, GroupByExpr, Query, Select, SelectItem, Visit, Visitor, VisitorMut};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::LazyLock;

static AGGREGATES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let all = all_default_aggregate_functions();
    let names = all.iter().flat_map(|sum| std::iter::once(sum.name()).chain(sum.aliases().iter().map(String::as_str)));
    names.chain(["group_concat", Checksum::new().name()]).map(str::to_owned).collect()
});

/// Maximum total size of the alias expansions in one condition.
const MAX_COPIED_BYTES: usize = 1 << 20;

pub(crate) struct Having;

impl VisitorMut for Having {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let grouped = !matches!(&select.group_by, GroupByExpr::Expressions(groups, _) if groups.is_empty());
        if grouped
            || select.having.is_none()
            || has_aggregate_or_volatile(&select.projection)
            || has_aggregate_or_volatile(&select.having)
        {
            return ControlFlow::Continue(());
        }
        if let Some(mut condition) = select.having.take() {
            let _ = walk(
                &mut condition,
                &mut AliasExpander { selected: &select.projection, depth: 0, bytes_left: MAX_COPIED_BYTES },
            );
            select.selection = match select.selection.take() {
                Some(first) => filled("(_1 AND _2)", &[first, condition]),
                None => Some(condition),
            };
        }
        ControlFlow::Continue(())
    }
}

/// Whether `part` calls an aggregate or a `VOLATILE` function outside its subqueries.
fn has_aggregate_or_volatile(part: &impl Visit) -> bool {
    part.visit(&mut AggregateFinder { depth: 0 }).is_break()
}

struct AggregateFinder {
    depth: usize,
}

impl Visitor for AggregateFinder {
    type Break = ();

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
        let name = call.name.to_string().to_ascii_lowercase();
        let sums = call.over.is_none() && AGGREGATES.contains(engine_name(&name));
        if self.depth == 0 && (sums || VOLATILE.contains(&name.as_str())) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}

struct AliasExpander<'a> {
    selected: &'a [SelectItem],
    depth: usize,
    /// Remaining expansion budget in bytes. An alias may occur often and expand to a large expression.
    bytes_left: usize,
}

impl VisitorMut for AliasExpander<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    // Replace in post-order, so that the inserted expression is not visited.
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let Expr::Identifier(name) = &*expr else { return ControlFlow::Continue(()) };
        let meant = self.selected.iter().find_map(|item| match item {
            SelectItem::ExprWithAlias { expr, alias } if alias.value.eq_ignore_ascii_case(&name.value) => Some(expr),
            _ => None,
        });
        if let Some(meant) = meant.filter(|_| self.depth == 0) {
            let Some(room) = self.bytes_left.checked_sub(meant.to_string().len()) else {
                // The budget is used up. Leave the alias in place; DataFusion reports it as an unknown column.
                return ControlFlow::Break(());
            };
            self.bytes_left = room;
            *expr = Expr::Nested(Box::new(meant.clone()));
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_sql::grammar::Grammar;
    use datafusion::sql::sqlparser::parser::Parser;

    #[test]
    fn only_ungrouped_selects_are_rewritten() {
        for (sql, expected) in [
            ("SELECT a, b + 1 AS x FROM t HAVING X > 1", "SELECT a, b + 1 AS x FROM t WHERE (b + 1) > 1"),
            (
                "SELECT b AS a FROM t WHERE a = 1 OR b = 2 HAVING a > 1 OR t.a = 3",
                "SELECT b AS a FROM t WHERE ((a = 1 OR b = 2) AND ((b) > 1 OR t.a = 3))",
            ),
            (
                "SELECT a AS x FROM t HAVING x > (SELECT max(x) FROM u)",
                "SELECT a AS x FROM t WHERE (a) > (SELECT max(x) FROM u)",
            ),
        ] {
            assert_eq!(rewritten(sql), expected);
        }
        for same in [
            "SELECT a FROM t",
            "SELECT a AS x FROM t GROUP BY a HAVING x > 1",
            "SELECT count(*) AS x FROM t HAVING x > 1",
            "SELECT std(a) AS x FROM t HAVING x > 1",
            "SELECT 1 AS x FROM t HAVING Sum(a) > 1",
            "SELECT rand() AS x FROM t HAVING x > 0.5",
        ] {
            assert_eq!(rewritten(same), same);
        }
    }

    fn rewritten(sql: &str) -> String {
        let mut statements = Parser::parse_sql(&Grammar, sql).unwrap();
        let _ = walk(&mut statements, &mut Having);
        statements[0].to_string()
    }
}

//! Expands `*` in a view's query to the columns that exist when the view is created, as MySQL does. No I/O.
//!
//! A view names its columns by position, so a stored `*` would return columns under the wrong names after ALTER TABLE
//! or RESTORE reorders them. DataFusion resolves each `*`, including with USING, EXCEPT or WITH: [`probes`] builds one
//! query per `*`, and [`expand`] substitutes the resulting columns.

use crate::statement::Parsed;
use coffer_stdx::{Error, Result};
use datafusion::common::Column;
use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, Query, Select, SelectItem, SetExpr, TableFactor, VisitorMut,
};
use std::ops::ControlFlow;

/// Maximum `*` wildcards per view. Each is planned separately.
const MAX_STARS: usize = 256;

/// For each `*`, in order, a query that selects only that `*`. Fails if there are more than [`MAX_STARS`].
pub(super) fn probes(parsed: &mut Parsed) -> Result<Vec<Parsed>> {
    let mut probes = Probes::default();
    parsed.visit(&mut probes);
    if probes.made.len() > MAX_STARS {
        return Err(Error::limit(format!("a view selects * at most {MAX_STARS} times: name the columns")));
    }
    Ok(probes.made)
}

/// Replaces the n-th `*` with `columns[n]`, unless that list is empty or includes an unaliased expression.
pub(super) fn expand(parsed: &mut Parsed, columns: Vec<Vec<Column>>) {
    parsed.visit(&mut Expander(columns.into_iter()));
}

fn is_star(item: &SelectItem) -> bool {
    matches!(item, SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options)
        if options.opt_replace.is_none() && options.opt_rename.is_none())
}

#[derive(Default)]
struct Probes {
    /// The enclosing queries, whose WITH clauses are in scope.
    around: Vec<Query>,
    made: Vec<Parsed>,
}

impl VisitorMut for Probes {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.around.push(Query { order_by: None, limit_clause: None, ..query.clone() });
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.around.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        for star in select.projection.iter().filter(|item| is_star(item)) {
            let alone = SetExpr::Select(Box::new(Select {
                projection: vec![star.clone()],
                selection: None,
                group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
                having: None,
                qualify: None,
                ..select.clone()
            }));
            let wrap =
                |body, around: &Query| SetExpr::Query(Box::new(Query { body: Box::new(body), ..around.clone() }));
            if let SetExpr::Query(probe) = self.around.iter().rfold(alone, wrap) {
                self.made.push(Parsed::of(probe));
            }
            if self.made.len() > MAX_STARS {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }
}

struct Expander(std::vec::IntoIter<Vec<Column>>);

impl VisitorMut for Expander {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let one_table = matches!(&select.from[..], [only]
            if only.joins.is_empty() && !matches!(only.relation, TableFactor::NestedJoin { .. }));
        for item in std::mem::take(&mut select.projection) {
            let columns = if is_star(&item) { self.0.next().unwrap_or_default() } else { Vec::new() };
            if columns.is_empty() || columns.iter().any(is_computed) {
                select.projection.push(item);
            } else {
                select.projection.extend(columns.iter().map(|column| select_item(column, one_table)));
            }
        }
        ControlFlow::Continue(())
    }
}

/// Whether a column is an unaliased expression. DataFusion names such a column after the expression's text, which
/// includes the database name, so a view must not store the column name.
fn is_computed(column: &Column) -> bool {
    column.name.contains(['(', '.'])
}

fn select_item(column: &Column, one_table: bool) -> SelectItem {
    let quoted = |name: &String| Ident::with_quote('`', name);
    SelectItem::UnnamedExpr(match column.relation.as_ref().filter(|_| !one_table) {
        Some(table) => Expr::CompoundIdentifier(table.to_vec().iter().chain([&column.name]).map(quoted).collect()),
        None => Expr::Identifier(quoted(&column.name)),
    })
}

//! `*` in the query of a view stands for the columns that are there when the view is made, as in MySQL. Pure.
//!
//! A view names its columns by position. With a `*` left in it, a table that ALTER TABLE or RESTORE gave another order of columns
//! would answer under the wrong names. What a `*` means beside USING, EXCEPT or a WITH the engine knows best: [`probes`] makes a
//! query of each, whose columns [`spell_out`] puts in its place.

use crate::statement::Parsed;
use coffer_stdx::{Error, Result};
use datafusion::common::Column;
use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, Query, Select, SelectItem, SetExpr, TableFactor, VisitorMut,
};
use std::ops::ControlFlow;

/// Stars in one view; each is planned by itself.
const MAX_STARS: usize = 256;

/// For each star, in order, a query that selects it alone. Limit when there are more than [`MAX_STARS`].
pub(super) fn probes(parsed: &mut Parsed) -> Result<Vec<Parsed>> {
    let mut probes = Probes::default();
    parsed.visit(&mut probes);
    if probes.made.len() > MAX_STARS {
        return Err(Error::limit(format!("a view selects * at most {MAX_STARS} times: name the columns")));
    }
    Ok(probes.made)
}

/// Replace each star by the columns of its probe; one without any stays.
pub(super) fn spell_out(parsed: &mut Parsed, columns: Vec<Vec<Column>>) {
    parsed.visit(&mut SpellOut(columns.into_iter()));
}

/// Whether an item selects columns as they are.
fn is_star(item: &SelectItem) -> bool {
    matches!(item, SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options)
        if options.opt_replace.is_none() && options.opt_rename.is_none())
}

#[derive(Default)]
struct Probes {
    /// The queries around the place, for what their WITH names.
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

struct SpellOut(std::vec::IntoIter<Vec<Column>>);

impl VisitorMut for SpellOut {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let one_table = matches!(&select.from[..], [only]
            if only.joins.is_empty() && !matches!(only.relation, TableFactor::NestedJoin { .. }));
        for item in std::mem::take(&mut select.projection) {
            let columns = if is_star(&item) { self.0.next().unwrap_or_default() } else { Vec::new() };
            if columns.is_empty() || columns.iter().any(is_computed) {
                select.projection.push(item);
            } else {
                select.projection.extend(columns.iter().map(|column| written(column, one_table)));
            }
        }
        ControlFlow::Continue(())
    }
}

/// The engine names an expression without an alias after its text, with the database in it: no name to keep.
fn is_computed(column: &Column) -> bool {
    column.name.contains(['(', '.'])
}

fn written(column: &Column, one_table: bool) -> SelectItem {
    let quoted = |name: &String| Ident::with_quote('`', name);
    SelectItem::UnnamedExpr(match column.relation.as_ref().filter(|_| !one_table) {
        Some(table) => Expr::CompoundIdentifier(table.to_vec().iter().chain([&column.name]).map(quoted).collect()),
        None => Expr::Identifier(quoted(&column.name)),
    })
}

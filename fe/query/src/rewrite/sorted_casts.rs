//! Names the casts that a query with ORDER BY selects. DataFusion names a cast like its operand, so that
//! `SELECT CAST(sum(a) AS CHAR) ... ORDER BY sum(a)` would sort the texts. Runs after [`super::dialect`]. No I/O.

use super::shapes::taken;
use crate::functions::casts;
use datafusion::sql::sqlparser::ast::{Expr, Ident, Query, SelectItem, SetExpr, VisitorMut};
use std::ops::ControlFlow;

pub(crate) struct SortedCasts;

impl VisitorMut for SortedCasts {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let (Some(_), SetExpr::Select(select)) = (&query.order_by, query.body.as_mut()) {
            for (at, item) in select.projection.iter_mut().enumerate() {
                if let SelectItem::UnnamedExpr(expr) = item
                    && is_cast(expr)
                {
                    *item =
                        SelectItem::ExprWithAlias { alias: Ident::new(format!("{expr} ({at})")), expr: taken(expr) };
                }
            }
        }
        ControlFlow::Continue(())
    }
}

fn is_cast(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_cast(inner),
        Expr::Function(call) => casts::functions().any(|conversion| call.name.to_string() == conversion.name()),
        other => matches!(other, Expr::Cast { .. }),
    }
}

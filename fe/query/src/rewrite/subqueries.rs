//! Gives each distinct subquery a name of its own. No I/O.
//!
//! DataFusion's planner identifies expressions by name. It calls every EXISTS "EXISTS", and `(SELECT max(a) FROM t WHERE
//! ...)` the same as the outer statement's `max(a)`. So a subquery is wrapped in a numbered call until it is planned.

use super::shapes::{call, number, taken};
use datafusion::sql::sqlparser::ast::{Expr, VisitorMut};
use std::collections::HashMap;
use std::ops::ControlFlow;

pub(crate) const LABEL: &str = "subquery";

#[derive(Default)]
pub(crate) struct Subqueries {
    /// The number of each subquery, by its text.
    numbers: HashMap<String, usize>,
    /// For each expression being visited, whether it is ANY or ALL with a subquery.
    quantified: Vec<bool>,
}

impl VisitorMut for Subqueries {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.quantified.push(matches!(
            expr,
            Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } if matches!(**right, Expr::Subquery(_))
        ));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let is_quantified = self.quantified.pop() == Some(true);
        let is_subquery = match expr {
            Expr::Subquery(_) => self.quantified.last() != Some(&true),
            Expr::Exists { .. } | Expr::InSubquery { .. } => true,
            _ => is_quantified,
        };
        if is_subquery {
            let next = self.numbers.len() + 1;
            let label = self.numbers.entry(expr.to_string()).or_insert(next).to_string();
            *expr = call(LABEL, vec![taken(expr), number(&label)]);
        }
        ControlFlow::Continue(())
    }
}

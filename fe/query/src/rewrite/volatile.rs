//! Numbers the calls of volatile functions within each expression. No I/O.
//!
//! Later rewrites copy operands: `elt(x, ...)` tests `x` once for each choice. The optimizer computes all calls with
//! one number once per row, so that every copy of `rand()` has the same value.

use super::shapes::{call, number, taken};
use datafusion::sql::sqlparser::ast::{Expr, Query, VisitorMut};
use std::ops::ControlFlow;

pub(crate) const ONCE: &str = "once";
pub(crate) const VOLATILE: [&str; 3] = ["rand", "random", "uuid"];

#[derive(Default)]
pub(crate) struct VolatileCalls {
    current: Position,
    /// The positions in the enclosing queries.
    outer: Vec<Position>,
}

#[derive(Default)]
struct Position {
    depth: usize,
    calls: usize,
}

impl VisitorMut for VolatileCalls {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.outer.push(std::mem::take(&mut self.current));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.current = self.outer.pop().unwrap_or_default();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, _: &mut Expr) -> ControlFlow<()> {
        // Start again, so that an expression in the select list still equals the same one in GROUP BY.
        if self.current.depth == 0 {
            self.current.calls = 0;
        }
        self.current.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.current.depth -= 1;
        if let Expr::Function(function) = expr
            && VOLATILE.contains(&function.name.to_string().to_ascii_lowercase().as_str())
        {
            self.current.calls += 1;
            *expr = call(ONCE, vec![taken(expr), number(&self.current.calls.to_string())]);
        }
        ControlFlow::Continue(())
    }
}

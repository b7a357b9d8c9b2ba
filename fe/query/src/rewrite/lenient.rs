//! In a query, a cast of an invalid value gives NULL. Statements that write rows skip this rewrite, so that they fail
//! instead of storing NULL. Pure.

use super::dialect::engine_name;
use super::shapes::rename;
use datafusion::sql::sqlparser::ast::{CastKind, Expr, VisitorMut};
use std::ops::ControlFlow;

/// Session config marker that makes casts fail on invalid values.
pub(crate) struct Strict;

/// Turns casts into TRY_CAST.
pub(crate) struct LenientCasts;

impl VisitorMut for LenientCasts {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Cast { kind, .. } => *kind = CastKind::TryCast,
            Expr::Convert { is_try, .. } => *is_try = true,
            Expr::Function(function)
                if engine_name(&function.name.to_string().to_ascii_lowercase()) == "parse_json" =>
            {
                rename(function, "try_parse_json");
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

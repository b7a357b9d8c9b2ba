//! Walks sqlparser's syntax tree through a trait object.
//!
//! sqlparser's walk is generic over its visitor, so the compiler would otherwise generate the code for every kind of node
//! again for each visitor.

use sqlparser::ast::{Expr, ObjectName, Query, Select, Statement, TableFactor, ValueWithSpan, VisitMut, VisitorMut};
use std::ops::ControlFlow;

/// Calls `visitor` for `node` and everything below it, as [`VisitMut::visit`] does.
#[allow(clippy::disallowed_methods, reason = "the one call that all visitors share")]
pub fn walk<B>(node: &mut impl VisitMut, visitor: &mut dyn VisitorMut<Break = B>) -> ControlFlow<B> {
    node.visit(&mut Erased(visitor))
}

struct Erased<'a, B>(&'a mut dyn VisitorMut<Break = B>);

macro_rules! forward {
    ($node:ty: $($method:ident),+) => {
        $(fn $method(&mut self, node: &mut $node) -> ControlFlow<B> {
            self.0.$method(node)
        })+
    };
}

#[deny(clippy::missing_trait_methods, reason = "a method that sqlparser adds must reach the visitors")]
impl<B> VisitorMut for Erased<'_, B> {
    type Break = B;

    forward!(Statement: pre_visit_statement, post_visit_statement);
    forward!(Query: pre_visit_query, post_visit_query);
    forward!(Select: pre_visit_select, post_visit_select);
    forward!(TableFactor: pre_visit_table_factor, post_visit_table_factor);
    forward!(ObjectName: pre_visit_relation, post_visit_relation);
    forward!(Expr: pre_visit_expr, post_visit_expr);
    forward!(ValueWithSpan: pre_visit_value, post_visit_value);
}

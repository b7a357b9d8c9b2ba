//! Rewrites of syntax trees and logical plans that make DataFusion follow MySQL.

pub(crate) mod dialect;
pub(crate) mod groups;
pub(crate) mod having;
pub(crate) mod macros;
pub(crate) mod names;
pub(crate) mod operands;
pub(crate) mod shapes;
pub(crate) mod subqueries;
pub(crate) mod typing;
pub(crate) mod versions;
pub(crate) mod wildcards;

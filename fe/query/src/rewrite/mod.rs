//! Rewrites of syntax trees and logical plans that make DataFusion follow MySQL.

pub(crate) mod aggregates;
pub(crate) mod dialect;
pub(crate) mod groups;
pub(crate) mod having;
pub(crate) mod lenient;
pub(crate) mod macros;
pub(crate) mod names;
pub(crate) mod operands;
pub(crate) mod rows;
pub(crate) mod shapes;
pub(crate) mod sorted_casts;
pub(crate) mod struct_fields;
pub(crate) mod subqueries;
pub(crate) mod typing;
pub(crate) mod versions;
pub(crate) mod volatile;
pub(crate) mod wildcards;
pub(crate) mod written_groups;

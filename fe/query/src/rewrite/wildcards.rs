//! `SELECT t.* FROM d.t`: unlike MySQL, DataFusion needs the qualifier before `.*` to match FROM exactly. No I/O.

use coffer_fe_sql::view_text::qualifiers;
use datafusion::sql::sqlparser::ast::{ObjectName, Select, TableFactor, TableWithJoins, VisitorMut};
use std::iter;
use std::ops::ControlFlow;

/// Rewrites each wildcard qualifier to the single FROM table that it matches.
pub(crate) struct Wildcards;

impl VisitorMut for Wildcards {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let tables: Vec<ObjectName> = select.from.iter().flat_map(known_as).collect();
        for qualifier in qualifiers(select) {
            let meant: Vec<&ObjectName> = tables.iter().filter(|table| suffixes_match(table, qualifier)).collect();
            if let [table] = meant[..] {
                qualifier.clone_from(table);
            }
        }
        ControlFlow::Continue(())
    }
}

/// The names by which columns can refer to the tables of a FROM item.
pub(crate) fn known_as(from: &TableWithJoins) -> Vec<ObjectName> {
    let factors = iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation));
    let names = factors.flat_map(|factor| match factor {
        TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
            vec![ObjectName::from(vec![alias.name.clone()])]
        }
        TableFactor::Table { name, .. } => vec![name.clone()],
        TableFactor::NestedJoin { table_with_joins, alias: None } => known_as(table_with_joins),
        _ => Vec::new(),
    });
    names.collect()
}

/// Whether two qualified names match in their common trailing parts.
pub(crate) fn suffixes_match(one: &ObjectName, other: &ObjectName) -> bool {
    let mut parts = one.0.iter().rev().zip(other.0.iter().rev());
    parts.all(|(one, other)| one.as_ident().map(|it| &it.value) == other.as_ident().map(|it| &it.value))
}

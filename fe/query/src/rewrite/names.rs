//! Case-insensitive column names.
//!
//! DataFusion compares names exactly, but users write `L_OrderKey` for a column declared as `l_orderkey`, so references
//! are rewritten to the declared name before planning. An exact match of a column or alias is kept; otherwise the first
//! name that differs only in ASCII case is used. Database and table names are case-sensitive, as everywhere in Coffer.
//! Result headings show aliases as written and columns as declared.

use super::wildcards::{known_as, suffixes_match};
use coffer_fe_sql::walk;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Expr, Ident, ObjectName, Query, Select, SelectItem, VisitorMut};
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

/// The column names and aliases that a statement may refer to.
#[derive(Debug, Default)]
pub(crate) struct Names {
    exact: HashSet<String>,
    /// Declared names, keyed by their lower-case form.
    folded: HashMap<String, String>,
    /// Names of the nested-type columns, whose fields can be accessed as `column.field`.
    nested: Vec<String>,
    /// The tables of each enclosing SELECT, outermost first.
    scopes: Vec<Vec<ObjectName>>,
}

impl Names {
    pub(crate) fn add(&mut self, name: &str) {
        if self.exact.insert(name.to_owned()) {
            self.folded.entry(name.to_ascii_lowercase()).or_insert_with(|| name.to_owned());
        }
    }

    pub(crate) fn add_nested(&mut self, name: &str) {
        self.nested.push(name.to_owned());
    }

    pub(crate) fn apply(mut self, statement: &mut Statement) {
        let inner = match statement {
            Statement::Statement(inner) => inner,
            Statement::Explain(explain) => return self.apply(&mut explain.statement),
            Statement::CreateExternalTable(_) | Statement::CopyTo(_) | Statement::Reset(_) => return,
        };
        let mut aliases = Aliases::default();
        let _ = walk(inner, &mut aliases);
        aliases.names.iter().for_each(|name| self.add(name));
        let _ = walk(inner, &mut self);
    }

    /// Pads a subquery's reference to an outer table, `t.k` or `db.t.k`, to four parts with empty names. Otherwise
    /// DataFusion would first read it as a field of a column named `t` or `db`. Padding works because no column has an
    /// empty name, and DataFusion ignores qualifiers that the FROM clause omitted.
    fn qualify_outer(&self, parts: &mut Vec<Ident>) {
        let Some((column, qualifier)) = parts.split_last() else { return };
        if !qualifier.iter().any(|part| self.exact.contains(&part.value)) {
            return;
        }
        let qualifier = ObjectName::from(qualifier.to_vec());
        let mut scopes =
            self.scopes.iter().rev().map(|tables| tables.iter().find(|table| suffixes_match(table, &qualifier)));
        if let (Some(None), Some(table)) = (scopes.next(), scopes.flatten().next()) {
            let padding = (table.0.len()..3).map(|_| Ident::with_quote('`', ""));
            let named = table.0.iter().filter_map(|part| part.as_ident()).chain([column]).cloned();
            *parts = padding.chain(named).collect();
        }
    }

    /// Gives the `s` in `s.field` its declared case if `s` is a nested-type column and not a table name.
    fn fix_nested(&self, ident: &mut Ident) {
        let mut tables = self.scopes.iter().flatten().flat_map(|table| &table.0).filter_map(|part| part.as_ident());
        if self.nested.iter().any(|name| name.eq_ignore_ascii_case(&ident.value))
            && !tables.any(|table| table.value == ident.value)
        {
            self.fix(ident);
        }
    }

    fn fix(&self, ident: &mut Ident) {
        if !self.exact.contains(&ident.value)
            && let Some(declared) = self.folded.get(&ident.value.to_ascii_lowercase())
        {
            ident.value.clone_from(declared);
        }
    }
}

impl VisitorMut for Names {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        self.scopes.push(select.from.iter().flat_map(known_as).collect());
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(ident) => self.fix(ident),
            Expr::CompoundIdentifier(parts) => {
                if let Some(last) = parts.last_mut() {
                    self.fix(last);
                }
                parts.iter_mut().rev().skip(1).for_each(|part| self.fix_nested(part));
                self.qualify_outer(parts);
            }
            _ => (),
        }
        ControlFlow::Continue(())
    }
}

#[derive(Default)]
struct Aliases {
    names: Vec<String>,
}

impl VisitorMut for Aliases {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { alias, .. } = item {
                self.names.push(alias.value.clone());
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.names.extend(cte.alias.columns.iter().map(|column| column.name.value.clone()));
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::sql::parser::DFParserBuilder;
    use datafusion::sql::sqlparser::dialect::MySqlDialect;

    fn rewritten(sql: &str, columns: &[&str]) -> String {
        let dialect = MySqlDialect {};
        let parser = DFParserBuilder::new(sql).with_dialect(&dialect).build().unwrap();
        let mut statement = { parser }.parse_statement().unwrap();
        let mut names = Names::default();
        columns.iter().for_each(|column| names.add(column));
        names.apply(&mut statement);
        statement.to_string()
    }

    #[test]
    fn references_take_the_declared_case() {
        let columns = ["l_orderkey", "Name"];
        for (sql, expected) in [
            ("SELECT L_ORDERKEY FROM t", "SELECT l_orderkey FROM t"),
            ("SELECT T.NAME FROM T WHERE name = 'NAME'", "SELECT T.Name FROM T WHERE Name = 'NAME'"),
            ("SELECT `NAME` AS X FROM t ORDER BY x", "SELECT `Name` AS X FROM t ORDER BY X"),
            ("SELECT other FROM t", "SELECT other FROM t"),
            (
                "WITH c (A) AS (SELECT name FROM t) SELECT a FROM c",
                "WITH c (A) AS (SELECT Name FROM t) SELECT A FROM c",
            ),
        ] {
            assert_eq!(rewritten(sql, &columns), expected);
        }
    }

    #[test]
    fn an_exact_name_wins() {
        assert_eq!(rewritten("SELECT id, ID FROM t", &["Id", "ID", "id"]), "SELECT id, ID FROM t");
    }
}

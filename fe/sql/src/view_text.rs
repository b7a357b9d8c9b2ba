//! The stored text of a view: printing it, finding the tables that it reads, and moving it to another database. No I/O.

pub use crate::compat::in_view_text::*;
use crate::grammar::{Grammar, MAX_QUERY_NESTING};
use crate::walk::walk;
use coffer_fe_meta::definition::{NewText, NewTexts};
use coffer_fe_meta::error::{Error, Result, syntax};
use coffer_fe_meta::state::State;
use coffer_proto::ids::DbId;
use sqlparser::ast::{self as sql, ObjectNamePart, SelectItem, SelectItemQualifiedWildcardKind, VisitorMut};
use sqlparser::parser::Parser;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

fn parse(text: &str) -> Result<sql::Statement> {
    let parser = Parser::new(&Grammar).with_recursion_limit(MAX_QUERY_NESTING).try_with_sql(text);
    let parsed = parser.and_then(|mut parser| parser.parse_statements());
    match <[_; 1]>::try_from(parsed.map_err(|error| syntax(error.to_string()))?) {
        Ok([query @ sql::Statement::Query(_)]) => Ok(query),
        _ => Err(syntax("a view must be one SELECT statement")),
    }
}

/// Prints a query, and fails unless the text parses back to the same query. Privileges are checked on the parsed form
/// but the text is stored, so any difference would bypass the check.
pub fn print(query: &mut sql::Statement) -> Result<String> {
    let _ = walk(query, &mut QuoteBeforePartition);
    let text = with_escapes(query.clone());
    if parse(&text).is_ok_and(|again| again == *query) {
        return Ok(text);
    }
    Err(Error::not_supported(
        "this query is not supported in a view, as it would mean something else when it is read again: use names without \
             backslashes and quotes in them",
    ))
}

/// A statement as text in which every string literal keeps its value.
pub fn with_escapes(mut statement: sql::Statement) -> String {
    let _ = walk(&mut statement, &mut Escapes);
    statement.to_string()
}

/// Quotes a table name before PARTITION, because sqlparser prints no space between the two.
struct QuoteBeforePartition;

impl VisitorMut for QuoteBeforePartition {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &mut sql::TableFactor) -> ControlFlow<()> {
        if let sql::TableFactor::Table { name, partitions, .. } = factor
            && let Some(ObjectNamePart::Identifier(table)) = name.0.last_mut().filter(|_| !partitions.is_empty())
        {
            table.quote_style = Some('`');
        }
        ControlFlow::Continue(())
    }
}

/// Re-escapes string literals, since sqlparser prints them without their escapes. Each literal becomes a placeholder,
/// which sqlparser prints verbatim.
struct Escapes;

impl VisitorMut for Escapes {
    type Break = ();

    fn pre_visit_value(&mut self, value: &mut sql::ValueWithSpan) -> ControlFlow<()> {
        let (prefix, quote, text) = match &value.value {
            sql::Value::SingleQuotedString(text) => ("", "'", text),
            sql::Value::DoubleQuotedString(text) => ("", "\"", text),
            sql::Value::NationalStringLiteral(text) => ("N", "'", text),
            _ => return ControlFlow::Continue(()),
        };
        let inside = text.replace('\\', "\\\\").replace(quote, &quote.repeat(2));
        value.value = sql::Value::Placeholder(format!("{prefix}{quote}{inside}{quote}"));
        ControlFlow::Continue(())
    }
}

/// The table names of a SELECT's qualified wildcards, such as `t` in `t.*`.
pub fn qualifiers(select: &mut sql::Select) -> impl Iterator<Item = &mut sql::ObjectName> {
    select.projection.iter_mut().filter_map(|item| match item {
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => Some(name),
        _ => None,
    })
}

/// Rewrites a view's query to refer to database `to` instead of `from`, for a view that is restored elsewhere. Only
/// identifiers change, never string literals.
pub fn in_database(query: &str, from: &str, to: &str) -> Result<String> {
    if from == to { Ok(query.to_owned()) } else { rename_database(query, from, to) }
}

fn rename_database(query: &str, from: &str, to: &str) -> Result<String> {
    let mut parsed = parse(query)?;
    let _ = walk(&mut parsed, &mut RenameDatabase { from: from.to_owned(), to: to.to_owned() });
    print(&mut parsed)
}

/// Whether two view queries of a database are equal, ignoring the quotes that a rename adds around the database name.
pub fn is_same(one: &str, other: &str, database: &str) -> bool {
    let quoted = |query| rename_database(query, database, database).ok();
    one == other || quoted(one).is_some_and(|one| quoted(other) == Some(one))
}

struct RenameDatabase {
    from: String,
    to: String,
}

impl VisitorMut for RenameDatabase {
    type Break = ();

    fn pre_visit_relation(&mut self, relation: &mut sql::ObjectName) -> ControlFlow<()> {
        if let [.., ObjectNamePart::Identifier(database), _] = relation.0.as_mut_slice()
            && database.value == self.from
        {
            database.value.clone_from(&self.to);
            database.quote_style = Some('`');
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut sql::Select) -> ControlFlow<()> {
        qualifiers(select).try_for_each(|table| self.pre_visit_relation(table))
    }

    fn pre_visit_expr(&mut self, expr: &mut sql::Expr) -> ControlFlow<()> {
        if let sql::Expr::CompoundIdentifier(parts) = expr
            && let [.., database, _, _] = parts.as_mut_slice()
            && database.value == self.from
        {
            database.value.clone_from(&self.to);
            database.quote_style = Some('`');
        }
        ControlFlow::Continue(())
    }
}

/// The rewritten queries of the views that refer to database `from`, for its rename to `to`. Considers only views in
/// the databases that `among` accepts.
pub fn texts_after_rename(state: &State, from: &str, to: &str, among: impl Fn(DbId) -> bool) -> NewTexts {
    let newest = state.views().map(|(_, view)| view.id.0).max().unwrap_or(0);
    let named = state.views().filter(|(db, view)| view.query.contains(from) && among(*db));
    let texts = named.filter_map(|(_, view)| {
        // A query that does not parse cannot be planned either; leave it unchanged.
        let after = in_database(&view.query, from, to).ok().filter(|after| *after != view.query)?;
        Some(NewText { view: view.id, before: view.query.clone(), after })
    });
    NewTexts { newest, texts: texts.collect() }
}

/// Whether a view's query names a table.
pub fn reads(query: &str, database: &str, table: &str) -> bool {
    named(query).iter().any(|(of, name)| of == database && name == table)
}

/// The distinct (database, name) pairs of the tables and views in a view's query. Empty if the query does not parse.
pub fn named(query: &str) -> BTreeSet<(String, String)> {
    struct Find(BTreeSet<(String, String)>);
    impl VisitorMut for Find {
        type Break = ();

        fn pre_visit_relation(&mut self, relation: &mut sql::ObjectName) -> ControlFlow<()> {
            if let [.., ObjectNamePart::Identifier(database), ObjectNamePart::Identifier(table)] = relation.0.as_slice()
            {
                self.0.insert((database.value.clone(), table.value.clone()));
            }
            ControlFlow::Continue(())
        }
    }
    let Ok(mut parsed) = parse(query) else { return BTreeSet::new() };
    let mut find = Find(BTreeSet::new());
    let _ = walk(&mut parsed, &mut find);
    find.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_fe_meta::catalog::view::View;

    #[test]
    fn moving_a_view_leaves_other_databases_and_string_literals_unchanged() {
        let query = "SELECT `a`.`t`.`x`, 'a.t', b.t.y FROM `a`.`t` JOIN b.t ON a.t.x = b.t.x WHERE a.x = 1";
        let moved = in_database(query, "a", "c").unwrap();
        assert_eq!(moved, "SELECT `c`.`t`.`x`, 'a.t', b.t.y FROM `c`.`t` JOIN b.t ON `c`.t.x = b.t.x WHERE a.x = 1");
        assert_eq!(in_database(query, "a", "a").unwrap(), query);
        assert!(reads(query, "b", "t") && !reads(query, "b", "x") && !reads("nonsense", "b", "t"));
    }

    #[test]
    fn a_view_moved_away_and_back_compares_equal() {
        let query = "SELECT p, count(*) AS c FROM x.t GROUP BY p";
        let back = in_database(&in_database(query, "x", "y").unwrap(), "y", "x").unwrap();
        assert_ne!(back, query);
        assert!(is_same(query, &back, "x") && !is_same(query, &back.replace("count", "sum"), "x"));
        assert!(is_same("nonsense", "nonsense", "x") && !is_same("nonsense", query, "x"));
    }

    #[test]
    fn every_view_that_names_a_database_follows_its_new_name() {
        use coffer_fe_meta::catalog::database::Database;
        use coffer_fe_meta::catalog::recycle_bin::{BinEntry, Dropped};
        use coffer_proto::ids::TableId;
        let view = |id: u64, query: &str| View {
            id: TableId(id),
            name: format!("v{id}"),
            columns: Vec::new(),
            query: query.to_owned(),
            comment: String::new(),
            created_ms: 0,
        };
        let mut state = State::default();
        for (id, name, view) in [(1, "a", view(11, "SELECT x FROM `a`.`t`")), (2, "b", view(12, "SELECT 'a' FROM b.t"))]
        {
            let mut database = Database::new(DbId(id), name);
            database.views.insert(view.id, view);
            state.databases.insert(DbId(id), database);
        }
        let what = Dropped::View { db: DbId(2), view: view(13, "SELECT y FROM a.t") };
        state.bin.insert(13, BinEntry { what, dropped_ms: 1 });
        let new = texts_after_rename(&state, "a", "c", |_| true);
        let after: Vec<(u64, &str)> = new.texts.iter().map(|text| (text.view.0, text.after.as_str())).collect();
        assert_eq!((new.newest, after), (13, vec![(11, "SELECT x FROM `c`.`t`"), (13, "SELECT y FROM `c`.t")]));
        assert_eq!(texts_after_rename(&state, "a", "c", |db| db == DbId(1)).texts.len(), 1);
    }

    #[test]
    fn escapes_and_the_name_of_the_catalog_survive_a_move() {
        let moved = in_database(r"SELECT 'C:\\temp' FROM internal.a.t", "a", "c").unwrap();
        assert_eq!(moved, r"SELECT 'C:\\temp' FROM internal.`c`.t");
        assert!(reads(&moved, "c", "t"));
        assert_eq!(in_database("SELECT a.t.* FROM a.t", "a", "c").unwrap(), "SELECT `c`.t.* FROM `c`.t");
    }
}

//! Table definitions from Doris, StarRocks and Coffer. SHOW CREATE TABLE is passed through, with replica counts capped
//! at the target's number of live backends. No I/O.

use super::canonical::Kind;
use super::lexer::{Token, rewrite, tokens};
use super::nested::Shape;
use super::table::{Column, Literal, Product, SplitKey, Table};
use crate::sql::Row;
use coffer_ddl::properties::{REPLICATION_ALLOCATION, REPLICATION_NUM, quoted, show_allocation};
use coffer_mysql::quote_identifier;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

/// The two servers of a copy.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub(super) source: Product,
    pub(super) target: Product,
    /// The target's number of live backends, if known.
    pub(super) backends: Option<u32>,
}

/// A table from its SHOW CREATE TABLE and SHOW COLUMNS.
pub(super) fn table(name: &str, create: &str, columns: &[Row], route: Route) -> Result<Table> {
    let (definition, notes) = definition(create, route.backends)?;
    let compares_hex = route.source == Product::Doris || route.target == Product::Doris;
    let mut table =
        Table { name: name.to_owned(), definition, notes, compares_hex, ranges_are_cheap: true, ..Table::default() };
    if route.source == Product::StarRocks {
        let precise = with_microseconds(&table.definition);
        if precise != table.definition {
            table.definition = precise;
            table.notes.push("DATETIME becomes DATETIME(6), because StarRocks stores microseconds".to_owned());
        }
    }
    for column in columns {
        let name = column.get("Field").to_owned();
        let (kind, literal) = classify(column.get("Type"));
        // Assume nullable: servers print NOT NULL in several ways, and a redundant IS NULL costs nothing.
        let key = literal.map(|literal| SplitKey { name: name.clone(), literal, nullable: true, unique: false });
        table.split_keys.extend(key);
        let mut shape = None;
        if kind == Kind::Nested && (compares_hex || route.target != Product::Coffer) {
            let unknown = || Error::not_supported(format!("column {name} has the unknown type {}", column.get("Type")));
            let parsed = Shape::parse(column.get("Type")).ok_or_else(unknown)?;
            // Coffer loads Doris' text as it is unless it contains strings.
            shape = (route.target != Product::Coffer || !parsed.hex_selects(&name).is_empty()).then_some(parsed);
        }
        table.columns.push(Column { select: quote_identifier(&name), name, kind, shape });
    }
    Ok(table)
}

/// Replaces each DATETIME type in the column list with DATETIME(6). Columns and fields of that name are left alone.
fn with_microseconds(definition: &str) -> String {
    // For each open bracket, whether its items start with a name.
    let mut brackets = Vec::new();
    let mut previous = String::new();
    let mut in_columns = true;
    rewrite(definition, |run| {
        let is_name = matches!(previous.as_str(), "(" | "<" | ",") && brackets.last() == Some(&true);
        match run[0].text {
            "(" => brackets.push(true),
            "<" => brackets.push(previous.eq_ignore_ascii_case("struct")),
            ")" | ">" => in_columns &= brackets.pop().is_some() && !brackets.is_empty(),
            _ => {}
        }
        run[0].text.clone_into(&mut previous);
        let is_bare = run[0].is("datetime") && run.get(1).is_some_and(|next| !next.is("("));
        (in_columns && is_bare && !is_name).then(|| (1, "datetime(6)".to_owned()))
    })
}

fn classify(column_type: &str) -> (Kind, Option<Literal>) {
    let base = column_type.split(|character: char| !character.is_ascii_alphanumeric()).next().unwrap_or_default();
    match base.to_ascii_lowercase().as_str() {
        "tinyint" | "smallint" | "int" | "bigint" => (Kind::Number, Some(Literal::Integer)),
        "boolean" | "largeint" => (Kind::Number, None),
        decimal if decimal.starts_with("decimal") => (Kind::Number, None),
        "float" => (Kind::Float, None),
        "double" => (Kind::Double, None),
        date if date.starts_with("date") => (Kind::Time, Some(Literal::Date)),
        "char" | "varchar" | "string" | "text" => (Kind::Bytes, Some(Literal::Text)),
        "json" | "jsonb" | "variant" => (Kind::Json, None),
        "array" | "map" | "struct" => (Kind::Nested, None),
        _ => (Kind::Bytes, None),
    }
}

/// The part of CREATE TABLE after the table name, with replica counts capped, and a note for each change.
fn definition(create: &str, backends: Option<u32>) -> Result<(String, Vec<String>)> {
    let all = tokens(create);
    let is_table = matches!(&all[..], [create, table, ..] if create.is("CREATE") && table.is("TABLE"));
    let Some(open) = all.iter().position(|token| token.is("(")).filter(|_| is_table) else {
        let start: Vec<&str> = all.iter().take(3).map(|token| token.text).collect();
        return Err(Error::not_supported(format!("it is not an ordinary table: {} ...", start.join(" "))));
    };
    // Reject additional statements, because the target would run every statement in the packet.
    let end = all.iter().position(|token| token.is(";")).unwrap_or(all.len());
    if end + 1 < all.len() || end < open {
        return Err(Error::not_supported("SHOW CREATE TABLE printed more than one statement"));
    }
    let (mut text, mut copied, mut notes) = (String::new(), all[open].span.start, BTreeSet::new());
    for window in all[open..end].windows(3) {
        let (Some(key), true, Some(value)) = (window[0].string(), window[1].is("="), window[2].string()) else {
            continue;
        };
        if let Some((replacement, note)) = backends.and_then(|backends| fewer_replicas(&key, &value, backends)) {
            let Token { span, .. } = &window[2];
            text.push_str(&create[copied..span.start]);
            text.push_str(&quoted(&replacement));
            copied = span.end;
            notes.insert(note);
        }
    }
    text.push_str(&create[copied..all[end - 1].span.end]);
    Ok((text, notes.into_iter().collect()))
}

/// The new value and a note, if the property asks for more replicas than there are backends.
fn fewer_replicas(key: &str, value: &str, backends: u32) -> Option<(String, String)> {
    let replacement = match key.strip_prefix("dynamic_partition.").unwrap_or(key) {
        REPLICATION_NUM => backends.to_string(),
        REPLICATION_ALLOCATION => show_allocation(backends),
        _ => return None,
    };
    let counts = value.split(',').map(|part| part.rsplit(':').next()?.trim().parse::<u16>().ok().map(u32::from));
    let replicas: u32 = counts.sum::<Option<u32>>()?;
    let note = format!("{key}: {replicas} replicas become {backends}, the target's number of live backends");
    (replicas > backends).then_some((replacement, note))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATE: &str = r#"CREATE TABLE `a(b` (
  `k` int NULL COMMENT '"replication_num" = "3"; x'
) ENGINE=OLAP
PARTITION BY RANGE(`k`) (PARTITION p VALUES [("1"), ("2")) ("replication_num" = "5"))
PROPERTIES (
"replication_allocation" = "tag.location.a: 2, tag.location.b: 1",
"dynamic_partition.replication_num" = "-1",
"replication_num" = "2"
);"#;

    #[test]
    fn only_replica_counts_above_the_backends_change() {
        let body = &CREATE["CREATE TABLE `a(b` ".len()..CREATE.len() - 1];
        for backends in [None, Some(5)] {
            assert_eq!(definition(CREATE, backends).unwrap(), (body.to_owned(), Vec::new()));
        }
        let (text, notes) = definition(CREATE, Some(2)).unwrap();
        let tags = "tag.location.a: 2, tag.location.b: 1";
        assert_eq!(text, body.replace("\"5\"", "\"2\"").replace(tags, "tag.location.default: 2"));
        assert!(notes.len() == 2 && notes[1].starts_with("replication_num: 5 replicas become 2"), "{notes:?}");
    }

    #[test]
    fn other_statements_are_refused() {
        for create in ["", "CREATE EXTERNAL TABLE t (k int)", "CREATE TABLE t (k int); DROP TABLE u", "CREATE TABLE;("]
        {
            assert!(definition(create, None).is_err(), "{create}");
        }
    }

    #[test]
    fn type_names_of_all_three_servers_are_classified() {
        for (name, kind) in [
            ("DECIMALV3(9, 2)", Kind::Number),
            ("decimal64(18,2)", Kind::Number),
            ("int(11)", Kind::Number),
            ("DATETIMEV2(3)", Kind::Time),
            ("array<int>", Kind::Nested),
            ("variant<'a':int>", Kind::Json),
            ("varbinary(8)", Kind::Bytes),
        ] {
            assert_eq!(classify(name).0, kind, "{name}");
        }
    }
}

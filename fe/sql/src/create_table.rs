//! CREATE TABLE.

use crate::ast::{CreateTable, Index, Properties, Rewrite, Statement, TableStatement};
use crate::cursor::Cursor;
use crate::{names, partition_by, types};
use coffer_ddl::properties::{AUTO_PARTITION, INTERNAL, ORDER_BY};
use coffer_fe_meta::error::{Error, Result, number};
use coffer_mysql::quote_identifier;
use coffer_table::{Aggregate, Column, ColumnType, Model, auto_increment};
use sqlparser::tokenizer::Token;

/// Keywords of unsupported constraints in the column list.
const CONSTRAINTS: [&str; 7] = ["PRIMARY", "UNIQUE", "FOREIGN", "CONSTRAINT", "CHECK", "FULLTEXT", "KEY"];
/// The accepted index kinds. Indexes are stored but have no effect.
const INDEX_KINDS: [&str; 9] =
    ["INVERTED", "BITMAP", "NGRAM_BF", "NGRAMBF", "BLOOM_FILTER", "BLOOMFILTER", "GIN", "ANN", "VECTOR"];
/// Unsupported options after a column's type.
const COLUMN_OPTIONS: [&str; 14] = [
    "PRIMARY",
    "UNIQUE",
    "HLL_UNION",
    "BITMAP_UNION",
    "QUANTILE_UNION",
    "GENERIC",
    "PERCENTILE_UNION",
    "REFERENCES",
    "CHECK",
    "CHARACTER",
    "COLLATE",
    "UNSIGNED",
    "SIGNED",
    "ZEROFILL",
];

fn not_supported(what: &str) -> Error {
    Error::not_supported(format!("{what} in CREATE TABLE is not supported"))
}

pub(super) fn parse(cursor: &mut Cursor<'_>) -> Result<Statement> {
    let if_not_exists = cursor.if_not_exists();
    let table = cursor.object_name("a table name")?;
    names::check_table(&table.name)?;
    if cursor.eat("LIKE") {
        let like = cursor.object_name("a table name")?;
        if cursor.is("WITH") {
            return Err(not_supported("WITH ROLLUP"));
        }
        return Ok(Statement::Table(TableStatement::CreateLike { table, if_not_exists, like }));
    }
    let (mut columns, mut indexes, mut named) = (Vec::new(), Vec::new(), Vec::new());
    if *cursor.peek() == Token::LParen && matches!(cursor.nth(2), Token::Comma | Token::RParen) {
        named = cursor.attempt(|cursor| cursor.column_names().ok().filter(|_| !cursor.at_end())).unwrap_or_default();
    }
    if named.is_empty() && *cursor.peek() == Token::LParen {
        cursor.parenthesised(|cursor| {
            if cursor.is("INDEX") {
                indexes.push(index(cursor)?);
            } else {
                columns.push(column(cursor)?);
            }
            cursor.eat_trailing_comma();
            Ok(())
        })?;
    }
    for (at, column) in columns.iter().enumerate() {
        if columns[..at].iter().any(|other| other.name.eq_ignore_ascii_case(&column.name)) {
            let message = format!("Duplicate column name '{}'", column.name);
            return Err(Error::invalid(message).numbered(number::DUPLICATE_COLUMN));
        }
    }
    let mut create = CreateTable {
        table,
        if_not_exists,
        columns,
        indexes,
        keys: None,
        comment: String::new(),
        partition: None,
        bucket_columns: Vec::new(),
        buckets: None,
        auto_buckets: false,
        properties: Properties::new(),
    };
    clauses(cursor, &mut create)?;
    if cursor.eat("AS") || cursor.is_one_of(&["SELECT", "WITH"]) {
        if !create.columns.is_empty() {
            return Err(Error::not_supported(
                "column types in CREATE TABLE AS SELECT are not supported: create the table, then INSERT INTO it SELECT",
            ));
        }
        let query = crate::insert::source(cursor)?;
        return Ok(Statement::Rewrite(Box::new(Rewrite::CreateAs { create, columns: named, query })));
    }
    if create.columns.is_empty() && create.indexes.is_empty() {
        return Err(cursor.expected("column definitions or AS SELECT"));
    }
    for column in &mut create.columns {
        let listed = create.keys.iter().flat_map(|(_, keys)| keys).any(|key| key.eq_ignore_ascii_case(&column.name));
        if column.key && !listed {
            return Err(Error::not_supported(format!(
                "KEY of column '{}' alone is not supported: list the column in DUPLICATE KEY, UNIQUE KEY or AGGREGATE KEY",
                column.name
            )));
        }
        column.key = listed;
    }
    Ok(Statement::Table(TableStatement::CreateTable(Box::new(create))))
}

/// `name type [KEY] [aggregation] [[NOT] NULL] [DEFAULT value] [COMMENT "text"]`, all after the type in any order.
pub(super) fn column(cursor: &mut Cursor<'_>) -> Result<Column> {
    let is_named_check = cursor.is("CHECK") && *cursor.nth(1) != Token::LParen;
    if cursor.is_one_of(&CONSTRAINTS) && !is_named_check {
        let word = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
        return Err(not_supported(&word));
    }
    let name = cursor.column_name()?;
    names::check_column(&name)?;
    let kind = types::parse(cursor)?;
    let mut column =
        Column { name, kind, nullable: true, default: None, key: false, comment: String::new(), aggregate: None };
    let (mut automatic, mut on_update) = (None, None);
    loop {
        if let Some((_, found)) = Aggregate::NAMED.iter().find(|(word, _)| cursor.is(word)) {
            cursor.skip();
            if column.aggregate.replace(*found).is_some() {
                return Err(Error::invalid(format!("column '{}' has two aggregations", column.name)));
            }
        } else if cursor.eat_all(&["NOT", "NULL"]) {
            column.nullable = false;
        } else if cursor.eat("KEY") {
            column.key = true;
        } else if cursor.eat("NULL") {
            column.nullable = true;
        } else if cursor.eat("DEFAULT") {
            column.default = default(cursor, &column)?;
        } else if cursor.eat("AUTO_INCREMENT") {
            automatic = Some(match cursor.peek() {
                Token::LParen => cursor.parenthesised(|cursor| cursor.number::<i64>("the first id"))?[0].unsigned_abs(),
                _ => 1,
            });
        } else if cursor.is("ON") && cursor.is_nth(2, "CURRENT_TIMESTAMP") && cursor.eat_all(&["ON", "UPDATE"]) {
            on_update = Some(current_timestamp(cursor, &column)?);
        } else if cursor.eat("NONE") {
            column.aggregate = None;
        } else if cursor.eat("COMMENT") {
            column.comment = cursor.string("a quoted comment")?;
        } else if cursor.is_one_of(&["GENERATED", "AS"]) {
            return Err(not_supported(&format!("generated column '{}'", column.name)));
        } else if cursor.is_one_of(&COLUMN_OPTIONS) || cursor.is("ON") {
            let word = cursor.peek_word().unwrap_or_default().to_ascii_uppercase();
            return Err(not_supported(&format!("{word} of column '{}'", column.name)));
        } else {
            return apply_auto_values(column, automatic, on_update);
        }
    }
}

/// Validates a column's AUTO_INCREMENT and ON UPDATE options and encodes them in its `default`.
fn apply_auto_values(mut column: Column, automatic: Option<u64>, on_update: Option<String>) -> Result<Column> {
    let name = &column.name;
    if let Some(start) = automatic {
        if column.kind != ColumnType::BigInt || column.default.is_some() {
            return Err(Error::invalid(format!("AUTO_INCREMENT column '{name}' must be a BIGINT without DEFAULT")));
        }
        (column.default, column.nullable) = (Some(auto_increment::default_text(start)), false);
    }
    if let Some(now) = on_update {
        if !column.default_is_now() {
            return Err(not_supported(&format!("ON UPDATE without DEFAULT CURRENT_TIMESTAMP of column '{name}'")));
        }
        column.default = column.default.map(|default| format!("{default} ON UPDATE {now}"));
    }
    Ok(column)
}

/// `INDEX [IF NOT EXISTS] name (columns) [USING kind] [[PROPERTIES] (...)] [COMMENT "text"]`.
pub(super) fn index(cursor: &mut Cursor<'_>) -> Result<Index> {
    cursor.need("INDEX")?;
    cursor.if_not_exists();
    let name = cursor.name("an index name")?;
    index_after_name(cursor, name)
}

/// Parses an index definition after its name.
pub(super) fn index_after_name(cursor: &mut Cursor<'_>, name: String) -> Result<Index> {
    names::check_common("index", &name)?;
    let columns = cursor.column_names()?;
    let kind = if cursor.eat("USING") { Some(cursor.need_one_of(&INDEX_KINDS)?) } else { None };
    let short = kind.is_some() && *cursor.peek() == Token::LParen;
    let properties = if short { cursor.properties()? } else { cursor.optional_properties()? };
    let comment = if cursor.eat("COMMENT") { cursor.string("a quoted comment")? } else { String::new() };
    Ok(Index { name, columns, kind, properties, comment })
}

fn default(cursor: &mut Cursor<'_>, column: &Column) -> Result<Option<String>> {
    let name = &column.name;
    if cursor.is("CURRENT_TIMESTAMP") {
        return current_timestamp(cursor, column).map(Some);
    }
    if cursor.is("CURRENT_DATE") && column.kind == ColumnType::Date {
        cursor.skip();
        return Ok(Some("CURRENT_DATE".to_owned()));
    }
    if cursor.is_one_of(&["CURRENT_DATE", "NOW", "UUID", "PI", "E", "BITMAP_EMPTY"]) || *cursor.peek() == Token::LParen
    {
        return Err(not_supported(&format!("this computed DEFAULT of column '{name}'")));
    }
    if cursor.eat("NULL") {
        return Ok(None);
    }
    cursor.value("a value").map(Some)
}

/// `CURRENT_TIMESTAMP[(digits)]`: the time of the load.
fn current_timestamp(cursor: &mut Cursor<'_>, column: &Column) -> Result<String> {
    let ColumnType::DateTime { scale } = column.kind else {
        return Err(Error::invalid(format!(
            "column '{}': only DATETIME columns can have CURRENT_TIMESTAMP as DEFAULT, not {}",
            column.name, column.kind
        ))
        .numbered(number::BAD_DEFAULT));
    };
    cursor.skip();
    let mut digits: u8 = 0;
    if *cursor.peek() == Token::LParen && *cursor.nth(1) == Token::RParen {
        cursor.skip();
        cursor.skip();
    } else if *cursor.peek() == Token::LParen {
        digits = cursor.parenthesised(|cursor| cursor.number("a number of digits"))?.first().copied().unwrap_or(0);
    }
    if digits > scale {
        return Err(Error::invalid(format!(
            "column '{}': CURRENT_TIMESTAMP({digits}) has more digits than {}",
            column.name, column.kind
        ))
        .numbered(number::BAD_DEFAULT));
    }
    Ok(if digits == 0 { "CURRENT_TIMESTAMP".to_owned() } else { format!("CURRENT_TIMESTAMP({digits})") })
}

/// Parses the clauses after the column list. Each may appear once, in any order.
fn clauses(cursor: &mut Cursor<'_>, create: &mut CreateTable) -> Result<()> {
    let (mut distributed, mut internal) = (false, Properties::new());
    loop {
        if cursor.is("ENGINE") {
            engine(cursor)?;
        } else if create.keys.is_none()
            && let Some(model) = [Model::Duplicate, Model::Aggregate, Model::Unique, Model::Primary]
                .into_iter()
                .find(|model| cursor.eat_all(&[model.to_string().as_str(), "KEY"]))
        {
            create.keys = Some((model, cursor.column_names()?));
        } else if create.comment.is_empty() && cursor.eat("COMMENT") {
            cursor.eat_token(&Token::Eq);
            create.comment = cursor.string("a quoted comment")?;
        } else if create.partition.is_none() && (cursor.is("PARTITION") || cursor.is("AUTO")) {
            let auto = cursor.eat("AUTO");
            cursor.need("PARTITION")?;
            cursor.need("BY")?;
            let (by, rule) = partition_by::parse(cursor, auto)?;
            create.partition = Some(by);
            internal.extend(rule.map(|rule| (AUTO_PARTITION.to_owned(), rule)));
        } else if !internal.contains_key(ORDER_BY)
            && (cursor.eat_all(&["ORDER", "BY"]) || cursor.eat_all(&["CLUSTER", "BY"]))
        {
            internal.insert(ORDER_BY.to_owned(), cursor.parenthesised(sort_column)?.join(", "));
        } else if !distributed && cursor.eat_all(&["DISTRIBUTED", "BY"]) {
            distributed = true;
            distribution(cursor, create)?;
        } else if create.properties.is_empty() && cursor.eat("PROPERTIES") {
            create.properties = cursor.properties()?;
        } else {
            break;
        }
    }
    if let Some((key, value)) = create.properties.iter().find(|(key, _)| INTERNAL.contains(&key.as_str())) {
        return Err(Error::invalid(format!("Unknown properties: {{{key}={value}}}")));
    }
    create.properties.extend(internal);
    // Bucket by the key, so that equal keys share a bucket. Doris allows RANDOM on AGGREGATE KEY; override it here.
    if let Some((model, keys)) = create.keys.as_ref().filter(|_| create.bucket_columns.is_empty())
        && (*model == Model::Aggregate || (model.replaces_rows() && !distributed))
    {
        create.bucket_columns = keys.clone();
    }
    refuse_clause(cursor)
}

/// Parses `column [ASC | DESC] [NULLS {FIRST | LAST}]` and returns the quoted column name, ignoring the order.
fn sort_column(cursor: &mut Cursor<'_>) -> Result<String> {
    let name = cursor.column_name()?;
    cursor.eat_one_of(&["ASC", "DESC"]);
    if cursor.eat("NULLS") {
        cursor.need_one_of(&["FIRST", "LAST"])?;
    }
    Ok(quote_identifier(&name))
}

fn refuse_clause(cursor: &Cursor<'_>) -> Result<()> {
    if cursor.is("BROKER") {
        return Err(not_supported("BROKER PROPERTIES"));
    }
    for clause in ["ROLLUP", "DEFAULT", "CHARSET", "CHARACTER", "COLLATE", "AUTO_INCREMENT"] {
        if cursor.is(clause) {
            return Err(not_supported(clause));
        }
    }
    Ok(())
}

fn engine(cursor: &mut Cursor<'_>) -> Result<()> {
    cursor.skip();
    cursor.eat_token(&Token::Eq);
    let engine = cursor.name("an engine")?;
    if engine.eq_ignore_ascii_case("olap") {
        return Ok(());
    }
    Err(not_supported(&format!("ENGINE = {engine} (only OLAP is)")))
}

/// `{HASH (columns) | RANDOM} [BUCKETS {n | AUTO}]`.
fn distribution(cursor: &mut Cursor<'_>, create: &mut CreateTable) -> Result<()> {
    if cursor.need_one_of(&["HASH", "RANDOM"])? == "HASH" {
        create.bucket_columns = cursor.column_names()?;
    }
    if cursor.eat_all(&["BUCKETS", "AUTO"]) {
        create.auto_buckets = true;
    } else if cursor.eat("BUCKETS") {
        let buckets = cursor.number("a number of buckets")?;
        if buckets == 0 {
            return Err(Error::invalid("Number of hash bucket should be larger than zero"));
        }
        create.buckets = Some(buckets);
    }
    Ok(())
}

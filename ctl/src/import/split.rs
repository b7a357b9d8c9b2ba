//! Splits a table into chunks: its partitions, and key ranges of large partitions.
//!
//! A chunk is represented by the text that follows the table name in a SELECT. The first and last range are unbounded,
//! so every row is in exactly one chunk however stale the statistics are.

use super::server::{self, Server, cell};
use super::table::{Dialect, Literal, SplitKey, Table};
use crate::sql::Session;
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::Result;
use std::collections::HashSet;

/// Target maximum size of a chunk in stored bytes. As CSV it can be ten times as large, and must fit into one load.
const CHUNK_BYTES: u64 = 256 << 20;
/// Size limit of a chunk when each chunk needs a full table scan.
const UNINDEXED_CHUNK_BYTES: u64 = 2 << 30;
/// Maximum key ranges per partition that `--chunk-rows` can cause. The byte limits can cause up to `MAX_RANGES`.
const MAX_RANGES_BY_ROWS: u64 = 256;
const MAX_RANGES: u64 = 4_096;
const SAMPLES_PER_RANGE: u64 = 16;
/// Maximum length of a text or binary value that is used as a range bound.
const MAX_BOUND_BYTES: u32 = 255;
const MAX_KEYS_TRIED: usize = 3;

pub(super) async fn split(server: &Server, table: &Table, chunk_rows: u64) -> Result<Vec<String>> {
    let (mut session, name) = (server.session(), server.qualified(&table.name));
    let mut partitions = Vec::new();
    if server.dialect == Dialect::Olap {
        let listed = session.query(&format!("SHOW PARTITIONS FROM {name}")).await?;
        // Skip names that start with `$`: StarRocks has an empty `$shadow_automatic_partition` that cannot be read.
        let names = listed.iter().map(|row| row.get("PartitionName")).filter(|name| !name.starts_with('$'));
        // StarRocks lists each physical partition under the name of its logical partition.
        let mut seen = HashSet::new();
        partitions.extend(names.filter(|name| seen.insert(*name)).map(partition_chunk));
    }
    if partitions.len() < 2 {
        partitions = vec![String::new()];
    }
    if ranges_wanted(table, table.rows, chunk_rows) < 2 {
        return Ok(partitions);
    }
    let mut chunks = Vec::new();
    for partition in partitions {
        let from = format!("{name} {partition}");
        let rows = if partition.is_empty() { table.rows } else { server::count(&mut session, &from).await? };
        chunks.extend(key_ranges(server, table, &partition, rows, chunk_rows).await?);
    }
    Ok(chunks)
}

/// The chunk that is a whole partition, or the whole table if `name` is empty.
pub(super) fn partition_chunk(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!("PARTITION ({})", quote_identifier(name)) }
}

/// Splits a [`partition_chunk`] that has `rows` rows.
pub(super) async fn key_ranges(
    server: &Server,
    table: &Table,
    partition: &str,
    rows: u64,
    chunk_rows: u64,
) -> Result<Vec<String>> {
    let from = format!("{} {partition}", server.qualified(&table.name));
    let sampler =
        Sampler { dialect: server.dialect, from: &from, rows, ranges: ranges_wanted(table, rows, chunk_rows) };
    let conditions = sampler.best_conditions(&mut server.session(), &table.split_keys).await?;
    if conditions.is_empty() {
        return Ok(vec![partition.to_owned()]);
    }
    Ok(conditions.iter().map(|condition| format!("{partition} WHERE {condition}")).collect())
}

fn ranges_wanted(table: &Table, rows: u64, chunk_rows: u64) -> u64 {
    let bytes = (table.bytes as f64 * rows as f64 / table.rows.max(1) as f64) as u64;
    let wanted = if table.ranges_are_cheap {
        rows.div_ceil(chunk_rows).min(MAX_RANGES_BY_ROWS).max(bytes.div_ceil(CHUNK_BYTES))
    } else {
        bytes.div_ceil(UNINDEXED_CHUNK_BYTES)
    };
    wanted.min(MAX_RANGES)
}

/// Finds the bounds of ranges in one partition.
struct Sampler<'a> {
    dialect: Dialect,
    from: &'a str,
    rows: u64,
    ranges: u64,
}

impl Sampler<'_> {
    /// WHERE conditions that split the partition by the first of `keys` with enough distinct values, or else by the key
    /// that gives the most ranges. Empty if the partition stays one chunk.
    async fn best_conditions(&self, session: &mut Session, keys: &[SplitKey]) -> Result<Vec<String>> {
        let mut best = Vec::new();
        let usable = |key: &&SplitKey| key.literal != Literal::Hex || self.dialect != Dialect::Olap;
        let keys: Vec<&SplitKey> = keys.iter().filter(usable).take(MAX_KEYS_TRIED).collect();
        for key in keys {
            if self.ranges < 2 || best.len() as u64 * 4 > self.ranges * 3 {
                break;
            }
            let found = conditions(key, &self.bounds(session, key).await?);
            if found.len() > best.len() {
                best = found;
            }
        }
        Ok(best)
    }

    /// Range bounds as ascending SQL literals. The server sorts them, because only it knows the column's collation.
    async fn bounds(&self, session: &mut Session, key: &SplitKey) -> Result<Vec<String>> {
        let (column, from) = (quote_identifier(&key.name), self.from);
        if key.unique && key.literal == Literal::Integer {
            let ends = session.query(&format!("SELECT min({column}), max({column}) FROM {from}")).await?;
            let ends = ends.first().and_then(|row| cell(row, 0).parse().ok().zip(cell(row, 1).parse().ok()));
            if let Some(bounds) = ends.and_then(|(min, max)| dense_bounds(min, max, self.rows, self.ranges)) {
                return Ok(bounds);
            }
        }
        let value = if key.literal == Literal::Hex { format!("hex({column})") } else { column.clone() };
        let usable = match key.literal {
            Literal::Text | Literal::Hex => format!("length({column}) <= {MAX_BOUND_BYTES}"),
            Literal::Integer | Literal::Date => format!("{column} IS NOT NULL"),
        };
        let random = if self.dialect == Dialect::Olap { "random()" } else { "rand()" };
        let samples = self.ranges * SAMPLES_PER_RANGE;
        let (share, limit) = (samples as f64 / self.rows.max(1) as f64, samples * 2);
        let query = format!(
            "SELECT {value} FROM {from} WHERE {random} < {share:e} AND {usable} ORDER BY {column} LIMIT {limit}"
        );
        let sample = session.query(&query).await?;
        Ok(quantiles(
            &sample.iter().filter_map(|row| literal(key.literal, cell(row, 0))).collect::<Vec<_>>(),
            self.ranges,
        ))
    }
}

/// Evenly spaced bounds, if the unique integers are dense enough to give ranges of similar size.
fn dense_bounds(min: i128, max: i128, rows: u64, ranges: u64) -> Option<Vec<String>> {
    let (span, ranges) = (max.checked_sub(min)?.checked_add(1)?, i128::from(ranges));
    let bounds = (1..ranges).map(|step| (min + span * step / ranges).to_string());
    (span <= i128::from(rows) * 4).then(|| bounds.collect())
}

fn quantiles(sorted: &[String], ranges: u64) -> Vec<String> {
    let at = |step: u64| (sorted.len() as u64 * step / ranges) as usize;
    let mut bounds: Vec<String> = (1..ranges).filter_map(|step| sorted.get(at(step)).cloned()).collect();
    bounds.dedup();
    bounds
}

fn literal(form: Literal, value: &str) -> Option<String> {
    match form {
        Literal::Integer => value.parse::<i128>().ok().map(|number| number.to_string()),
        Literal::Date | Literal::Text => Some(quote(value)),
        Literal::Hex => value.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| format!("x'{value}'")),
    }
}

fn conditions(key: &SplitKey, bounds: &[String]) -> Vec<String> {
    let (Some(first), Some(last)) = (bounds.first(), bounds.last()) else { return Vec::new() };
    let column = quote_identifier(&key.name);
    let null = if key.nullable { format!(" OR {column} IS NULL") } else { String::new() };
    let mut found = vec![format!("{column} < {first}{null}")];
    found.extend(bounds.windows(2).map(|pair| format!("{column} >= {} AND {column} < {}", pair[0], pair[1])));
    found.push(format!("{column} >= {last}"));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_null_and_both_ends() {
        let key = SplitKey { name: "k".into(), literal: Literal::Integer, nullable: true, unique: false };
        let bounds = dense_bounds(-10, 19, 30, 3).unwrap();
        assert_eq!(conditions(&key, &bounds), ["`k` < 0 OR `k` IS NULL", "`k` >= 0 AND `k` < 10", "`k` >= 10"]);
        assert!(conditions(&key, &[]).is_empty());
        assert_eq!(dense_bounds(0, u64::MAX.into(), 1_000, 4), None);
    }

    #[test]
    fn a_frequent_value_is_a_bound_once() {
        let sample = ["a", "b", "b", "b", "b", "b", "c", "d"].map(String::from);
        assert_eq!(quantiles(&sample, 4), ["b", "c"]);
        assert!(quantiles(&[], 4).is_empty());
    }

    #[test]
    fn sampled_values_cannot_inject_sql() {
        assert_eq!(literal(Literal::Text, "a' OR '\\").as_deref(), Some("'a'' OR ''\\\\'"));
        assert_eq!(literal(Literal::Integer, "0007").as_deref(), Some("7"));
        assert_eq!((literal(Literal::Integer, "1 OR 1"), literal(Literal::Hex, "' OR '")), (None, None));
    }

    #[test]
    fn wide_rows_and_missing_indexes_change_the_number_of_ranges() {
        let table = |bytes, ranges_are_cheap| Table { rows: 1_000, bytes, ranges_are_cheap, ..Table::default() };
        assert_eq!(ranges_wanted(&table(0, true), 1_000, 300), 4);
        assert_eq!(ranges_wanted(&table(0, true), 1_000, 1), MAX_RANGES_BY_ROWS);
        assert_eq!(ranges_wanted(&table(8 << 30, true), 500, 300), 16);
        assert_eq!(ranges_wanted(&table(8 << 30, false), 1_000, 1), 4);
    }
}

//! Gets the row counts and checksums of a table's partitions from one cluster.

use super::compare::Fingerprint;
use super::side::Cluster;
use crate::sql::Row;
use coffer_stdx::{Error, Result};
use std::sync::atomic::Ordering;

/// The most partitions in one statement.
pub(super) const MAX_PARTITIONS: usize = 256;

/// The rows of a partition to read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span<'a> {
    pub(super) table: &'a str,
    pub(super) columns: &'a [String],
    pub(super) partition: &'a str,
    /// `None` for the visible one.
    pub(super) version: Option<u64>,
    /// Only the rows loaded after this version count.
    pub(super) after: Option<u64>,
}

/// One result for each span. The backends read them in parallel, without a timeout.
pub(super) async fn of(cluster: &mut Cluster, database: &str, spans: &[Span<'_>]) -> Result<Vec<Fingerprint>> {
    let mut found = Vec::new();
    for some in spans.chunks(MAX_PARTITIONS) {
        if !cluster.lacks_checksums.load(Ordering::Relaxed) {
            match cluster.query(&statement(database, some)).await {
                Err(error) if super::side::TOO_OLD.contains(&error.number()) => {
                    cluster.lacks_checksums.store(true, Ordering::Relaxed);
                }
                Ok(rows) if rows.len() != some.len() => {
                    return Err(Error::bug("ADMIN CHECKSUM TABLE left out a partition"));
                }
                rows => {
                    found.extend(
                        rows?.iter().zip(some).map(|(row, span)| parse(row, span)).collect::<Result<Vec<_>>>()?,
                    );
                    continue;
                }
            }
        }
        for span in some {
            found.push(by_query(cluster, database, span).await?);
        }
    }
    Ok(found)
}

fn name(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

fn names(columns: &[String]) -> String {
    Vec::from_iter(columns.iter().map(|column| name(column))).join(", ")
}

fn statement(database: &str, spans: &[Span<'_>]) -> String {
    let partition = |span: &Span<'_>| {
        let version = span.version.map(|version| format!(" VERSION {version}")).unwrap_or_default();
        format!(
            "{}{version}{}",
            name(span.partition),
            span.after.map(|after| format!(" AFTER {after}")).unwrap_or_default()
        )
    };
    let table = |same: &[Span<'_>]| {
        let columns = if same[0].columns.is_empty() { String::new() } else { format!(" ({})", names(same[0].columns)) };
        let partitions = Vec::from_iter(same.iter().map(partition)).join(", ");
        format!("{}.{}{columns} PARTITION ({partitions})", name(database), name(same[0].table))
    };
    let tables = spans.chunk_by(|one, next| (one.table, one.columns) == (next.table, next.columns));
    format!("ADMIN CHECKSUM TABLE {}", Vec::from_iter(tables.map(table)).join(", "))
}

fn parse(row: &Row, span: &Span<'_>) -> Result<Fingerprint> {
    let found = Fingerprint {
        rows: row.number("RowCount")?,
        partition_id: Some(row.number("PartitionId")?),
        ..Fingerprint::default()
    };
    // Without a list of columns, the statement has read all.
    if span.columns.is_empty() {
        return Ok(found);
    }
    let checksums = serde_json::from_str(row.get("ColumnChecksums"))
        .map_err(|error| Error::not_supported(format!("cannot read the result of ADMIN CHECKSUM TABLE: {error}")))?;
    Ok(Fingerprint { of_rows: row.number("Checksum")?.to_string(), checksums, ..found })
}

/// A cluster of release 0.4.0 or earlier computes the same numbers in a query.
async fn by_query(cluster: &mut Cluster, database: &str, span: &Span<'_>) -> Result<Fingerprint> {
    let rows = cluster.query_without_timeout(&query(database, span)).await?;
    let row = rows.first().ok_or_else(|| Error::bug("a count without a row"))?;
    let mut values = row.cells().iter().map(|(_, value)| value.clone().unwrap_or_else(|| "NULL".to_owned()));
    let rows = values
        .next()
        .and_then(|count| count.parse().ok())
        .ok_or_else(|| Error::bug("the row count is not a number"))?;
    let of_rows = values.next().unwrap_or_default();
    Ok(Fingerprint { rows, of_rows, checksums: span.columns.iter().cloned().zip(values).collect(), partition_id: None })
}

fn query(database: &str, span: &Span<'_>) -> String {
    let whole = (!span.columns.is_empty()).then(|| names(span.columns));
    let sums = whole.into_iter().chain(span.columns.iter().map(|column| name(column)));
    let sums: String = sums.enumerate().map(|(at, columns)| format!(", checksum({columns}) AS `sum {at}`")).collect();
    let versions = [("version", span.version), ("after_version", span.after)];
    let versions =
        Vec::from_iter(versions.into_iter().filter_map(|(key, version)| Some(format!("{key} = {}", version?))));
    let hint = if versions.is_empty() { String::new() } else { format!(" WITH ({})", versions.join(", ")) };
    format!(
        "SELECT count(*){sums} FROM {}.{} PARTITION ({}){hint}",
        name(database),
        name(span.table),
        name(span.partition)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_name_the_same_rows_and_keep_names_as_text() {
        let columns = ["k".to_owned(), "a`b".to_owned()];
        let span = Span { table: "t", columns: &columns, partition: "p", version: Some(9), after: Some(5) };
        let spans = [
            span,
            Span { partition: "q", after: None, ..span },
            Span { table: "u", columns: &[], version: None, after: None, ..span },
        ];
        assert_eq!(
            statement("d", &spans),
            "ADMIN CHECKSUM TABLE `d`.`t` (`k`, `a``b`) PARTITION (`p` VERSION 9 AFTER 5, `q` VERSION 9), `d`.`u` PARTITION (`p`)"
        );
        assert_eq!(
            query("d", &span),
            "SELECT count(*), checksum(`k`, `a``b`) AS `sum 0`, checksum(`k`) AS `sum 1`, checksum(`a``b`) AS `sum 2` \
             FROM `d`.`t` PARTITION (`p`) WITH (version = 9, after_version = 5)"
        );
    }
}

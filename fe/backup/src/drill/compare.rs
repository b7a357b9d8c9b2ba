//! Reads every row of a restored partition, and compares it with the live one at the version that was backed up.

use super::batch::Part;
use super::reader::Reader;
use crate::context::Context;
use crate::job::retry_policy::is_transient;
use crate::schedule::statement::identifier;
use coffer_fe_meta::catalog::drill::database_of;
use coffer_fe_meta::catalog::verify::VerifyJob;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{DbId, PartitionId, RepositoryId, TableId};
use coffer_repo::SnapshotInfo;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_table::{Aggregate, Column, ColumnType, Schema};

/// How often a partition is read if DDL keeps changing its live table.
const MAX_ATTEMPTS: usize = 3;
/// MySQL's errors for an unknown database, table and column. A query gets them from a rename that is undone at once.
const UNKNOWN_NAME: [u16; 3] = [1049, 1051, 1054];

pub(super) struct Compared {
    pub(super) rows: u64,
    pub(super) verdict: Verdict,
}

pub(super) enum Verdict {
    /// Equal, apart from these columns, which were only read.
    Equal {
        except: Vec<String>,
    },
    Different(String),
    /// DDL changed the live table while it was read.
    Overtaken,
    /// The reason, and the error behind it.
    Skipped(&'static str, Option<Error>),
}

impl Verdict {
    /// The error that keeps a drill from passing. A partition may be left out only if its live rows no longer exist, because
    /// every replica has merged that version away, or is lost or damaged.
    pub(super) fn obstacle(&self, partition: &str) -> Option<Error> {
        if matches!(self, Verdict::Overtaken) {
            return Some(Error::unavailable(format!(
                "Cannot compare partition {partition}, because DDL keeps changing the live table. Run the drill when that has ended."
            )));
        }
        let Verdict::Skipped(_, Some(error)) = self else { return None };
        match error.kind() {
            ErrorKind::Conflict | ErrorKind::NotFound | ErrorKind::Corrupt => None,
            kind if is_transient(kind) => Some(Error::unavailable(format!(
                "Cannot compare partition {partition}, because the live table is unavailable: {error}. Check SHOW BACKENDS."
            ))),
            _ => Some(error.clone().while_doing(&format!("read the live partition {partition}"))),
        }
    }
}

/// How to read the live counterpart of a partition.
#[derive(PartialEq)]
struct Live {
    from: String,
    schema: Schema,
}

pub(super) async fn compare(
    context: &Context,
    reader: &mut Reader,
    job: &VerifyJob,
    info: &SnapshotInfo,
    part: Part<'_>,
) -> Result<Compared> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match attempt(context, reader, job, info, part).await? {
            Compared { verdict: Verdict::Overtaken, .. } if attempts < MAX_ATTEMPTS => {}
            compared => return Ok(compared),
        }
    }
}

async fn attempt(
    context: &Context,
    reader: &mut Reader,
    job: &VerifyJob,
    info: &SnapshotInfo,
    part: Part<'_>,
) -> Result<Compared> {
    let find = || context.meta.view(|state| live(state, job.spec.repository, info, part));
    let (live, table) = (find(), part.table);
    let (mut restored_names, mut live_names, mut except) = (Vec::new(), Vec::new(), Vec::new());
    for column in &table.schema.columns {
        match live.as_ref().ok().and_then(|live| counterpart(&table.schema, column, &live.schema)) {
            Some(other) => {
                restored_names.push(column.name.clone());
                live_names.push(other.name.clone());
            }
            None => except.push(column.name.clone()),
        }
    }
    let mut from = format!("{}.{}", identifier(&database_of(job.id)), identifier(&table.name));
    from.extend(
        (!table.partition_columns.is_empty()).then(|| format!(" PARTITION ({})", identifier(&part.partition.name))),
    );
    let restored = reader.query(select(&[&restored_names, &except], &from)).await?;
    let rows = *restored.first().ok_or_else(|| Error::bug("a count returned nothing"))?;
    let verdict = match &live {
        Err(reason) => Verdict::Skipped(reason, None),
        Ok(found) => match reader.query(select(&[&live_names], &found.from)).await {
            // The query found the table by name, so it may have read another one.
            _ if find() != live => Verdict::Overtaken,
            Err(error) if UNKNOWN_NAME.contains(&error.number()) => Verdict::Overtaken,
            Err(error) => Verdict::Skipped("the live table could not be read at that version", Some(error)),
            Ok(expected) if expected.first() != Some(&rows) => Verdict::Different(format!(
                "it restored {rows} rows, and the table had {}",
                expected.first().unwrap_or(&0)
            )),
            Ok(expected) if restored.starts_with(&expected) => Verdict::Equal { except },
            Ok(_) => Verdict::Different(format!("its {rows} restored rows have other values than the table had")),
        },
    };
    Ok(Compared { rows, verdict })
}

/// A query for the number of rows, and for a checksum over whole rows of each group of columns that is not empty.
fn select(groups: &[&[String]], from: &str) -> String {
    let list = |names: &[String]| names.iter().map(|name| identifier(name)).collect::<Vec<_>>().join(", ");
    let sums: Vec<String> =
        groups.iter().filter(|names| !names.is_empty()).map(|names| format!(", checksum({})", list(names))).collect();
    format!("SELECT count(*){} FROM {from}", sums.concat())
}

/// Finds the partition by id, or says why it cannot be compared.
fn live(state: &State, repository: RepositoryId, info: &SnapshotInfo, part: Part<'_>) -> Result<Live, &'static str> {
    if info.cluster_id != state.cluster_id {
        return Err("another cluster took the snapshot");
    }
    if info.backup_time_ms < state.recovery.started_ms() {
        return Err("the metadata was recovered after the backup");
    }
    let (db, id) = (DbId(info.database_id), info.id().map_err(|_| "the snapshot has an invalid name")?);
    if state
        .repositories
        .get(&repository)
        .is_some_and(|repository| state.lacks_backup(repository, db, id.label(), id.timestamp()))
    {
        return Err("this cluster has no record of the backup");
    }
    let gone = "the live partition was dropped or replaced";
    let (database, table) = state.table_by_id(db, TableId(part.table.id)).ok_or(gone)?;
    let partition = table.partitions.get(&PartitionId(part.partition.id));
    let partition = partition.filter(|live| live.visible_version >= part.partition.visible_version).ok_or(gone)?;
    let lost = state.extensions().lost.tablets.get(&db);
    if lost.is_some_and(|lost| partition.tablets.iter().any(|tablet| lost.contains(&tablet.id))) {
        return Err("the live partition has lost tablets");
    }
    let [database, name, partition] = [&database.name, &table.name, &partition.name].map(|name| identifier(name));
    let from = format!("{database}.{name} PARTITION ({partition}) WITH (version = {})", part.partition.visible_version);
    Ok(Live { from, schema: table.schema.clone() })
}

/// The live column that must have the same checksum. Widening keeps a checksum, except from DATE to DATETIME.
/// Floating-point sums depend on the order of compactions.
fn counterpart<'a>(saved: &Schema, column: &Column, live: &'a Schema) -> Option<&'a Column> {
    let is_inexact =
        column.aggregate == Some(Aggregate::Sum) && matches!(column.kind, ColumnType::Float | ColumnType::Double);
    let other = live
        .columns
        .iter()
        .find(|other| live.stored_name(&other.name).eq_ignore_ascii_case(saved.stored_name(&column.name)))?;
    (!is_inexact && (column.kind == ColumnType::Date) == (other.kind == ColumnType::Date)).then_some(other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ErrorKind::{
        Bug, Cancelled, Conflict, Corrupt, Denied, Invalid, Limit, NoSpace, NotFound, NotSupported, Timeout,
        Unavailable,
    };

    #[test]
    fn only_live_rows_that_are_gone_let_a_drill_pass_uncompared() {
        let obstacle =
            |kind| Verdict::Skipped("", Some(Error::new(kind, "no"))).obstacle("p").map(|error| error.kind());
        assert_eq!([Conflict, NotFound, Corrupt].map(obstacle), [None; 3]);
        assert_eq!([Timeout, Cancelled, Limit].map(obstacle), [Some(Unavailable); 3]);
        assert!(Verdict::Overtaken.obstacle("p").is_some());
        for kind in [Bug, NoSpace, Denied, Invalid, NotSupported] {
            assert_eq!(obstacle(kind), Some(kind));
        }
    }
}

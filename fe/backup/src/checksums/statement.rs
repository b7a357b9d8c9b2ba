//! ADMIN CHECKSUM TABLE.

use super::dispatch::compute;
use super::read::{Columns, Read, is_inexact};
use crate::context::Context;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table};
use coffer_fe_meta::error::{unknown_column, unknown_partition};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::{ChecksumPartition, ChecksumTable};
use coffer_proto::ids::PartitionId;
use coffer_stdx::{Error, ErrorKind, Result};
use coffer_table::checksum::Sums;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a tablet waits for one of its backends.
const PATIENCE: Duration = Duration::from_secs(5);
const MAX_TABLETS: usize = 1_000_000;
/// The most column checksums in a result.
const MAX_CHECKSUMS: usize = 1_000_000;

/// The result for a table, or for a partition that the statement names.
#[derive(Debug)]
#[non_exhaustive]
pub struct Checksummed {
    pub database: String,
    pub table: String,
    /// The name, the id and the version that was read.
    pub partition: Option<(String, PartitionId, u64)>,
    pub columns: Arc<[String]>,
    pub sums: Sums,
}

#[derive(Default)]
struct Plan {
    results: Vec<Checksummed>,
    reads: Vec<Read>,
    /// For each read, its position in `results`.
    owners: Vec<usize>,
    tablets: usize,
    checksums: usize,
    warnings: Vec<String>,
}

/// Returns the results and the warnings. `progress` gets the number of tablets that are done, and of all.
pub async fn of_tables(
    context: &Context,
    current: Option<&str>,
    tables: &[ChecksumTable],
    progress: impl Fn(usize, usize) + Send + Sync,
) -> Result<(Vec<Checksummed>, Vec<String>)> {
    let (state, mut plan, mut done) = (context.meta.view(State::clone), Plan::default(), 0);
    tables.iter().try_for_each(|table| plan.add_table(&state, current, table))?;
    drop(state);
    let Plan { mut results, reads, owners, tablets, warnings, .. } = plan;
    let failed = |result: &Checksummed| format!("Cannot compute the checksums of table '{}'", result.table);
    progress(done, tablets);
    let add = |read: usize, _, sums: Result<Sums>| {
        let result = &mut results[owners[read]];
        let explain = |error: Error| match reads[read].after_version {
            1.. if error.kind() == ErrorKind::Conflict => error.while_doing(&format!("{} with AFTER", failed(result))),
            _ => error.while_doing(&failed(result)),
        };
        let sums = sums.map_err(explain)?;
        result.sums.add(&sums);
        done += 1;
        progress(done, tablets);
        Ok(())
    };
    compute(context, &reads, PATIENCE, add).await?;
    // A follower may not have applied an ALTER TABLE that the backends already know.
    context.meta.barrier().await?;
    let state = context.meta.view(State::clone);
    match reads.iter().position(|read| !read.columns.is_current(&state)) {
        None => Ok((results, warnings)),
        Some(read) => Err(Error::conflict(format!(
            "{}: it was altered or dropped while it was read; run the statement again",
            failed(&results[owners[read]])
        ))),
    }
}

impl Plan {
    fn add_table(&mut self, state: &State, current: Option<&str>, asked: &ChecksumTable) -> Result<()> {
        if let Some(view) = state.database_or_current(asked.table.database.as_deref(), current)?.view(&asked.table.name)
        {
            return Err(Error::invalid(format!(
                "Cannot compute the checksums of '{}': it is a view; name its tables, or use SELECT checksum(...)",
                view.name
            )));
        }
        let (database, table) = state.table(&asked.table, current)?;
        if state.attachments.contains_key(&database.id) {
            return Err(Error::invalid(format!(
                "Cannot compute the checksums of table '{}': it is in an attached snapshot; use SELECT checksum(...)",
                table.name
            )));
        }
        let names = self.column_names(table, &asked.columns)?;
        let (shown, count) = (Arc::<[String]>::from(names.as_slice()), names.len());
        let columns = Columns::new(database.id, table, names, count)?;
        let result = |partition| Checksummed {
            database: database.name.clone(),
            table: table.name.clone(),
            partition,
            columns: Arc::clone(&shown),
            sums: Sums::new(count),
        };
        if asked.partitions.is_empty() {
            self.add_result(result(None))?;
            for partition in table.partitions.values() {
                self.add_read(&columns, partition, partition.visible_version, 0)?;
            }
        }
        for one in &asked.partitions {
            let partition = table.partition(&one.name).ok_or_else(|| unknown_partition(&one.name, &table.name))?;
            let version = version_of(table, partition, one)?;
            self.add_result(result(Some((partition.name.clone(), partition.id, version))))?;
            self.add_read(&columns, partition, version, one.after_version)?;
        }
        Ok(())
    }

    /// The names as the table spells them.
    fn column_names(&mut self, table: &Table, asked: &[String]) -> Result<Vec<String>> {
        let all = &table.schema.columns;
        if !asked.is_empty() {
            let find = |name: &String| table.schema.index_of(name).ok_or_else(|| unknown_column(name, &table.name));
            let positions = asked.iter().map(find).collect::<Result<Vec<_>>>()?;
            if BTreeSet::from_iter(&positions).len() < positions.len() {
                return Err(Error::invalid(format!(
                    "Cannot compute the checksums of table '{}': a column is named twice",
                    table.name
                )));
            }
            return Ok(positions.into_iter().map(|at| all[at].name.clone()).collect());
        }
        let inexact = Vec::from_iter(all.iter().filter(|column| is_inexact(column)).map(|column| column.name.as_str()));
        if !inexact.is_empty() {
            self.warnings.push(format!(
                "Table '{}' is read without {}, because the last digits of floating-point sums depend on compaction",
                table.name,
                inexact.join(", ")
            ));
        }
        Ok(all.iter().filter(|column| !is_inexact(column)).map(|column| column.name.clone()).collect())
    }

    fn add_result(&mut self, result: Checksummed) -> Result<()> {
        self.checksums += result.columns.len();
        self.results.push(result);
        within_limit(self.checksums, MAX_CHECKSUMS, "column checksums")
    }

    fn add_read(&mut self, columns: &Arc<Columns>, partition: &Partition, version: u64, after: u64) -> Result<()> {
        if version > FIRST_VERSION {
            let mut read = Read::new(Arc::clone(columns), partition, version);
            read.after_version = after;
            self.tablets += read.tablets.len();
            self.reads.push(read);
            self.owners.push(self.results.len() - 1);
        }
        within_limit(self.tablets, MAX_TABLETS, "tablets")
    }
}

fn version_of(table: &Table, partition: &Partition, asked: &ChecksumPartition) -> Result<u64> {
    let (visible, name) = (partition.visible_version, &partition.name);
    let version = asked.version.unwrap_or(visible);
    let problem = if !(FIRST_VERSION..=visible).contains(&version) {
        format!("it has no version {version}; its visible version is {visible}")
    } else if asked.after_version > version {
        format!("AFTER {} is later than version {version}", asked.after_version)
    } else {
        return Ok(version);
    };
    Err(Error::invalid(format!(
        "Cannot compute the checksums of partition {name} of table '{}': {problem}",
        table.name
    )))
}

fn within_limit(count: usize, limit: usize, what: &str) -> Result<()> {
    if count > limit {
        return Err(Error::limit(format!(
            "Cannot compute the checksums: they need over {limit} {what}; use several statements"
        )));
    }
    Ok(())
}

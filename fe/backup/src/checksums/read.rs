//! Which tablets, versions and columns get a checksum. Pure.

use coffer_fe_meta::catalog::table::{Partition, Table, Tablet};
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, DbId, PartitionId, TableId};
use coffer_proto::v1;
use coffer_stdx::{Error, Result};
use coffer_table::{Aggregate, Column, ColumnType, Schema};
use std::sync::Arc;

/// Whether the column is a floating-point sum, whose last digits depend on the order of compactions.
pub(crate) fn is_inexact(column: &Column) -> bool {
    column.aggregate == Some(Aggregate::Sum) && matches!(column.kind, ColumnType::Float | ColumnType::Double)
}

/// The columns to read in one table.
#[derive(Debug)]
pub(crate) struct Columns {
    db: DbId,
    table: TableId,
    schema: Schema,
    schema_json: String,
    pub(super) names: Vec<String>,
    /// How many of `names`, from the first on, the checksum of whole rows covers.
    pub(super) row_columns: usize,
}

impl Columns {
    pub(crate) fn new(db: DbId, table: &Table, names: Vec<String>, row_columns: usize) -> Result<Arc<Columns>> {
        let schema_json =
            serde_json::to_string(&table.schema).map_err(|error| Error::bug(format!("schema: {error}")))?;
        Ok(Arc::new(Columns { db, table: table.id, schema: table.schema.clone(), schema_json, names, row_columns }))
    }

    /// Whether the table still has the columns with which it was read. If not, a compaction may have rewritten its
    /// files with others meanwhile, and the checksums prove nothing.
    pub(crate) fn is_current(&self, state: &State) -> bool {
        let is_same = |now: &Schema| now.columns == self.schema.columns && now.past.changes == self.schema.past.changes;
        state.table_by_id(self.db, self.table).is_some_and(|(_, table)| is_same(&table.schema))
    }
}

/// Consecutive tablets of one partition, at one version.
#[derive(Debug, Clone)]
pub(crate) struct Read {
    pub(crate) columns: Arc<Columns>,
    partition: PartitionId,
    version: u64,
    /// Only the rows loaded after this version count; 0 for all.
    pub(super) after_version: u64,
    first_bucket: usize,
    pub(super) tablets: Vec<Tablet>,
}

impl Read {
    pub(crate) fn new(columns: Arc<Columns>, partition: &Partition, version: u64) -> Read {
        let tablets = partition.tablets.clone();
        Read { columns, partition: partition.id, version, after_version: 0, first_bucket: 0, tablets }
    }

    /// Reads only `count` of the partition's tablets.
    pub(crate) fn of_buckets(self, first_bucket: usize, count: usize) -> Read {
        Read { first_bucket, tablets: self.tablets.into_iter().skip(first_bucket).take(count).collect(), ..self }
    }

    /// The current replicas of `tablets[at]`, or the first known ones if the catalog no longer has the tablet.
    pub(super) fn replicas<'a>(&'a self, state: &'a State, at: usize) -> &'a [BackendId] {
        let table = state.table_by_id(self.columns.db, self.columns.table).map(|(_, table)| table);
        let current =
            table.and_then(|table| table.partitions.get(&self.partition)?.tablets.get(self.first_bucket + at));
        &current.filter(|tablet| tablet.id == self.tablets[at].id).unwrap_or(&self.tablets[at]).replicas
    }

    /// The size of a request's scan without its tablets, roughly.
    pub(super) fn scan_bytes(&self) -> usize {
        2 * self.columns.schema_json.len()
    }

    /// The scan of the `tablets` at these positions.
    pub(super) fn scan(&self, positions: impl Iterator<Item = usize>) -> v1::ChecksumScan {
        let tablet = |at: usize| v1::TabletVersion { tablet_id: self.tablets[at].id.0, version: self.version };
        let mut scan = v1::ChecksumScan::default();
        scan.row_columns = self.columns.row_columns as u32;
        scan.ticket = Some(v1::ScanTicket {
            table_id: self.columns.table.0,
            tablets: positions.map(tablet).collect(),
            columns: self.columns.names.clone(),
            schema: self.columns.schema_json.clone(),
            narrow: true,
            after_version: self.after_version,
            ..v1::ScanTicket::default()
        });
        scan
    }
}

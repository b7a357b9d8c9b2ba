//! Small snapshots for the tests of RESTORE.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::job::RestoreTarget;
use coffer_fe_meta::catalog::table::{Partition, Table};
use coffer_fe_meta::fixtures::table;
use coffer_fe_schema::placement::Places;
use coffer_repo::SnapshotStatus::{self, Complete};
use coffer_repo::layout::timestamp_text;
use coffer_repo::{
    Content, FORMAT_VERSION, Listed, PartitionMeta, SnapshotEntry, SnapshotId, SnapshotMeta, SnapshotSummary, TableMeta,
};
use coffer_stdx::Error;

pub(crate) fn table_meta(table: &Table) -> TableMeta {
    let partition = |partition: &Partition| PartitionMeta {
        id: partition.id.0,
        name: partition.name.clone(),
        range: partition.range.clone(),
        visible_version: partition.visible_version,
        replication_num: partition.replication_num,
        tablets: partition.tablets.iter().map(|tablet| tablet.id.0).collect(),
        rows: 0,
        bytes: 0,
    };
    TableMeta {
        id: table.id.0,
        name: table.name.clone(),
        schema: table.schema.clone(),
        partition_columns: table.partition_columns.clone(),
        list: table.partitioning.list,
        buckets: table.partitioning.buckets,
        bucket_columns: table.bucket_columns.clone(),
        properties: table.properties.clone(),
        comment: table.comment.clone(),
        had_deletes: table.had_deletes,
        create_statement: String::new(),
        partitions: table.partitions.values().map(partition).collect(),
    }
}

/// The targets that RESTORE would plan for all tables of a database, under new names.
pub(crate) fn planned(database: &Database, places: &mut Places) -> Vec<RestoreTarget> {
    let timestamp = [("backup_timestamp".to_owned(), "2022-04-08-15-52-29".to_owned())];
    let options = super::properties::read(&timestamp.into(), 86_400).unwrap();
    let selected = database.tables.values().map(|table| super::select::Selected {
        table: table_meta(table),
        name: format!("{}_new", table.name),
        without_rows: false,
    });
    super::plan::targets(selected.collect(), database, &options, places).unwrap()
}

/// Tables `a`, without partitions, and `b` with `p1` and `p2`.
pub(crate) fn meta() -> SnapshotMeta {
    let tables = [table("a", &["a"]), table("b", &["p1", "p2"])];
    SnapshotMeta {
        format: FORMAT_VERSION,
        tables: tables.iter().map(table_meta).collect(),
        views: Vec::new(),
        pack_prefix: String::new(),
    }
}

/// A listed snapshot without a readable `__info`.
pub(super) fn unread(label: &str, ms: u64, status: SnapshotStatus) -> Listed {
    let entry = SnapshotEntry { label: label.to_owned(), timestamp: timestamp_text(ms), status };
    Listed {
        entry,
        summary: None,
        damage: (status == Complete).then(|| Error::corrupt("damaged")),
        held: false,
        health: Default::default(),
    }
}

/// A listed snapshot of database `d` of cluster `one`, after `change`.
pub(super) fn with(label: &str, ms: u64, change: fn(&mut SnapshotSummary)) -> Listed {
    let mut summary = SnapshotSummary {
        id: SnapshotId::new(label, &timestamp_text(ms)).unwrap(),
        database: "d".to_owned(),
        database_id: 1,
        cluster_id: "one".to_owned(),
        backup_time_ms: ms,
        content: Content::All,
        incremental: false,
        new_bytes: 0,
        reused_bytes: 0,
        schedule: None,
        partial: false,
        database_properties: Default::default(),
    };
    change(&mut summary);
    Listed { summary: Some(summary), damage: None, ..unread(label, ms, Complete) }
}

pub(super) fn good(label: &str, ms: u64) -> Listed {
    with(label, ms, |_| ())
}

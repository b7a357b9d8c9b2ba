//! Builds a backup's repository metadata: its catalog objects and its summary. Pure. The same job record always yields
//! the same bytes, so writes are idempotent.

pub use crate::compat::in_snapshot::*;

use crate::job::carried::is_uploaded;
use coffer_fe_meta::catalog::database::{COUNTS_AS_WHOLE, LOST_PARTITIONS};
use coffer_fe_meta::catalog::job::{BackupJob, ManifestPart};
use coffer_fe_meta::catalog::migration::{FOR_MIGRATION, stored};
use coffer_fe_meta::catalog::table::{Partition, Table};
use coffer_fe_meta::catalog::view::View;
use coffer_repo::{
    Content, ManifestRef, MetaRef, Origin, PartitionMeta, PartitionSummary, SNAPSHOT_VERSION, ScheduleTag,
    SnapshotInfo, SnapshotMeta, TableMeta, TableSummary, Totals, ViewMeta, ViewSummary, version_for,
};
use coffer_stdx::Result;
use coffer_stdx::snapshot_keys::LOG_ID;

/// The content of the job's `__meta` object.
pub fn meta(job: &BackupJob) -> SnapshotMeta {
    let mut views: Vec<ViewMeta> = job.views.iter().map(view_meta).collect();
    views.sort_by(|left, right| left.name.cmp(&right.name));
    SnapshotMeta {
        format: version(job),
        tables: by_name(job).into_iter().map(table_meta).collect(),
        views,
        pack_prefix: job.pack_prefix.clone(),
    }
}

/// Rejects a backup whose metadata would be too large for a restore to read.
pub fn check_size(job: &BackupJob) -> Result<()> {
    meta(job).check_size()?;
    info(job, &[], MetaRef { name: String::new(), bytes: 0 }, String::new()).check_size()
}

/// The snapshot format version that the backup needs. Views, LIST partitions, key models and DELETEs can raise it.
fn version(job: &BackupJob) -> u32 {
    let needed = version_for(job.tables.iter().map(|table| (&table.schema, table.had_deletes)));
    let lists = job.tables.iter().any(|table| table.partitioning.list);
    if lists || !job.views.is_empty() { needed.max(SNAPSHOT_VERSION) } else { needed }
}

pub(crate) fn view_meta(view: &View) -> ViewMeta {
    ViewMeta {
        id: view.id.0,
        name: view.name.clone(),
        columns: view.columns.clone(),
        query: view.query.clone(),
        comment: view.comment.clone(),
    }
}

pub(crate) fn by_name(job: &BackupJob) -> Vec<&Table> {
    let mut tables: Vec<&Table> = job.tables.iter().collect();
    tables.sort_by(|left, right| left.name.cmp(&right.name));
    tables
}

pub(crate) fn table_meta(table: &Table) -> TableMeta {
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
        partitions: table.partitions.values().map(partition_meta).collect(),
    }
}

pub(crate) fn partition_meta(partition: &Partition) -> PartitionMeta {
    PartitionMeta {
        id: partition.id.0,
        name: partition.name.clone(),
        range: partition.range.clone(),
        visible_version: partition.visible_version,
        replication_num: partition.replication_num,
        tablets: partition.tablets.iter().map(|tablet| tablet.id.0).collect(),
        rows: 0,
        bytes: 0,
    }
}

/// The content of the job's `__info` object.
pub fn info(job: &BackupJob, manifests: &[ManifestPart], meta: MetaRef, cluster_id: String) -> SnapshotInfo {
    let mut views: Vec<ViewSummary> =
        job.views.iter().map(|view| ViewSummary { id: view.id.0, name: view.name.clone() }).collect();
    views.sort_by(|left, right| left.name.cmp(&right.name));
    SnapshotInfo {
        format: version(job),
        label: job.label.clone(),
        timestamp: job.timestamp.clone(),
        backup_time_ms: job.times.created,
        database: job.db_name.clone(),
        database_id: job.db.0,
        cluster_id,
        content: if job.metadata_only { Content::MetadataOnly } else { Content::All },
        tables: by_name(job).into_iter().map(table_summary).collect(),
        views,
        meta,
        manifests: manifests
            .iter()
            .filter(|part| is_uploaded(part))
            .map(|part| ManifestRef { name: part.name.clone(), bytes: part.bytes, tablets: part.tablets })
            .collect(),
        totals: Totals {
            bytes: job.bytes,
            files: job.files,
            rows: job.rows,
            tablets: manifests.iter().map(|part| part.tablets).sum(),
        },
        pack_prefix: job.pack_prefix.clone(),
        shared_prefixes: Some(Vec::new()),
    }
}

pub(crate) fn origin(job: &BackupJob) -> Origin {
    let lost = job
        .db_properties
        .get(LOST_PARTITIONS)
        .filter(|_| job.partial)
        .map(|json| (LOST_PARTITIONS.to_owned(), json.clone()));
    let marks = job
        .db_properties
        .clone()
        .into_iter()
        .filter(|(key, _)| [COUNTS_AS_WHOLE, FOR_MIGRATION, LOG_ID].contains(&key.as_str()));
    Origin {
        repository_name: Some(job.repository_name.clone()),
        incremental: job.incremental,
        partial: job.partial,
        database_properties: stored(&job.db_properties).into_iter().chain(lost).chain(marks).collect(),
        schedule: job.schedule.clone().map(|run| ScheduleTag { id: run.id, name: run.name, sequence: run.sequence }),
    }
}

fn table_summary(table: &Table) -> TableSummary {
    let partition = |partition: &Partition| PartitionSummary {
        id: partition.id.0,
        name: partition.name.clone(),
        version: partition.visible_version,
        tablets: partition.tablets.len() as u64,
    };
    TableSummary {
        id: table.id.0,
        name: table.name.clone(),
        partitions: table.partitions.values().map(partition).collect(),
    }
}

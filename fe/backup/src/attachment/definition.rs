//! Builds the catalog objects of an attached snapshot. Pure.

use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::map::Map;
use coffer_fe_meta::catalog::table::{COLOCATE_WITH, FIRST_VERSION, Partition, Partitioning, Table};
use coffer_fe_meta::catalog::view::View;
use coffer_fe_sql::view_text;
use coffer_proto::ids::{DbId, PartitionId, TableId, TabletId};
use coffer_repo::{Content, PartitionMeta, SnapshotInfo, SnapshotMeta, TableMeta};
use coffer_stdx::Result;

/// The snapshot's tablets by partition.
pub(super) fn tablets(meta: &SnapshotMeta) -> Map<PartitionId, Vec<TabletId>> {
    let partitions = meta.tables.iter().flat_map(|table| &table.partitions);
    partitions.map(|one| (PartitionId(one.id), one.tablets.iter().copied().map(TabletId).collect())).collect()
}

/// The database under `name`, with the snapshot's ids. Its views read the attached tables.
pub(super) fn database(name: &str, info: &SnapshotInfo, meta: SnapshotMeta) -> Result<Database> {
    let mut database = Database::new(DbId(0), name);
    database.tables = meta.tables.into_iter().map(|found| (TableId(found.id), table(info, found))).collect();
    for view in meta.views {
        let (id, query) = (TableId(view.id), view_text::in_database(&view.query, &info.database, name)?);
        let created_ms = info.backup_time_ms;
        database
            .views
            .insert(id, View { id, name: view.name, query, columns: view.columns, comment: view.comment, created_ms });
    }
    Ok(database)
}

fn table(info: &SnapshotInfo, mut meta: TableMeta) -> Table {
    let newest_buckets = meta.partitions.last().map_or(0, |partition| partition.tablets.len() as u32);
    let partition = |meta: PartitionMeta| {
        let version = if info.content == Content::All { meta.visible_version } else { FIRST_VERSION };
        Partition {
            id: PartitionId(meta.id),
            name: meta.name,
            range: meta.range,
            replication_num: meta.replication_num,
            visible_version: version,
            visible_ms: info.backup_time_ms,
            committed_version: version,
            tablets: Vec::new(),
        }
    };
    meta.properties.remove(COLOCATE_WITH);
    Table {
        id: TableId(meta.id),
        name: meta.name,
        schema: meta.schema,
        partition_columns: meta.partition_columns,
        partitioning: Partitioning {
            list: meta.list,
            buckets: if meta.buckets > 0 { meta.buckets } else { newest_buckets },
        },
        bucket_columns: meta.bucket_columns,
        properties: meta.properties,
        comment: meta.comment,
        created_ms: info.backup_time_ms,
        had_deletes: meta.had_deletes,
        partitions: meta.partitions.into_iter().map(|found| (PartitionId(found.id), partition(found))).collect(),
    }
}

//! The JSON in the Details column of SHOW SNAPSHOT and the RestoreObjs column of SHOW RESTORE.

use super::directory::Directory;
use coffer_repo::{Content, SnapshotInfo, ViewSummary};
use coffer_stdx::{Error, Result};
use serde::Serialize;

/// The Details JSON of SHOW SNAPSHOT, with the fields in the order that operators expect.
#[derive(Serialize)]
struct Details<'a> {
    name: &'a str,
    database: &'a str,
    backup_time: u64,
    content: &'a str,
    olap_table_list: Vec<ListedTable<'a>>,
    view_list: Vec<ListedView<'a>>,
    odbc_table_list: [(); 0],
    odbc_resource_list: [(); 0],
    /// The file-level listing, a Coffer extension.
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<Directory>,
}

#[derive(Serialize)]
struct ListedTable<'a> {
    name: &'a str,
    partition_names: Vec<&'a str>,
}

#[derive(Serialize)]
struct ListedView<'a> {
    id: u64,
    name: &'a str,
}

/// The Details of a snapshot; RestoreObjs has the same shape, without the directory.
pub fn details_json(info: &SnapshotInfo, directory: Option<Directory>) -> Result<String> {
    let listed = |table: &'_ coffer_repo::TableSummary| -> (String, Vec<String>) {
        (table.name.clone(), table.partitions.iter().map(|partition| partition.name.clone()).collect())
    };
    let tables: Vec<(String, Vec<String>)> = info.tables.iter().map(listed).collect();
    let views: Vec<&ViewSummary> = info.views.iter().collect();
    write(info, &tables, &views, directory)
}

/// The Details JSON, restricted to these tables, partitions and views.
pub(crate) fn json(info: &SnapshotInfo, tables: &[(String, Vec<String>)], views: &[&ViewSummary]) -> Result<String> {
    write(info, tables, views, None)
}

fn write(
    info: &SnapshotInfo,
    tables: &[(String, Vec<String>)],
    views: &[&ViewSummary],
    directory: Option<Directory>,
) -> Result<String> {
    let details = Details {
        name: &info.label,
        database: &info.database,
        backup_time: info.backup_time_ms,
        content: match info.content {
            Content::All => "ALL",
            Content::MetadataOnly => "METADATA_ONLY",
        },
        olap_table_list: tables
            .iter()
            .map(|(name, partitions)| ListedTable {
                name,
                partition_names: partitions.iter().map(String::as_str).collect(),
            })
            .collect(),
        view_list: views.iter().map(|view| ListedView { id: view.id, name: &view.name }).collect(),
        odbc_table_list: [],
        odbc_resource_list: [],
        directory,
    };
    serde_json::to_string_pretty(&details).map_err(|error| Error::bug(format!("write JSON: {error}")))
}

//! Reads a table's definition and partition versions. Reads no rows.

use super::state::Versions;
use crate::import::definition::Definition;
use crate::import::server::{self, Server};
use crate::import::table::Product;
use crate::sql::Session;
use coffer_mysql::{quote, quote_identifier};
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    pub(super) create: String,
    pub(super) definition: Definition,
    /// Digest of the definition without its partition list.
    pub(super) schema: String,
    /// Identifies a source table's last column change. Dropping a column and adding it again changes its values, but
    /// neither the definition nor any version. `None` if unknown: Doris and StarRocks expire their finished jobs.
    pub(super) column_change: Option<String>,
    pub(super) versions: Versions,
    /// The server's estimate, or 0.
    pub(super) rows: u64,
}

/// `table` is qualified and quoted.
pub(super) async fn observe(session: &mut Session, table: &str) -> Result<Observed> {
    // List the partitions first, so that the definition has the bounds of each one that still exists.
    let partitions = session.query(&format!("SHOW PARTITIONS FROM {table}")).await?;
    let create = server::show_create(session, table).await?;
    let definition = Definition::parse(&create)?;
    let schema = blake3::hash(definition.without_partitions().to_string().as_bytes()).to_string();
    let mut observed = Observed { create, definition, schema, ..Observed::default() };
    for row in partitions {
        let name = if observed.definition.is_partitioned { row.get("PartitionName") } else { "" };
        // StarRocks' `$shadow_automatic_partition` is empty and cannot be read.
        if !name.starts_with('$') {
            let version = observed.versions.entry(name.to_owned()).or_default();
            let visible = format!("{} {}", row.number("VisibleVersion")?, row.get("VisibleVersionTime"));
            version.insert(row.number("PartitionId")?, visible);
            observed.rows += row.number("RowCount").unwrap_or(0);
        }
    }
    if !observed.definition.is_partitioned && observed.versions.is_empty() {
        return Err(Error::not_supported("the table has no partition versions, so its changes cannot be detected"));
    }
    Ok(observed)
}

/// Like [`observe`], with the last column change.
pub(super) async fn observe_source(session: &mut Session, source: &Server, table: &str) -> Result<Observed> {
    let observed = observe(session, &source.qualified(table)).await?;
    let database = quote_identifier(&source.database);
    let jobs =
        session.query(&format!("SHOW ALTER TABLE COLUMN FROM {database} WHERE TableName = {}", quote(table))).await?;
    let finished = jobs.iter().filter(|job| job.get("TableName") == table && job.get("State") == "FINISHED");
    // Not the job's times, which a Doris frontend can reset when it replays its log.
    let last = finished.map(|job| (job.number("JobId").unwrap_or(0), job.get("SchemaVersion"))).max();
    let never_changed = (source.product == Product::Coffer).then(String::new);
    Ok(Observed { column_change: last.map(|(id, version)| format!("{id} {version}")).or(never_changed), ..observed })
}

/// The ids of a Coffer database's tables, by name.
pub(super) async fn table_ids(session: &mut Session, database: &str) -> Result<BTreeMap<String, u64>> {
    let select = "SELECT TABLE_NAME, TABLE_ID FROM information_schema.tables_config WHERE TABLE_SCHEMA";
    let rows = session.query(&format!("{select} = {}", quote(database))).await?;
    rows.iter().map(|row| Ok((row.get("TABLE_NAME").to_owned(), row.number("TABLE_ID")?))).collect()
}

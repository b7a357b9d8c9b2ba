//! Reads a table's definition and partition versions. Reads no rows.

use super::state::Versions;
use crate::import::definition::Definition;
use crate::import::server;
use crate::sql::Session;
use coffer_mysql::quote;
use coffer_stdx::{Error, Result};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    pub(super) create: String,
    pub(super) definition: Definition,
    /// Digest of the definition without its partition list.
    pub(super) schema: String,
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

/// The ids of a Coffer database's tables, by name.
pub(super) async fn table_ids(session: &mut Session, database: &str) -> Result<BTreeMap<String, u64>> {
    let select = "SELECT TABLE_NAME, TABLE_ID FROM information_schema.tables_config WHERE TABLE_SCHEMA";
    let rows = session.query(&format!("{select} = {}", quote(database))).await?;
    rows.iter().map(|row| Ok((row.get("TABLE_NAME").to_owned(), row.number("TABLE_ID")?))).collect()
}

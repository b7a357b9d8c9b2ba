//! Copies source partitions into a table of the staging database, and verifies each one.

use super::catalog::{Observed, observe, observe_source};
use super::decide;
use super::link::Link;
use super::state::{PartitionCopy, TableCopy};
use crate::import::definition::Definition;
use crate::import::journal::unique_name;
use crate::import::server;
use crate::import::split::{key_ranges, partition_chunk};
use crate::import::table::Table;
use coffer_mysql::quote_identifier;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct Stage<'a> {
    source: &'a Observed,
    /// The definition of the copy, with all of the source's partitions.
    definition: Definition,
    pub(super) table: Arc<Table>,
    pub(super) content: TableCopy,
    pub(super) rows_read: u64,
}

impl<'a> Stage<'a> {
    /// Continues with the `earlier` staging table if it has any of the `wanted` partitions, or else creates one.
    pub(super) async fn open(
        link: &mut Link,
        source: &'a Observed,
        table: Table,
        earlier: Option<TableCopy>,
        wanted: &BTreeSet<String>,
    ) -> Result<Stage<'a>> {
        let definition = Definition::parse(&table.definition)?;
        let mut content = TableCopy::default();
        if let Some(mut earlier) = earlier {
            let name = link.staging.qualified(&earlier.table);
            let found = observe(&mut link.at_target, &name).await?;
            let outdated = decide::outdated(&earlier, source, &found);
            earlier.partitions.retain(|name, _| wanted.contains(name) && !outdated.contains(name));
            if decide::can_update(&earlier, source, &found) {
                content = earlier;
            } else {
                link.execute(format!("DROP TABLE {name} FORCE")).await?;
            }
        }
        let is_new = content.table.is_empty();
        if is_new {
            content.table = unique_name("stage");
            let name = link.staging.qualified(&content.table);
            link.execute(format!("CREATE TABLE {name} {}", definition.without_partitions())).await?;
            content.source_schema.clone_from(&source.schema);
            content.column_change.clone_from(&source.column_change);
            content.target_schema = observe(&mut link.at_target, &name).await?.schema;
        }
        let table = Arc::new(Table { target_name: content.table.clone(), ..table });
        let stage = Stage { source, definition, table, content, rows_read: 0 };
        if !is_new {
            stage.discard_unverified(link).await?;
        }
        Ok(stage)
    }

    pub(super) async fn observe(&self, link: &mut Link) -> Result<Observed> {
        observe(&mut link.at_target, &link.staging.qualified(&self.content.table)).await
    }

    /// Removes the rows of failed and interrupted attempts.
    pub(super) async fn discard_unverified(&self, link: &mut Link) -> Result<()> {
        let table = link.staging.qualified(&self.content.table);
        for name in decide::unrecorded(&self.content, &self.observe(link).await?) {
            let statement = match name.as_str() {
                "" => format!("TRUNCATE TABLE {table} FORCE"),
                name => format!("ALTER TABLE {table} DROP PARTITION {} FORCE", quote_identifier(name)),
            };
            link.execute(statement).await?;
        }
        Ok(())
    }

    /// Stages one consistent state of a partition. Key ranges are consistent only if the partition did not change while
    /// they were read. Otherwise it is read with a single SELECT, which sees one version.
    pub(super) async fn add(&mut self, link: &mut Link, name: &str, unsettled_passes: u64) -> Result<()> {
        let whole = [partition_chunk(name)];
        let mut chunks = whole.to_vec();
        if unsettled_passes == 0 {
            let from = format!("{} {}", link.source.qualified(&self.table.name), whole[0]);
            let rows = server::count(&mut link.at_source, &from).await.context(|| "source")?;
            chunks = key_ranges(&link.source, &self.table, &whole[0], rows, link.chunk_rows).await?;
        }
        let version = self.source_now(link).await?.versions.remove(name);
        let version = version.ok_or_else(|| Error::conflict("it was dropped at the source during the pass"))?;
        let mut copy = self.copy(link, name, &chunks).await?;
        if self.source_now(link).await?.versions.get(name) != Some(&version) {
            if chunks.len() > 1 {
                self.discard_unverified(link).await?;
                copy =
                    self.copy(link, name, &whole).await.context(|| "it keeps changing, so it needs a single load")?;
                self.source_now(link).await?;
            }
            copy.unsettled_passes = unsettled_passes + 1;
        }
        self.content.partitions.insert(name.to_owned(), PartitionCopy { source: version, ..copy });
        Ok(())
    }

    /// The source table's current state. Fails if the staging table no longer has the same schema or partition bounds.
    pub(super) async fn source_now(&self, link: &mut Link) -> Result<Observed> {
        let now = observe_source(&mut link.at_source, &link.source, &self.table.name).await.context(|| "source")?;
        if decide::is_redefined(self.source, &now) {
            return Err(Error::conflict("the source's definition changed during the pass; the next pass copies it"));
        }
        Ok(now)
    }

    async fn copy(&mut self, link: &mut Link, name: &str, chunks: &[String]) -> Result<PartitionCopy> {
        if let Some(clause) = self.definition.partition_clause(name) {
            link.execute(format!("ALTER TABLE {} ADD {clause}", link.staging.qualified(&self.content.table))).await?;
        }
        let read = link.load(&self.table, chunks).await?;
        self.rows_read += read.rows;
        let mut found = self.observe(link).await?;
        let written = decide::unrecorded(&self.content, &found);
        let stored = link.read_back(&link.staging, &self.content.table, &self.table, &written).await?;
        if let Some(difference) = read.difference(&stored, &self.table.columns) {
            return Err(Error::corrupt(format!("the staged rows differ from the source's: {difference}")));
        }
        found.versions.retain(|name, _| written.contains(name));
        Ok(PartitionCopy {
            targets: found.versions,
            rows: read.rows,
            checksum: read.of_rows,
            ..PartitionCopy::default()
        })
    }
}

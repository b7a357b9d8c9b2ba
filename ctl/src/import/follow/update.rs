//! Brings one table up to date.

use super::catalog::{Observed, observe, observe_source};
use super::link::{Link, is_outage};
use super::stage::Stage;
use super::state::TableState;
use super::status::TableStatus;
use super::{decide, publish};
use crate::import::definition::Definition;
use crate::import::plan::without_statement;
use crate::import::server::ListedTable;
use crate::import::table::Table;
use crate::import::{names, olap, target};
use coffer_mysql::quote_identifier;
use coffer_stdx::error::Context;
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use std::collections::BTreeSet;

pub(super) struct Update<'a> {
    pub(super) link: &'a mut Link,
    pub(super) listed: &'a ListedTable,
    /// Whether the target database has a table or view of this name.
    pub(super) exists: bool,
    pub(super) state: &'a mut TableState,
    pub(super) status: &'a mut TableStatus,
}

impl Update<'_> {
    /// An error of kind `NotSupported` means that the table is refused.
    pub(super) async fn run(&mut self) -> Result<()> {
        if self.state.target_name == publish::INCOMING {
            return Err(Error::not_supported(
                "the follower reserves this name; rename the table, or leave it out with --tables",
            ));
        }
        if self.exists && self.state.published.is_none() {
            return Err(Error::not_supported(
                "the target has a table of this name that this follower did not create; drop it, or use --to-database",
            ));
        }
        if !self.exists && self.state.published.take().is_some() {
            self.state.synced_ms = None;
            self.link.store.save(self.state)?;
        }
        let begun_ms = now_ms();
        let source = observe_source(&mut self.link.at_source, &self.link.source, &self.listed.name)
            .await
            .context(|| "source")?;
        if !(self.exists && self.update_partitions(&source).await?) {
            let stage = self.stage(&source, &source.versions.keys().cloned().collect()).await?;
            self.check_complete()?;
            publish::table(self.link, &stage, self.state, self.exists).await?;
            self.status.partitions_copied = stage.content.partitions.len();
            self.status.notes.clone_from(&stage.table.notes);
        }
        if self.status.failed_partitions.is_empty() {
            self.state.synced_ms = Some(begun_ms);
        }
        if let Some(staged) = self.state.staged.take() {
            self.link.store.save(self.state)?;
            self.link.execute(format!("DROP TABLE {} FORCE", self.link.staging.qualified(&staged.table))).await?;
        }
        self.check_complete()
    }

    fn check_complete(&self) -> Result<()> {
        match self.status.failed_partitions.first_key_value() {
            Some((name, reason)) => Err(Error::conflict(format!("partition {name}: {reason}"))),
            None => Ok(()),
        }
    }

    /// Replaces, adds and drops single partitions. Returns false if the table must be replaced as a whole.
    async fn update_partitions(&mut self, source: &Observed) -> Result<bool> {
        let name = self.link.target.qualified(&self.state.target_name);
        let target = observe(&mut self.link.at_target, &name).await.context(|| "target")?;
        let Some(mut copy) = self.state.published.clone().filter(|copy| decide::can_update(copy, source, &target))
        else {
            return Ok(false);
        };
        let outdated = decide::outdated(&copy, source, &target);
        if !outdated.is_empty() {
            let stage = self.stage(source, &outdated).await?;
            if stage.content.partitions.is_empty() {
                return Ok(true);
            }
            if decide::would_lose_rows(&copy, &stage.content, source)
                || !publish::partitions(self.link, &stage, &mut copy, &target).await?
            {
                return Ok(false);
            }
            self.status.partitions_copied = stage.content.partitions.len();
        }
        // Drop nothing after a failure: the rows may have moved to the partition that failed.
        if self.status.failed_partitions.is_empty() {
            copy.partitions.retain(|name, _| source.versions.contains_key(name));
            for partition in decide::unrecorded(&copy, &target) {
                self.link
                    .execute(format!("ALTER TABLE {name} DROP PARTITION {}", quote_identifier(&partition)))
                    .await?;
                self.status.partitions_dropped += 1;
            }
        }
        self.state.published = Some(copy);
        Ok(true)
    }

    /// Stages the `wanted` partitions. Those that fail are listed in the status.
    async fn stage<'s>(&mut self, source: &'s Observed, wanted: &BTreeSet<String>) -> Result<Stage<'s>> {
        let table = self.describe(source).await?;
        let mut stage = Stage::open(self.link, source, table, self.state.staged.clone(), wanted).await?;
        self.state.staged = Some(stage.content.clone());
        self.status.failed_partitions.clear();
        for name in wanted {
            if stage.content.partitions.contains_key(name) {
                continue;
            }
            // Reset the count, so that a partition that has outgrown a single load is split into key ranges again.
            let published = self.state.published.as_mut().and_then(|copy| copy.partitions.get_mut(name));
            let unsettled_passes = published.map_or(0, |copy| std::mem::take(&mut copy.unsettled_passes));
            let added = stage.add(self.link, name, unsettled_passes).await;
            self.status.rows_read += std::mem::take(&mut stage.rows_read);
            if let Err(error) = added {
                let shown = if name.is_empty() { &self.listed.name } else { name };
                self.status.failed_partitions.insert(shown.clone(), error.message().to_owned());
                // These also end the loop if a server is down or the definition has changed.
                stage.source_now(self.link).await?;
                stage.discard_unverified(self.link).await?;
            }
            self.state.staged = Some(stage.content.clone());
            self.link.store.save(self.state)?;
        }
        Ok(stage)
    }

    async fn describe(&mut self, source: &Observed) -> Result<Table> {
        let Update { link, listed, .. } = self;
        let show = format!("SHOW COLUMNS FROM {}", link.source.qualified(&listed.name));
        let columns = link.at_source.query(&show).await.context(|| "source")?;
        let backends = target::live_backends(&link.target).await.context(|| "target")?;
        let route = olap::Route { source: link.source.product, target: link.target.product, backends };
        let mut table = olap::table(&listed.name, &source.create, &columns, route)?;
        names::apply(&mut table, &listed.target_name);
        let mut definition = Definition::parse(&table.definition)?;
        table.notes.extend(decide::make_passive(&mut definition));
        table.definition = definition.to_string();
        table.rows = source.rows;
        table.bytes = if source.rows == 0 { 0 } else { listed.bytes };
        match link.execute(format!("EXPLAIN {}", table.create_statement(&link.staging.database))).await {
            Err(error) if !is_outage(&error) => Err(Error::not_supported(without_statement(error).message())),
            checked => checked.map(|()| table),
        }
    }
}

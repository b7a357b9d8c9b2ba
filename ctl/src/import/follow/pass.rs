//! One pass over the database: cleans up after earlier passes, updates each table, and drops those that are gone.

use super::catalog::table_ids;
use super::link::Link;
use super::publish::INCOMING;
use super::state::TableState;
use super::status::{Condition, Status, TableStatus};
use super::update::Update;
use crate::import::endpoints;
use crate::import::server::{Server, cell, table_definition};
use crate::screen;
use crate::sql::properties_clause;
use coffer_mysql::quote_identifier;
use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};

/// The property of a staging database that names its follower.
const OWNER_PROPERTY: &str = "cofferctl.import_staging";

pub(super) struct Follower<'a> {
    pub(super) link: Link,
    /// By the table's name at the target.
    pub(super) states: BTreeMap<String, TableState>,
    /// The tables of `--tables`; empty for all.
    pub(super) selection: &'a [String],
}

impl Follower<'_> {
    pub(super) async fn pass(&mut self) -> Status {
        let mut status = Status::default();
        if let Err(error) = self.try_pass(&mut status).await {
            status.error = Some(error.message().to_owned());
            for state in self.states.values().filter(|state| self.is_selected(&state.source_name)) {
                let unreached = TableStatus { synced_ms: state.synced_ms, ..TableStatus::default() };
                status.tables.entry(state.source_name.clone()).or_insert(unreached);
            }
        }
        status
    }

    fn is_selected(&self, name: &str) -> bool {
        self.selection.is_empty() || self.selection.iter().any(|selected| selected == name)
    }

    async fn try_pass(&mut self, status: &mut Status) -> Result<()> {
        let mut listed = endpoints::select(&self.link.source, &[]).await?;
        if listed.is_empty() && self.states.values().any(|state| state.published.is_some()) {
            return Err(Error::conflict("the source lists no tables, so the copy is kept; check the account's grants"));
        }
        listed.retain(|table| self.is_selected(&table.name));
        let existing = self.prepare().await.context(|| "target")?;
        let mut followed = BTreeSet::new();
        for listed in &listed {
            let status = status.tables.entry(listed.name.clone()).or_default();
            if listed.is_view_or_sequence() {
                status.status = Condition::Ignored;
                continue;
            }
            let state = self.states.entry(listed.target_name.clone()).or_default();
            state.source_name.clone_from(&listed.name);
            state.target_name.clone_from(&listed.target_name);
            let exists = existing.contains(&listed.target_name);
            let result = Update { link: &mut self.link, listed, exists, state, status }.run().await;
            let name = self.link.source.qualified(&listed.name);
            if result.as_ref().is_err_and(|error| !error.kind().is_transient())
                && matches!(table_definition(&mut self.link.at_source, &name).await, Ok(None))
            {
                (status.status, status.reason) = (Condition::Ignored, Some("it is a materialized view".to_owned()));
                continue;
            }
            followed.insert(&listed.target_name);
            status.finish(state, &result);
            status.text(&listed.name).inspect(|text| screen::line(text));
        }
        // A table that is gone may have been renamed, so keep its copy until every new table has one.
        if status.tables.values().any(|table| table.status == Condition::Failed && table.synced_ms.is_none()) {
            return Ok(());
        }
        let is_gone =
            |state: &&TableState| self.is_selected(&state.source_name) && !followed.contains(&state.target_name);
        let gone: Vec<TableState> = self.states.values().filter(is_gone).cloned().collect();
        for state in gone {
            if state.published.is_some() && existing.contains(&state.target_name) {
                self.link.execute(format!("DROP TABLE {}", self.link.target.qualified(&state.target_name))).await?;
                let dropped = TableStatus { status: Condition::Dropped, ..TableStatus::default() };
                dropped.text(&state.source_name).inspect(|text| screen::line(text));
                status.tables.entry(state.source_name.clone()).or_insert(dropped);
            }
            self.link.store.remove(&state)?;
            self.states.remove(&state.target_name);
        }
        Ok(())
    }

    /// Creates the staging database if needed, and checks that it is this follower's. Returns its tables.
    pub(super) async fn claim_staging(&mut self) -> Result<BTreeSet<String>> {
        let Link { staging, store, at_target, .. } = &mut self.link;
        let properties = [(OWNER_PROPERTY, store.follower_id.as_str()), ("history_retention", "0")];
        let tables = open_database(staging, &properties.map(|(key, value)| (key.to_owned(), value.to_owned()))).await?;
        let name = quote_identifier(&staging.database);
        let create = at_target.query(&format!("SHOW CREATE DATABASE {name}")).await?;
        if !create.iter().any(|row| cell(row, 1).contains(&store.follower_id)) {
            return Err(Error::invalid(format!(
                "database {name} does not belong to this follower; use the --dir of the one that created it, or another \
                 --to-database"
            )));
        }
        Ok(tables)
    }

    /// Drops the work tables that no state refers to, and disowns copies that someone replaced. Returns the tables of
    /// the target database.
    async fn prepare(&mut self) -> Result<BTreeSet<String>> {
        let mut orphans = self.claim_staging().await?;
        for state in self.states.values_mut() {
            state.staged.take_if(|staged| !orphans.remove(&staged.table));
        }
        for name in orphans.iter().filter(|name| name.starts_with("stage_")) {
            self.link.execute(format!("DROP TABLE {} FORCE", self.link.staging.qualified(name))).await?;
        }
        let existing = open_database(&self.link.target, &[]).await?;
        if existing.contains(INCOMING) {
            self.link.execute(format!("DROP TABLE {} FORCE", self.link.target.qualified(INCOMING))).await?;
        }
        let ids = table_ids(&mut self.link.at_target, &self.link.target.database).await?;
        for state in self.states.values_mut().filter(|state| existing.contains(&state.target_name)) {
            if ids.get(&state.target_name).is_none_or(|id| !state.table_ids.contains(id)) {
                (state.published, state.synced_ms) = (None, None);
            }
        }
        Ok(existing)
    }
}

/// Creates the server's database if needed, and returns the names of its tables and views.
async fn open_database(server: &Server, properties: &[(String, String)]) -> Result<BTreeSet<String>> {
    let listed = server.list().await?;
    if listed.is_none() {
        let create = format!("CREATE DATABASE {}{}", quote_identifier(&server.database), properties_clause(properties));
        server.session().query(&create).await?;
    }
    Ok(listed.into_iter().flatten().map(|table| table.name).collect())
}

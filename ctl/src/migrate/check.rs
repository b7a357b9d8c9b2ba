//! Compares source and target after a migration: versions first, then rows and checksums of unchanged partitions.

use super::checksums::{self, Span};
use super::compare::{self, Columns, Compared, Outcome, by_versions, differences};
use super::plan::Partitions;
use super::progress::State;
use super::side::{Cluster, default_if_dropped};
use super::snapshot::PartitionVersions;
use coffer_stdx::Result;
use futures::FutureExt;
use std::collections::BTreeMap;

pub(super) async fn all(source: &mut Cluster, target: &mut Cluster, state: &State) -> Result<Vec<Compared>> {
    let mut compared = Vec::new();
    for (table, snapshot) in &state.snapshot {
        source.tell(&format!("comparing {}.{table}", state.request.database));
        let mut both = TableComparison { source, target, database: &state.request.database, table, snapshot };
        compared.extend(both.compare(state.before.get(table).map(|before| &before.columns)).await?);
    }
    for (view, before) in &state.views {
        let now = definition(source, &state.request.database, view).await?;
        let there = definition(target, &state.request.database, view).await?;
        compared.push(compare::view(view, before, now.as_deref(), there.as_deref()));
    }
    if state.request.tables.is_empty() {
        let there = source.tables(&state.request.database, &mut BTreeMap::new()).await?;
        let later = there.iter().filter(|(table, _)| !state.tables.contains(table));
        compared.extend(later.flat_map(|(table, partitions)| compare::added_after_plan(table, partitions)));
    }
    Ok(compared)
}

/// A view's definition; `None` if the view was dropped.
async fn definition(at: &mut Cluster, database: &str, view: &str) -> Result<Option<String>> {
    match at.definition(database, view).await {
        Ok(definition) => Ok(Some(definition)),
        Err(error) if error.kind().is_transient() => Err(error),
        Err(_) => Ok(None),
    }
}

struct TableComparison<'a> {
    source: &'a mut Cluster,
    target: &'a mut Cluster,
    database: &'a str,
    table: &'a str,
    snapshot: &'a PartitionVersions,
}

impl TableComparison<'_> {
    async fn compare(&mut self, before: Option<&Columns>) -> Result<Vec<Compared>> {
        let target = default_if_dropped(self.target.columns(self.database, self.table).await)?;
        if target.is_empty() {
            return Ok(by_versions(self.table, self.snapshot, &self.source_partitions().await?, &Partitions::new()));
        }
        // Ignore an error only if the source table was dropped; an empty column list would skip all checksums.
        let source = match self.source_partitions().await?.is_empty() {
            true => default_if_dropped(self.source.columns(self.database, self.table).await)?,
            false => self.source.columns(self.database, self.table).await?,
        };
        let mut found = self.partitions(&compare::shared(&source, &target)).await?;
        found.iter_mut().for_each(Compared::check_snapshot_row_count);
        found.extend(compare::columns(self.table, before, &source, &target));
        Ok(found)
    }

    /// Checksums are compared only for partitions whose id and version are unchanged. The others are counted at the target.
    async fn partitions(&mut self, columns: &[String]) -> Result<Vec<Compared>> {
        let mut found = self.versions().await?;
        let is_at_target = |one: &&mut Compared| !matches!(one.outcome, Outcome::Missing | Outcome::AddedAfter);
        let mut read = Vec::from_iter(found.iter_mut().filter(is_at_target));
        read.sort_by_key(|one| one.outcome != Outcome::Equal);
        let spans = Vec::from_iter(read.iter().map(|one| {
            let columns = if one.outcome == Outcome::Equal { columns } else { &[] };
            Span { table: self.table, columns, partition: &one.partition, version: None, after: None }
        }));
        let unchanged = &spans[..read.partition_point(|one| one.outcome == Outcome::Equal)];
        let (source, target) = futures::try_join!(
            checksums::of(self.source, self.database, unchanged).boxed(),
            checksums::of(self.target, self.database, &spans).boxed()
        )?;
        let mut source = source.into_iter();
        for (one, target) in read.into_iter().zip(target) {
            one.rows = Some(target.rows);
            if let Some(what) =
                source.next().map(|source| differences(&source, &target)).filter(|what| !what.is_empty())
            {
                one.outcome = Outcome::Different { what };
            }
        }
        // A concurrent load invalidates the comparison of its partition.
        for now in self.versions().await? {
            let before = found.iter_mut().find(|one| one.partition == now.partition);
            match before {
                Some(one) if now.outcome != Outcome::Equal => {
                    (one.outcome, one.source_version) = (now.outcome, now.source_version);
                }
                Some(_) => {}
                None => found.push(now),
            }
        }
        Ok(found)
    }

    async fn source_partitions(&mut self) -> Result<Partitions> {
        default_if_dropped(self.source.partitions(self.database, self.table).await)
    }

    async fn versions(&mut self) -> Result<Vec<Compared>> {
        let source = self.source_partitions().await?;
        let target = self.target.partitions(self.database, self.table).await?;
        Ok(by_versions(self.table, self.snapshot, &source, &target))
    }
}

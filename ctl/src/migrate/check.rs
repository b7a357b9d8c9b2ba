//! Compares source and target after a migration: versions first, then rows and checksums of unchanged partitions.

use super::compare::{self, Columns, Compared, Outcome, by_versions, differences};
use super::plan::Partitions;
use super::progress::State;
use super::side::{Cluster, default_if_dropped};
use super::snapshot::PartitionVersions;
use coffer_stdx::Result;
use std::collections::BTreeMap;

/// Attempts to compare a whole table, which a concurrent load invalidates, before comparing by partition.
const WHOLE_TABLE_ATTEMPTS: usize = 2;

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

    async fn partitions(&mut self, columns: &[String]) -> Result<Vec<Compared>> {
        for _ in 0..WHOLE_TABLE_ATTEMPTS {
            let mut found = self.versions().await?;
            if found.is_empty() || found.iter().any(|one| one.outcome != Outcome::Equal) {
                break;
            }
            let (outcome, rows) = self.contents(None, columns).await?;
            // Accept the result only if the versions are unchanged; a concurrent load invalidates the comparison.
            if self.versions().await?.iter().all(|now| now.outcome == Outcome::Equal) {
                self.apply_table_outcome(&mut found, &outcome, rows).await?;
                return Ok(found);
            }
        }
        self.by_partition(columns).await
    }

    /// Compares partition by partition. Checksums are compared only for partitions whose id and version are unchanged.
    async fn by_partition(&mut self, columns: &[String]) -> Result<Vec<Compared>> {
        let mut found = self.versions().await?;
        for one in &mut found {
            if one.outcome == Outcome::Equal {
                let (outcome, rows) = self.contents(Some(&one.partition), columns).await?;
                (one.outcome, one.rows) = (outcome, Some(rows));
            } else if !matches!(one.outcome, Outcome::Missing | Outcome::AddedAfter) {
                one.rows = Some(self.count(&one.partition).await?);
            }
        }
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

    fn name(&self, partition: Option<&str>) -> String {
        let table = format!("`{}`.`{}`", self.database, self.table);
        partition.map_or_else(|| table.clone(), |partition| format!("{table} PARTITION (`{partition}`)"))
    }

    /// Compare both sides concurrently. Returns the outcome and the target's row count.
    async fn contents(&mut self, partition: Option<&str>, columns: &[String]) -> Result<(Outcome, u64)> {
        let of = self.name(partition);
        let (source, target) =
            futures::join!(self.source.fingerprint(&of, columns), self.target.fingerprint(&of, columns));
        let (source, target) = (source?, target?);
        let what = differences(&source, &target);
        Ok((if what.is_empty() { Outcome::Equal } else { Outcome::Different { what } }, target.rows))
    }

    async fn count(&mut self, partition: &str) -> Result<u64> {
        let of = self.name(Some(partition));
        Ok(self.target.fingerprint(&of, &[]).await?.rows)
    }

    /// Copies a whole table's outcome to each of its partitions. Counts each partition's rows if there are several.
    async fn apply_table_outcome(&mut self, found: &mut [Compared], outcome: &Outcome, rows: u64) -> Result<()> {
        let single = found.len() == 1;
        for one in found {
            one.outcome = outcome.clone();
            one.rows = Some(if single { rows } else { self.count(&one.partition).await? });
        }
        Ok(())
    }
}

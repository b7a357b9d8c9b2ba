//! How many rows tables had earlier, where that is cheap to know: in their history, and in scheduled snapshots.

use crate::backup::row_counts::{self, Rows};
use crate::context::Context;
use coffer_fe_cluster::repositories::within;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::history::Previous;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table};
use coffer_fe_meta::state::State;
use coffer_repo::verdict::is_damage;
use coffer_repo::{SnapshotId, SnapshotInfo, SnapshotStatus};
use coffer_stdx::time::now_ms;
use coffer_stdx::{Error, Result};
use futures::future::try_join_all;
use std::time::Duration;

/// Tables that take longer to count get no count.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum labels that one call reads.
const MAX_LABELS: usize = 50;

/// A table at a past time and now. A count is `None` if it is unknown.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Compared {
    pub table: String,
    /// Whether any rows were written or removed since. An error says why time travel does not give the table of that time.
    pub has_changed: Result<bool>,
    /// Whether rows of then were in a partition that it no longer has, so that they cannot be written back.
    pub lacks_partition: bool,
    pub rows_then: Option<u64>,
    pub rows_now: Option<u64>,
}

/// Counts the rows of each of the database's tables at `at_ms` and now.
pub async fn compare(context: &Context, state: &State, database: &Database, at_ms: u64) -> Vec<Compared> {
    let mut tables: Vec<_> = database.tables.values().map(|now| (now, past(state, database, now, at_ms))).collect();
    // Changed tables matter most, and the last ones are counted first.
    tables.sort_by_key(|(now, then)| then.as_ref().is_ok_and(|then| has_changed(then, now)));
    let current = tables.iter().flat_map(|(now, _)| now.partitions.values());
    let replaced = tables.iter().flat_map(|(now, then)| {
        then.iter().flat_map(|then| then.partitions.values()).filter(|partition| !is_in(partition, now))
    });
    // The partitions of an attached snapshot have no tablets.
    let is_stored = |partition: &&Partition| partition.visible_version > FIRST_VERSION && !partition.tablets.is_empty();
    let (current, replaced) =
        (current.filter(is_stored).cloned().collect(), replaced.filter(is_stored).cloned().collect());
    let (current, replaced) = futures::join!(
        row_counts::count(context, current, COUNT_TIMEOUT),
        row_counts::count(context, replaced, COUNT_TIMEOUT)
    );
    let rows = |partition: &Partition, counted: &Rows| {
        counted.get(&partition.id.0).copied().or((partition.visible_version <= FIRST_VERSION).then_some(0))
    };
    let compare = |(now, then): (&Table, Result<Table>)| Compared {
        table: now.name.clone(),
        rows_now: now.partitions.values().map(|partition| rows(partition, &current)).sum(),
        rows_then: then.as_ref().ok().and_then(|then| {
            then.partitions.values().map(|one| rows(one, if is_in(one, now) { &current } else { &replaced })).sum()
        }),
        lacks_partition: then.as_ref().is_ok_and(|then| {
            then.partitions.values().any(|old| {
                !now.partition_columns.is_empty()
                    && old.visible_version > FIRST_VERSION
                    && now.partitions.values().all(|one| one.range != old.range)
            })
        }),
        has_changed: then.map(|then| has_changed(&then, now)),
    };
    tables.into_iter().map(compare).collect()
}

fn is_in(partition: &Partition, table: &Table) -> bool {
    table.partitions.get(&partition.id).is_some_and(|same| same.visible_version == partition.visible_version)
}

fn has_changed(then: &Table, now: &Table) -> bool {
    let lacks_any = |of: &Table, other| {
        of.partitions.values().any(|partition| partition.visible_version > FIRST_VERSION && !is_in(partition, other))
    };
    lacks_any(then, now) || lacks_any(now, then)
}

/// Time travel reads with today's name and columns, so it fits only while those are unchanged.
fn past(state: &State, database: &Database, table: &Table, at_ms: u64) -> Result<Table> {
    let past = state.table_at(database, table, at_ms, now_ms())?;
    let is_redefined = |previous: &Previous| match previous {
        Previous::Table { table: id, definition: Some(old) } if *id == table.id => {
            old.name != table.name || old.schema.columns != table.schema.columns
        }
        _ => false,
    };
    let later = state.changes_of(database.id, table.id).take_while(|entry| entry.at_ms > at_ms);
    match later.flat_map(|entry| &entry.previous).any(is_redefined) {
        true => {
            Err(Error::invalid(format!("Table '{}' had another name or other columns then; use a backup", table.name)))
        }
        false => Ok(past),
    }
}

/// A snapshot's info, and the rows that a schedule counted for each of its tables.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Counted {
    pub info: SnapshotInfo,
    /// In the order of the info's tables; `None` if they were not counted.
    pub rows: Vec<Option<u64>>,
}

/// Reads the complete snapshots with these labels. Leaves out those whose info is missing or damaged.
pub async fn in_snapshots(context: &Context, repository: &Repository, labels: &[&str]) -> Result<Vec<Counted>> {
    if labels.len() > MAX_LABELS {
        return Err(Error::limit(format!("Cannot read {} snapshots at once; name at most {MAX_LABELS}", labels.len())));
    }
    let read = async {
        let open = context.open(repository).await?;
        let all = try_join_all(labels.iter().map(|label| of_label(&open, label))).await?;
        Ok(all.into_iter().flatten().collect())
    };
    within("the repository", read).await
}

async fn of_label(open: &coffer_repo::Repository, label: &str) -> Result<Vec<Counted>> {
    let mut all = Vec::new();
    for entry in open.snapshots_of(label).await?.into_iter().filter(|entry| entry.status == SnapshotStatus::Complete) {
        let (info, tally) = match open.read_tallied(&SnapshotId::new(label, &entry.timestamp)?).await {
            Err(error) if is_damage(&error) => continue,
            read => read?,
        };
        let (mut left, mut rows) = (tally.rows.as_slice(), Vec::new());
        for table in &info.tables {
            let own = left.split_off(..table.partitions.len());
            rows.push(own.filter(|_| !tally.rows.is_empty()).and_then(|own| own.iter().copied().sum()));
        }
        all.push(Counted { info, rows });
    }
    Ok(all)
}

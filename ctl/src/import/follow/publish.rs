//! Moves staged rows into the target database, with one atomic change per table, and verifies the result.

use super::catalog::{Observed, observe, table_ids};
use super::decide;
use super::link::{Link, is_outage};
use super::stage::Stage;
use super::state::{TableCopy, TableState};
use coffer_mysql::quote_identifier;
use coffer_stdx::{Error, Result};

/// The name of a new table in the target database until it is filled. Tables cannot be renamed across databases.
pub(super) const INCOMING: &str = "cofferctl_incoming";
const TABLE_EXISTS: u16 = 1050;

/// Publishes the staging table as a whole. A table that it `replaces` goes to the recycle bin.
pub(super) async fn table(link: &mut Link, stage: &Stage<'_>, state: &mut TableState, replaces: bool) -> Result<()> {
    let staged = verified(link, stage).await?;
    let incoming = link.target.qualified(INCOMING);
    link.execute(format!("DROP TABLE IF EXISTS {incoming} FORCE")).await?;
    link.execute(format!("CREATE TABLE {incoming} {}", staged.definition)).await?;
    let copy = overwrite(link, stage, &staged, INCOMING).await?;
    let ids = table_ids(&mut link.at_target, &link.target.database).await?;
    state.table_ids.retain(|id| ids.get(&state.target_name) == Some(id));
    if replaces && state.table_ids.is_empty() {
        return Err(Error::conflict("the copy was dropped or replaced during the pass; the next pass checks it again"));
    }
    state.table_ids.extend(ids.get(INCOMING));
    // Save first, so that the table is known to be the follower's after a crash. Partition ids survive the rename.
    let earlier = state.published.replace(TableCopy { table: state.target_name.clone(), ..copy });
    link.store.save(state)?;
    let statement = if replaces {
        let name = link.target.qualified(&state.target_name);
        format!("ALTER TABLE {name} REPLACE WITH TABLE {INCOMING} PROPERTIES ('swap' = 'false')")
    } else {
        format!("ALTER TABLE {incoming} RENAME {}", quote_identifier(&state.target_name))
    };
    let renamed = link.execute(statement).await;
    if renamed.as_ref().is_err_and(|error| error.number() == TABLE_EXISTS) {
        state.published = earlier;
        link.store.save(state)?;
    }
    renamed
}

/// Replaces the staged partitions in `copy`. Returns false, without changing any row, if their bounds conflict with the
/// copy's, as after partitions were merged or renamed.
pub(super) async fn partitions(
    link: &mut Link,
    stage: &Stage<'_>,
    copy: &mut TableCopy,
    target: &Observed,
) -> Result<bool> {
    let staged = verified(link, stage).await?;
    let name = link.target.qualified(&copy.table);
    let wanted = staged.definition.partitions.as_deref().unwrap_or_default();
    for partition in wanted.iter().filter(|partition| !target.versions.contains_key(&partition.name)) {
        match link.execute(format!("ALTER TABLE {name} ADD {}", partition.clause)).await {
            Err(error) if !is_outage(&error) => return Ok(false),
            added => added?,
        }
    }
    let found = observe(&mut link.at_target, &name).await?.definition;
    if wanted.iter().any(|partition| found.partition_clause(&partition.name) != Some(&partition.clause)) {
        return Ok(false);
    }
    copy.partitions.extend(overwrite(link, stage, &staged, &copy.table).await?.partitions);
    Ok(true)
}

/// The staging table, if it holds exactly what was verified.
async fn verified(link: &mut Link, stage: &Stage<'_>) -> Result<Observed> {
    let found = stage.observe(link).await?;
    let is_intact = stage.content.partitions.values().all(|copy| decide::is_intact(copy, &found));
    if !is_intact || !decide::unrecorded(&stage.content, &found).is_empty() {
        return Err(Error::conflict("the staging table changed after it was verified; the next pass tries again"));
    }
    Ok(found)
}

/// Overwrites the staged partitions of `table` in one transaction, and returns their verified records.
async fn overwrite(link: &mut Link, stage: &Stage<'_>, staged: &Observed, table: &str) -> Result<TableCopy> {
    let names: Vec<String> = staged.versions.keys().cloned().collect();
    let (from, to) = (link.staging.qualified(&stage.content.table), link.target.qualified(table));
    if !names.is_empty() {
        let list = names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ");
        let scope = if staged.definition.is_partitioned { format!("PARTITION ({list})") } else { String::new() };
        // FORCE keeps every pass from adding the old rows to the recycle bin.
        link.execute(format!("INSERT OVERWRITE TABLE {to} {scope} FORCE SELECT * FROM {from}")).await?;
    }
    // Read the versions before the rows, so that the next pass detects any write that the checksum missed.
    let found = observe(&mut link.at_target, &to).await?;
    let stored = link.read_back(&link.target, table, &stage.table, &names).await?;
    let mut copy = TableCopy { target_schema: found.schema, ..stage.content.clone() };
    let rows: u64 = copy.partitions.values().map(|partition| partition.rows).sum();
    let checksum = copy.partitions.values().map(|partition| partition.checksum).fold(0, u64::wrapping_add);
    if stored.rows != rows || stored.of_rows != checksum {
        return Err(Error::corrupt(format!("{to} differs from the staged rows; check that nothing else writes to it")));
    }
    for (name, version) in copy.partitions.values_mut().flat_map(|partition| &mut partition.targets) {
        *version = found.versions.get(name).cloned().unwrap_or_default();
    }
    Ok(copy)
}

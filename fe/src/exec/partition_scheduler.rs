//! The leader's background task that creates and drops dynamic partitions, and drops partitions beyond a retention
//! count.
//!
//! A table is checked when it or its properties are new to this leader, and otherwise every
//! `dynamic_partition_check_interval_seconds`. No state is persisted, so a new leader checks every table. Each change
//! is its own command that `apply` validates again, so losing the leadership midway is harmless.

use crate::exec::context::Context;
use coffer_fe_meta::catalog::database::{Database, PAUSE_PARTITION_DROPS};
use coffer_fe_meta::catalog::partition_retention;
use coffer_fe_meta::catalog::table::Table;
use coffer_fe_meta::command::Command;
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_fe_schema::dynamic::plan::{self, Plan};
use coffer_fe_schema::dynamic::spec::{self, Spec};
use coffer_proto::ids::{DbId, TableId};
use coffer_stdx::shutdown::Shutdown;
use coffer_stdx::time::now_ms;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Each table's properties at its last check, and the time of that check.
type LastChecks = HashMap<TableId, (BTreeMap<String, String>, Instant)>;

/// Maintains dynamic partitions while this frontend is the leader, until `shutdown`.
pub(crate) async fn run(context: Context, shutdown: Shutdown) {
    context.meta.while_leading(&shutdown, || check_loop(context.clone())).await;
}

async fn check_loop(context: Context) {
    let mut looked = LastChecks::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if context.config.dynamic_partition_enable.get() {
            check_due_tables(&context, &mut looked).await;
        }
    }
}

async fn check_due_tables(context: &Context, looked: &mut LastChecks) {
    let state = context.meta.view(State::clone);
    let every = Duration::from_secs(context.config.dynamic_partition_check_interval_seconds.get());
    let now = Instant::now();
    let mut due = Vec::new();
    let mut known = LastChecks::new();
    for (db, table) in state.databases.values().flat_map(|db| db.tables.values().map(move |table| (db.id, table))) {
        // A skipped table is left out of `known`, so it is checked as soon as its database is writable again.
        let is_managed = spec::is_on(&table.properties) || partition_retention::limit(&table.properties).is_some();
        if !is_managed || state.check_writable(db).is_err() {
            continue;
        }
        match looked.remove(&table.id) {
            Some((properties, last)) if properties == settings(&state.databases[&db], table) && now < last + every => {
                known.insert(table.id, (properties, last));
            }
            _ => {
                known.insert(table.id, (settings(&state.databases[&db], table), now));
                due.push((db, table.id));
            }
        }
    }
    *looked = known;
    context.dynamics.retain(|table| looked.contains_key(&table));
    for (db, table) in due {
        maintain_table(context, db, table).await;
        expire(context, db, table).await;
    }
}

/// The table's properties without the AUTO_INCREMENT counter, which would make the table look altered after each load.
fn settings(database: &Database, table: &Table) -> BTreeMap<String, String> {
    let mut properties = table.properties.clone();
    properties.remove(coffer_ddl::properties::NEXT_ID);
    properties.insert(PAUSE_PARTITION_DROPS.to_owned(), database.pauses_partition_drops().to_string());
    properties
}

/// Moves the partitions beyond the table's retention count to the recycle bin.
async fn expire(context: &Context, db: DbId, table: TableId) {
    let expired = |state: &State| {
        let (_, table) = state.table_by_id(db, table).filter(|(database, _)| !database.pauses_partition_drops())?;
        let now_ms = now_ms();
        Some(partition_retention::expired(table, now_ms.min(state.history.clock().undisturbed_ms(now_ms))))
    };
    for partition in context.meta.view(expired).unwrap_or_default() {
        let drop = Definition::DropPartition { db, table, partition, recycle_ms: Some(now_ms()) };
        if let Err(error) = context.meta.propose(Command::Define(drop)).await {
            tracing::info!(%table, %partition, %error, "an expired partition stays until the next check");
        }
    }
}

async fn maintain_table(context: &Context, db: DbId, id: TableId) {
    let state = context.meta.view(State::clone);
    let Some((database, table)) = state.table_by_id(db, id) else { return };
    let Some(spec) = spec::read(&table.properties).ok().flatten().filter(|spec| spec.enable) else { return };
    context.dynamics.update(id, |seen| seen.checked_ms = now_ms());
    if let Some(job) = state.restore_into(id) {
        let text = format!(
            "Table[{}]'s state is not NORMAL.Do not allow doing dynamic add partition. table state=RESTORE (job {})",
            table.name, job.id
        );
        context.dynamics.update(id, |seen| seen.create_error = text);
        return;
    }
    let most = context.config.max_dynamic_partition_num.get();
    let Some(mut planned) = plan_for_table(&state, table, &spec, most) else { return };
    let mut changed = false;
    let mut create_error = planned.conflict.clone().unwrap_or_default();
    let mut drop_error = String::new();
    if database.pauses_partition_drops() && !std::mem::take(&mut planned.drop).is_empty() {
        drop_error = format!("old partitions are kept while the database has the property {PAUSE_PARTITION_DROPS}");
    }
    match add_partitions(context, &state, db, id, &spec, &planned).await {
        Ok(made) => changed |= made,
        Err(error) => error.message().clone_into(&mut create_error),
    }
    for partition in planned.drop {
        let recycle_ms = Some(now_ms());
        let drop = Definition::DropPartition { db, table: id, partition, recycle_ms };
        match context.meta.propose(Command::Define(drop)).await {
            Ok(_) => changed = true,
            Err(error) => error.message().clone_into(&mut drop_error),
        }
    }
    context.dynamics.update(id, |seen| {
        (seen.create_error, seen.drop_error) = (create_error, drop_error);
        if changed {
            seen.updated_ms = now_ms();
        }
    });
}

/// After a step of the clock, drops only the partitions that would also go without it.
fn plan_for_table(state: &State, table: &Table, spec: &Spec, most: u64) -> Option<Plan> {
    let kind = *table.partition_kinds().first()?;
    let now_ms = now_ms();
    let mut planned = plan::plan_changes(spec, kind, table.partitions.values(), spec.local(now_ms).ok()?, most);
    let undisturbed = spec.local(state.history.clock().undisturbed_ms(now_ms)).ok()?;
    planned.drop =
        plan::too_old(spec, kind, planned.drop.iter().filter_map(|id| table.partitions.get(id)), undisturbed);
    Some(planned)
}

/// Creates the planned partitions, and returns whether there were any.
async fn add_partitions(
    context: &Context,
    state: &State,
    db: DbId,
    id: TableId,
    spec: &Spec,
    planned: &Plan,
) -> Result<bool> {
    let Some((database, table)) = state.table_by_id(db, id) else { return Ok(false) };
    if planned.add.is_empty() {
        return Ok(false);
    }
    let buckets = spec.buckets.or(table.new_buckets());
    let buckets = buckets.unwrap_or_else(|| context.config.default_buckets.get_u32());
    let replicas = spec.replicas.or(table.new_replicas()).unwrap_or(1);
    let mut places = crate::placement::living(&context.backends, state);
    let partitions = crate::placement::place(database, table, planned.add.clone(), buckets, replicas, &mut places)?;
    let add = Definition::AddPartitions { db, table: id, partitions, now_ms: now_ms() };
    context.meta.propose(Command::Define(add)).await?;
    Ok(true)
}

//! Compacts tables on demand, and finds the deleted rows that they still store.

use crate::context::Context;
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Table};
use coffer_fe_meta::error;
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::TablePartitions;
use coffer_proto::ids::{BackendId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::upkeep_client::UpkeepClient;
use coffer_stdx::{Error, Result};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;

const TABLETS_PER_CALL: usize = 10_000;
/// How long a full backup waits to learn whether it will have deleted rows.
const WARNING_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_NAMED_TABLES: usize = 5;

#[derive(Clone, Copy)]
enum Ask {
    Metadata,
    Count,
    Compact,
}

/// What the replicas of one partition store. Each number adds up the highest of each tablet.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Stored {
    pub partition: String,
    /// The stored rows that reads do not return.
    pub deleted_rows: u64,
    /// The replaced files that are kept for time travel, the archive and running queries.
    pub history_files: u64,
    /// Why a replica could not answer. The numbers are then incomplete.
    pub error: Option<String>,
    has_deletes: bool,
}

/// SHOW DELETED ROWS. Reads the tablets that may have any.
pub async fn deleted_rows(context: &Context, current: Option<&str>, scope: &TablePartitions) -> Result<Vec<Stored>> {
    let state = context.meta.view(State::clone);
    Ok(survey(context, &state, &partitions(&state, current, scope)?, Ask::Count).await)
}

/// ADMIN COMPACT TABLE. Returns when every replica is compacted, with the warnings.
pub async fn compact(context: &Context, current: Option<&str>, scope: &TablePartitions) -> Result<Vec<String>> {
    let state = context.meta.view(State::clone);
    let found = survey(context, &state, &partitions(&state, current, scope)?, Ask::Compact).await;
    if let Some((partition, error)) = found.iter().find_map(|one| Some((&one.partition, one.error.as_ref()?))) {
        return Err(Error::unavailable(format!(
            "Cannot compact partition {partition}: {error}. The other replicas are compacted; run the statement again"
        )));
    }
    let remaining = found.iter().filter(|one| one.has_deletes).take(MAX_NAMED_TABLES);
    let warning = |one: &Stored| {
        format!(
            "partition {} may still store deleted rows: a DELETE ran meanwhile, its only load deleted rows, or the table has \
             a sequence column or a widened SUM column. See SHOW DELETED ROWS; INSERT OVERWRITE with FORCE removes them",
            one.partition
        )
    };
    Ok(remaining.map(warning).collect())
}

/// A warning if a full backup of these objects (all if none is named) may get deleted rows.
pub(crate) async fn warning(
    context: &Context,
    state: &State,
    database: &Database,
    objects: &[(String, Vec<String>)],
) -> Option<String> {
    let mut chosen: Vec<(&Table, &Partition)> = Vec::new();
    for table in database.tables.values().filter(|table| table.had_deletes || !table.schema.model.is_duplicate()) {
        let named = objects.iter().find(|(name, _)| *name == table.name).map(|(_, partitions)| partitions);
        let is_chosen = |one: &&Partition| {
            objects.is_empty() || named.is_some_and(|names| names.is_empty() || names.contains(&one.name))
        };
        chosen.extend(table.partitions.values().filter(is_chosen).map(|partition| (table, partition)));
    }
    let partitions: Vec<&Partition> = chosen.iter().map(|(_, partition)| *partition).collect();
    let found = tokio::time::timeout(WARNING_TIMEOUT, survey(context, state, &partitions, Ask::Metadata)).await.ok()?;
    let mut tables: Vec<&str> = chosen
        .iter()
        .zip(found)
        .filter(|(_, one)| one.has_deletes)
        .map(|((table, _), _)| table.name.as_str())
        .collect();
    tables.dedup();
    let others = tables.split_off(tables.len().min(MAX_NAMED_TABLES)).len();
    let more = if others > 0 { format!(" and {others} more") } else { String::new() };
    (!tables.is_empty()).then(|| {
        format!(
            "the files of table {}{more} may still hold deleted rows, which a restore does not bring back. To erase them, run \
             ADMIN COMPACT TABLE before the backup",
            tables.join(", ")
        )
    })
}

fn partitions<'a>(state: &'a State, current: Option<&str>, scope: &TablePartitions) -> Result<Vec<&'a Partition>> {
    let (database, table) = state.table(&scope.table, current)?;
    state.check_not_attached(database.id)?;
    if scope.partitions.is_empty() {
        return Ok(table.partitions.values().collect());
    }
    scope
        .partitions
        .iter()
        .map(|name| table.partition(name).ok_or_else(|| error::unknown_partition(name, &table.name)))
        .collect()
}

/// Asks every replica, and returns one result for each of `partitions`.
async fn survey(context: &Context, state: &State, partitions: &[&Partition], ask: Ask) -> Vec<Stored> {
    let loaded = |partition: &&&Partition| partition.visible_version > FIRST_VERSION;
    let mut wanted: BTreeMap<BackendId, Vec<v1::TabletVersion>> = BTreeMap::new();
    for partition in partitions.iter().filter(loaded) {
        for (tablet, backend) in
            partition.tablets.iter().flat_map(|one| one.replicas.iter().map(move |backend| (one, backend)))
        {
            wanted
                .entry(*backend)
                .or_default()
                .push(v1::TabletVersion { tablet_id: tablet.id.0, version: partition.visible_version });
        }
    }
    if !wanted.is_empty() {
        context.live_backends().await;
    }
    let replies =
        join_all(wanted.iter().map(|(backend, tablets)| ask_backend(context, state, *backend, tablets, ask))).await;
    let mut by_tablet: BTreeMap<TabletId, Vec<v1::DeletedRows>> = BTreeMap::new();
    replies.into_iter().flatten().for_each(|found| by_tablet.entry(TabletId(found.tablet_id)).or_default().push(found));
    let sum = |partition: &&Partition| {
        let mut stored = Stored { partition: partition.name.clone(), ..Stored::default() };
        for replicas in partition.tablets.iter().filter_map(|tablet| by_tablet.get(&tablet.id)) {
            stored.deleted_rows += replicas.iter().map(|one| one.rows).max().unwrap_or(0);
            stored.history_files += replicas.iter().map(|one| one.history_files).max().unwrap_or(0);
            stored.has_deletes |= replicas.iter().any(|one| one.has_deletes);
            stored.error = stored.error.take().or_else(|| replicas.iter().find_map(|one| one.error.clone()));
        }
        stored
    };
    partitions.iter().map(sum).collect()
}

/// One answer for each tablet. If the backend fails, each has that error.
async fn ask_backend(
    context: &Context,
    state: &State,
    id: BackendId,
    tablets: &[v1::TabletVersion],
    ask: Ask,
) -> Vec<v1::DeletedRows> {
    let mut all = Vec::new();
    for some in tablets.chunks(TABLETS_PER_CALL) {
        let mut request = v1::UpkeepTablets::default();
        (request.tablets, request.counts_rows) = (some.to_vec(), matches!(ask, Ask::Count));
        let call = async |channel| match ask {
            Ask::Compact => UpkeepClient::new(channel).compact(request).await,
            Ask::Metadata | Ask::Count => UpkeepClient::new(channel).find_deleted_rows(request).await,
        };
        let reply = match state.backends.get(&id) {
            Some(backend) => context.backends.call(backend, call).await,
            None => Err(Error::unavailable("it was dropped")),
        };
        match reply {
            Ok(reply) => all.extend(reply.into_inner().tablets),
            Err(error) => all.extend(some.iter().map(|tablet| {
                let mut failed = v1::DeletedRows::default();
                (failed.tablet_id, failed.error) = (tablet.tablet_id, Some(error.to_string()));
                failed
            })),
        }
    }
    for found in &mut all {
        found.error = found.error.take().map(|error| format!("tablet {} on backend {id}: {error}", found.tablet_id));
    }
    all
}

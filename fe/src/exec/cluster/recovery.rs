//! SHOW PROC "/recovery": the problems left by a metadata recovery that need the operator's attention.

use crate::exec::answer::{Answer, RowSet};
use crate::exec::context::Context;
use coffer_fe_cluster::backends::{Replica, SetAsideTablet, set_aside_tablets};
use coffer_fe_meta::catalog::cluster::Backend;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Partition, Tablet};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::state::State;
use coffer_proto::ids::{BackendId, PartitionId};
use futures::{StreamExt, stream};
use std::collections::BTreeMap;

const COLUMNS: [&str; 8] = ["Kind", "DbName", "TableName", "PartitionName", "BackendId", "TabletId", "Path", "Detail"];
const CONCURRENT_BACKENDS: usize = 16;
/// Maximum tablets listed per backend from its `set_aside/` directories. One more row counts the rest.
const MAX_TABLETS_PER_BACKEND: usize = 1_000;

type Row = Vec<Option<String>>;
/// For each partition id: its database name, its table name and the partition.
type Names<'a> = BTreeMap<PartitionId, (&'a str, &'a str, &'a Partition)>;

pub(in crate::exec) async fn show(context: &Context) -> Result<Answer> {
    let (state, mut set) = (context.meta.view(State::clone), RowSet::new(COLUMNS));
    if state.recovery.epoch() == 0 && state.extensions().lost.replaced.is_empty() {
        return Ok(Answer::Rows(set));
    }
    let mut names = Names::new();
    for database in state.databases.values() {
        for table in database.tables.values() {
            if state.recovery.has_altered(table.id) {
                let detail = "it keeps later column changes, because compaction had applied them to older rows";
                let (database, table) = (Some(&*database.name), Some(&*table.name));
                let cells = [Some("ALTERED"), database, table, None, None, None, None, Some(detail)];
                set.rows.push(cells.map(|cell| cell.map(str::to_owned)).to_vec());
            }
            names.extend(table.partitions.iter().map(|(id, one)| (*id, (&*database.name, &*table.name, one))));
        }
    }
    for (partition, recovered) in state.recovery.rolled_forward() {
        let detail = format!(
            "it keeps the loads after version {recovered}, which compaction had merged with older rows. Their labels are \
             forgotten, so do not send them again"
        );
        set.rows.push(row("ROLLED_FORWARD", &names, Some(partition), [None, None, None], detail));
    }
    for partition in unreadable(context, &state, &names) {
        let detail = "a tablet has no replica at the partition's version. Keep its set-aside copies, if any; import the metadata \
                      again with all backends running, or restore the partition";
        set.rows.push(row("UNREADABLE", &names, Some(partition), [None, None, None], detail.to_owned()));
    }
    let lookups: Vec<_> = state.backends.values().map(|backend| rows_of(context, &state, &names, backend)).collect();
    set.rows.extend(stream::iter(lookups).buffered(CONCURRENT_BACKENDS).concat().await);
    Ok(Answer::Rows(set))
}

/// Partitions that predate the recovery and have a tablet whose replicas are all missing, bad or behind.
fn unreadable(context: &Context, state: &State, names: &Names<'_>) -> Vec<PartitionId> {
    let is_unreadable = |partition: &&Partition| {
        let lacks = |tablet: &Tablet, backend: &BackendId| match context.backends.replica(tablet.id, *backend) {
            Replica::At(version) => version < partition.visible_version,
            Replica::Missing | Replica::Bad => partition.visible_version > FIRST_VERSION,
            Replica::Unknown => false,
        };
        state.recovery.lineage(partition.id).is_some()
            && partition.tablets.iter().any(|tablet| tablet.replicas.iter().all(|backend| lacks(tablet, backend)))
    };
    names.values().map(|(_, _, partition)| *partition).filter(is_unreadable).map(|partition| partition.id).collect()
}

async fn rows_of(context: &Context, state: &State, names: &Names<'_>, backend: &Backend) -> Vec<Row> {
    let id = Some(backend.id.to_string());
    let about = |kind: &str, detail: String| row(kind, names, None, [id.clone(), None, None], detail);
    if !context.backends.alive(backend.id) {
        return vec![match state.recovery.awaits(backend.id) {
            true => about(
                "WAITING",
                "the backend has not been reconciled; see SHOW BACKENDS. If it is gone, use DROPP BACKEND".to_owned(),
            ),
            false => about("UNKNOWN", "the backend is down; see SHOW BACKENDS".to_owned()),
        }];
    }
    let term = context.meta.leadership().borrow().term;
    let tablets = match set_aside_tablets(state, &backend.address(), term).await {
        Ok(tablets) => tablets,
        Err(error) => return vec![about("UNKNOWN", error.to_string())],
    };
    let (lost, resolved) = (&state.extensions().lost, state.extensions().lost.set_aside.resolved_tables());
    let listed = tablets.iter().take(MAX_TABLETS_PER_BACKEND).map(|one| {
        let place = [id.clone(), Some(one.tablet.to_string()), Some(one.path.clone())];
        let (kind, detail) = match lost.replaced.get(&one.tablet) {
            _ if resolved.contains(&one.table) => ("RESOLVED", "its rows were loaded or dismissed".to_owned()),
            Some(replaced) => ("SET_ASIDE", format!("it returned after restore job {} had replaced it", replaced.job)),
            None => ("SET_ASIDE", describe(one)),
        };
        row(kind, names, Some(one.partition), place, detail)
    });
    let others = tablets.len().checked_sub(MAX_TABLETS_PER_BACKEND).filter(|others| *others > 0);
    let more = others.map(|count| about("SET_ASIDE", format!("{count} more in set_aside/ of its data directories")));
    listed.chain(more).collect()
}

fn describe(tablet: &SetAsideTablet) -> String {
    match tablet.shared_version {
        Some(shared) if shared < tablet.version => {
            format!("versions {} to {} are not in the table", shared + 1, tablet.version)
        }
        Some(_) => "it has no later version than the catalog".to_owned(),
        None => format!("the catalog does not have partition {} of table {}", tablet.partition, tablet.table),
    }
}

fn row(
    kind: &str,
    names: &Names<'_>,
    partition: Option<PartitionId>,
    place: [Option<String>; 3],
    detail: String,
) -> Row {
    let named = partition.and_then(|id| names.get(&id));
    let named = named.map_or([None; 3], |(database, table, one)| [*database, *table, &*one.name].map(Some));
    let cells = [Some(kind)].into_iter().chain(named).map(|cell| cell.map(str::to_owned));
    cells.chain(place).chain([Some(detail)]).collect()
}

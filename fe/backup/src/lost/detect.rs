//! Finds the tablets that have no replica left, and the replicas of replaced tablets that have returned.

use crate::context::Context;
use coffer_fe_cluster::backends::{Presence, Replica};
use coffer_fe_meta::catalog::database::Database;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Table};
use coffer_fe_meta::command::{Extension, LostChange};
use coffer_fe_meta::feature_version::LOSSES;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::{BackendId, DbId, JobId, TabletId};
use coffer_proto::v1;
use coffer_proto::v1::upkeep_client::UpkeepClient;
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// A tablet must be missing in two scans this far apart, because a report may be on its way.
const CONFIRM_AFTER: Duration = Duration::from_secs(2);

/// Tablets, each with the highest version that a replica has.
type Missing = BTreeMap<TabletId, Option<u64>>;

/// What the leader knows about the backends.
pub(super) struct Seen<'a> {
    pub(super) replica: &'a dyn Fn(TabletId, BackendId) -> Replica,
    /// The backends that have been down for so long that their replicas are replaced.
    pub(super) given_up: &'a BTreeSet<BackendId>,
    /// The backends that are down or have no working disk.
    pub(super) down: &'a BTreeSet<BackendId>,
}

/// The tablets of which no backend has the visible version, and none may bring it back. One that is already recorded stays
/// lost until a replica is seen, because a new leader does not know how long a backend has been down. Pure.
pub(super) fn lost_in(state: &State, database: &Database, seen: &Seen<'_>) -> Missing {
    let (known, mut lost) = (state.extensions().lost.tablets.get(&database.id), Missing::new());
    for (partition, tablet) in database.tables.values().flat_map(Table::tablets) {
        let version = |backend: &BackendId| match (seen.replica)(tablet.id, *backend) {
            Replica::At(at) => Some(at),
            _ => None,
        };
        let has = |backend: &BackendId| version(backend) >= Some(partition.visible_version);
        if partition.visible_version <= FIRST_VERSION || tablet.replicas.iter().any(has) {
            continue;
        }
        let may_return = |backend: &BackendId| {
            state.backends.contains_key(backend)
                && !seen.given_up.contains(backend)
                && (seen.down.contains(backend) || (seen.replica)(tablet.id, *backend) == Replica::Unknown)
        };
        let is_given_up = known.is_some_and(|ids| ids.contains(&tablet.id)) || !tablet.replicas.iter().any(may_return);
        if is_given_up && !state.recovery.is_undecided(partition) && !state.backends.keys().any(has) {
            lost.insert(tablet.id, tablet.replicas.iter().filter_map(version).max());
        }
    }
    lost
}

fn recorded(state: &State, db: DbId) -> impl Iterator<Item = &TabletId> {
    state.extensions().lost.tablets.get(&db).into_iter().flatten()
}

/// The databases whose lost tablets differ from the recorded ones, with those tablets.
fn changes(context: &Context, databases: &[DbId]) -> BTreeMap<DbId, Missing> {
    let state = context.meta.view(State::clone);
    let delay = Duration::from_secs(context.config.tablet_repair_delay_factor_second.get());
    let down_for = |least: Duration| {
        let is_down =
            |id: &BackendId| matches!(context.backends.presence(*id), Presence::Down { since } if since >= least);
        state.backends.keys().copied().filter(is_down).collect()
    };
    let (down, mut given_up): (_, BTreeSet<_>) =
        (down_for(Duration::ZERO), down_for(if delay.is_zero() { Duration::MAX } else { delay }));
    given_up.retain(|id| context.backends.running_behind_bad_link(&state.backends[id]).is_none());
    let find = |db: &DbId| {
        let database = state.databases.get(db).filter(|database| !state.is_transient(database));
        let lost = database.map(|database| {
            context
                .backends
                .look(|replica| lost_in(&state, database, &Seen { replica, given_up: &given_up, down: &down }))
        });
        let lost = lost.unwrap_or_default();
        (state.rules >= LOSSES && !lost.keys().eq(recorded(&state, *db))).then_some((*db, lost))
    };
    databases.iter().filter_map(find).collect()
}

/// Brings the record of a database's lost tablets up to date.
pub(crate) async fn refresh(context: &Context, db: DbId) -> Result<()> {
    refresh_all(context, vec![db]).await
}

pub(super) async fn refresh_all(context: &Context, databases: Vec<DbId>) -> Result<()> {
    let first = changes(context, &databases);
    if first.values().any(|tablets| !tablets.is_empty()) {
        tokio::time::sleep(CONFIRM_AFTER).await;
    }
    for (db, second) in changes(context, &Vec::from_iter(first.keys().copied())) {
        // Under a steady writer the reports are always behind, but they advance.
        let stuck = second.iter().filter(|(id, version)| first[&db].get(id) == Some(version));
        let tablets: BTreeSet<TabletId> = stuck.map(|(id, _)| *id).collect();
        if context.meta.view(|state| tablets.iter().eq(recorded(state, db))) {
            continue;
        }
        context.propose_apart(Extension::Lost(LostChange::Found { db, tablets }).at(now_ms())).await?;
    }
    Ok(())
}

#[derive(Clone)]
pub(crate) struct Watch(pub(crate) Context);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scan {
    Lost,
    Returned,
}

impl Duty for Watch {
    type Key = Scan;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Scan>) {
        if state.rules >= LOSSES {
            plan.start_every(Scan::Lost, SCAN_INTERVAL);
        }
        if !state.extensions().lost.replaced.is_empty() {
            plan.start_every(Scan::Returned, SCAN_INTERVAL);
        }
    }

    async fn run(self, scan: Scan, _: u64) -> Result<()> {
        let Self(context) = self;
        match scan {
            Scan::Lost => {
                let all = |state: &State| {
                    BTreeSet::from_iter(state.databases.keys().chain(state.extensions().lost.tablets.keys()).copied())
                };
                refresh_all(&context, context.meta.view(all).into_iter().collect()).await
            }
            Scan::Returned => set_aside(&context).await,
        }
    }
}

/// Has each backend set aside its replicas of replaced tablets. That is recorded first, so that a crash cannot hide it.
async fn set_aside(context: &Context) -> Result<()> {
    let state = context.meta.view(State::clone);
    let replaced = &state.extensions().lost.replaced;
    for backend in state.backends.values() {
        let mut by_job: BTreeMap<JobId, Vec<TabletId>> = BTreeMap::new();
        context.backends.look(|replica| {
            for (id, one) in
                replaced.iter().filter(|(id, _)| matches!(replica(**id, backend.id), Replica::At(_) | Replica::Bad))
            {
                by_job.entry(one.job).or_default().push(*id);
            }
        });
        for (job, mut tablets) in by_job {
            let mut request = v1::SetAsideReplaced::default();
            (request.folder, request.tablet_ids) = (job.0, tablets.iter().map(|tablet| tablet.0).collect());
            tablets.retain(|id| replaced[id].returned.is_none_or(|(known, _)| known != backend.id));
            if !tablets.is_empty() {
                context.propose(Extension::Lost(LostChange::SetAside { backend: backend.id, tablets })).await?;
            }
            let call = async |channel| UpkeepClient::new(channel).set_aside_replaced(request).await;
            if let Err(error) = context.backends.call(backend, call).await {
                tracing::warn!(backend = %backend.id, %error, "cannot set aside the replicas of replaced tablets");
            }
        }
    }
    Ok(())
}

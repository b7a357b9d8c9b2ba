//! Admission of a backend. Before its control stream opens, the leader compares its replicas with the metadata and,
//! after a metadata recovery, reconciles them. Until then the backend counts as down and gets no loads or jobs.
//!
//! Only the `Settlement` (the decision on partition versions) and the list of set-aside rows are replicated.
//! Every other step is planned from a fresh
//! listing of the backend's tablets, so it is simply repeated after a crash of either side.

mod client;
mod columns;
mod plan;
pub mod set_aside;

use client::{Client, too_old};
use coffer_fe_meta::command::{Command, Settlement};
use coffer_fe_meta::definition::Definition;
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, PartitionId, TableId, TabletId};
use coffer_stdx::Result;
use coffer_stdx::time::now_ms;
use plan::{Catalog, Copy, Inventory, Surveys};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// How long `settle` waits for the other backends to start listing their tablets. Started listings are always awaited.
const GATHER_TIMEOUT: Duration = Duration::from_secs(10);

/// State for reconciling backends with recovered metadata, shared by all control streams of one leader.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The backends that are being reconciled, each with its tablet inventory once that is complete.
    surveys: watch::Sender<BTreeMap<BackendId, Option<Arc<Inventory>>>>,
    settling: Mutex<()>,
}

/// A guard that removes a backend from `Admission::surveys` when `admit` ends, whatever the outcome.
struct Surveying<'a>(&'a Admission, BackendId);

impl Drop for Surveying<'_> {
    fn drop(&mut self) {
        self.0.surveys.send_modify(|surveys| drop(surveys.remove(&self.1)));
    }
}

impl Admission {
    /// Returns once all replicas that the backend serves agree with the metadata.
    pub(super) async fn admit(&self, meta: &Meta, backend: BackendId, address: &str, term: u64) -> Result<()> {
        let mut client = meta.view(|state| Client::new(address, state, term))?;
        let inventory = client.inventory(false).await?;
        // Read the state after the inventory, so that it includes every version that the backend was sent.
        let state = meta.view(State::clone);
        let epoch = state.recovery.epoch();
        let Some(inventory) = inventory else {
            return if epoch == 0 { Ok(()) } else { Err(too_old()) };
        };
        plan::check(&state, &inventory)?;
        if !state.recovery.awaits(backend) && inventory.disks.values().all(|found| *found == epoch) {
            return Ok(());
        }
        let _surveying = Surveying(self, backend);
        self.surveys.send_modify(|surveys| drop(surveys.insert(backend, None)));
        client.set_aside(&plan::to_set_aside(&state, backend, &inventory)).await?;
        let first = Arc::new(client.survey(&state).await?);
        self.surveys.send_modify(|surveys| drop(surveys.insert(backend, Some(Arc::clone(&first)))));
        self.settle(meta, backend, term).await?;
        // Plan again: `settle` may have changed versions and columns, and so which copy of a tablet is the best.
        let state = meta.view(State::clone);
        client.set_aside(&plan::to_set_aside(&state, backend, &first)).await?;
        let second = client.survey(&state).await?;
        client.reinstate(&state, plan::to_reinstate(&state, &second)).await?;
        set_aside::record(meta, backend, address, BTreeSet::new()).await?;
        client.finish(&inventory).await?;
        tracing::info!(%backend, epoch, "reconciled a backend with the recovered metadata");
        Ok(())
    }

    /// Waits for the other backends' inventories, then proposes the `Settlement` (the partitions' final versions) from
    /// the complete ones. Runs for one backend at a time. A backend added after the recovery is not awaited, but may
    /// hold the only copies of partitions whose version is undecided. Already reconciled backends that hold such
    /// partitions are listed again, and updated if the partitions move to a newer version.
    async fn settle(&self, meta: &Meta, backend: BackendId, term: u64) -> Result<()> {
        let _alone = self.settling.lock().await;
        let state = meta.view(State::clone);
        let mut surveys = self.surveys.subscribe();
        if state.recovery.awaits(backend) {
            let awaited: Vec<&BackendId> = state.backends.keys().filter(|id| state.recovery.awaits(**id)).collect();
            // Waiting cannot fail, because `self` holds the sender.
            let all_begun = surveys.wait_for(|surveys| awaited.iter().all(|id| surveys.contains_key(id)));
            drop(tokio::time::timeout(GATHER_TIMEOUT, all_begun).await);
        } else if backend.0 < state.recovery.epoch() {
            return Ok(());
        }
        drop(surveys.wait_for(|surveys| surveys.values().all(Option::is_some)).await);
        let complete = |(id, survey): (&BackendId, &Option<Arc<Inventory>>)| Some((*id, survey.clone()?));
        let mut complete: Surveys = self.surveys.borrow().iter().filter_map(complete).collect();
        let mut earlier = Vec::new();
        for holder in plan::earlier_holders(&state).iter().filter_map(|id| state.backends.get(id)) {
            let mut client = Client::new(&holder.address(), &state, term)?;
            match client.survey(&state).await {
                Ok(survey) => {
                    complete.insert(holder.id, Arc::new(survey));
                    earlier.push((holder.id, client));
                }
                Err(error) => tracing::warn!(backend = %holder.id, %error, "settling a recovery without this backend"),
            }
        }
        let altered = change_columns(meta, &mut complete, term).await?;
        let settlement = Settlement { altered, ..plan::settlement(&meta.view(State::clone), &complete, now_ms()) };
        meta.propose(Command::Settle(settlement.clone())).await?;
        let state = meta.view(State::clone);
        for (id, mut client) in earlier {
            let overtaken = plan::behind_settlement(&settlement, &complete[&id]);
            client.set_aside(&overtaken).await?;
            let tablets: BTreeSet<TabletId> = overtaken.iter().map(|copy| copy.tablet).collect();
            let mut survey = client.survey(&state).await?;
            survey.copies.retain(|copy| tablets.contains(&copy.tablet));
            client.reinstate(&state, plan::to_reinstate(&state, &survey)).await?;
        }
        Ok(())
    }
}

/// Applies the column changes that tables need in order to adopt replica versions newer than the metadata, then
/// refreshes the inventories in `surveys` against the new schemas. Returns the altered tables.
async fn change_columns(meta: &Meta, surveys: &mut Surveys, term: u64) -> Result<Vec<TableId>> {
    let mut altered = Vec::new();
    for change in plan::column_changes(&meta.view(State::clone), surveys, now_ms()) {
        let table = change.table;
        match meta.propose(Command::Define(Definition::ChangeTable(Box::new(change)))).await {
            Ok(_) => altered.push(table),
            Err(error) if error.kind().is_transient() => return Err(error),
            Err(error) => tracing::warn!(%table, %error, "a table cannot keep its later column changes"),
        }
    }
    let state = meta.view(State::clone);
    let any_differs = surveys.values().any(|survey| !survey.schemas.is_empty());
    for (id, survey) in surveys.iter_mut().filter(|_| any_differs) {
        let Some(backend) = state.backends.get(id) else { continue };
        Client::new(&backend.address(), &state, term)?.probe(&state, Arc::make_mut(survey)).await?;
    }
    Ok(altered)
}

/// A tablet copy that a backend moved to `set_aside/` after a metadata recovery, for the operator to inspect.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetAsideTablet {
    pub tablet: TabletId,
    /// The table id, which the catalog may not have.
    pub table: TableId,
    /// The partition id, which the catalog may not have.
    pub partition: PartitionId,
    /// The copy's directory on the backend.
    pub path: String,
    pub version: u64,
    /// The copy's last version that the catalog also has; `None` if the catalog lacks the partition.
    pub shared_version: Option<u64>,
}

/// Asks a backend for the tablet copies in its `set_aside/` folders.
pub async fn set_aside_tablets(state: &State, address: &str, term: u64) -> Result<Vec<SetAsideTablet>> {
    let inventory = Client::new(address, state, term)?.inventory(true).await?.unwrap_or_default();
    let catalog = Catalog::of(state);
    let describe = |copy: &Copy| {
        Some(SetAsideTablet {
            tablet: copy.tablet,
            table: copy.table,
            partition: copy.partition,
            path: format!("{}/set_aside/{}/{}", copy.disk, copy.folder()?, copy.tablet),
            version: copy.version,
            shared_version: catalog.shared(copy),
        })
    };
    Ok(inventory.copies.iter().filter_map(describe).collect())
}

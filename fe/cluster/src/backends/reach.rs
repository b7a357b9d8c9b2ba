//! What the reports of bad links mean for the choice of backends.

use super::Backends;
use crate::links::survey::{self, Scope};
use crate::links::{self, BadLink, Reports, choice};
use coffer_fe_meta::catalog::cluster::{Access, Backend};
use coffer_fe_meta::state::State;
use coffer_fe_raft::Meta;
use coffer_proto::ids::{BackendId, RepositoryId};
use coffer_proto::links::{Cause, Faults};
use coffer_stdx::active::Active;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

impl Backends {
    pub(crate) fn link_reports(&self) -> &Reports {
        &self.hub.links
    }

    pub(crate) fn own_address(&self) -> String {
        self.hub.config.grpc_address()
    }

    /// The running statements that a change of the leader would fail. A handover waits for them.
    pub fn unrepeatable_statements(&self) -> &Active {
        &self.hub.unrepeatable
    }

    /// Changes whenever a node reports a link as bad, or as good again.
    pub fn link_changes(&self) -> watch::Receiver<BTreeMap<String, Faults>> {
        self.hub.links.faults.subscribe()
    }

    /// Whether a backend is alive, and this frontend's link to it is not bad.
    pub fn reaches(&self, backend: BackendId) -> bool {
        let is_bad = || {
            let remote = || Some(self.hub.remote().into_iter().find(|known| known.backend_id == backend.0)?.grpc);
            let address = self.status(backend).map(|status| status.address).or_else(remote);
            address.is_some_and(|address| coffer_proto::links::fault(&address).is_some())
        };
        let has_faults = !coffer_proto::links::faults().borrow().is_empty();
        self.alive(backend) && !(has_faults && is_bad())
    }

    /// If the leader cannot use a backend that is known to run, an explanation for the operator.
    pub fn running_behind_bad_link(&self, backend: &Backend) -> Option<String> {
        let address = backend.address();
        let fault = coffer_proto::links::fault(&address)?;
        let is_running =
            fault.cause == Cause::LargePackets || self.hub.links.reached_by.borrow().contains_key(&address);
        is_running.then(|| {
            format!("Backend {address} is running, but the leader's link to it fails; see SHOW PROC \"/links\"")
        })
    }

    /// The live backends that should coordinate a load only if no other can, because of their links.
    pub fn poor_coordinators(&self) -> BTreeSet<BackendId> {
        let mut poor = self.hub.poor_coordinators.borrow().clone();
        if !self.hub.links.faults.borrow().is_empty() {
            let mut live = self.addresses();
            live.retain(|backend| self.alive(BackendId(backend.backend_id)));
            let (faults, addresses) =
                (self.hub.links.faults.borrow(), live.iter().map(|one| one.grpc.as_str()).collect());
            let found = choice::poor_coordinators(&faults, &addresses, &self.own_address());
            poor.extend(
                live.iter().filter(|one| found.contains(one.grpc.as_str())).map(|one| BackendId(one.backend_id)),
            );
        }
        poor
    }

    /// On a follower, stores the leader's address and its [`Backends::poor_coordinators`]. An older leader tells neither.
    pub fn heard_of_links(&self, told: Option<(String, BTreeSet<BackendId>)>) {
        let (leader, poor) = told.unzip();
        self.hub.relay.send_replace(leader);
        self.hub.poor_coordinators.send_replace(poor.unwrap_or_default());
    }

    /// Another frontend that reaches the backend at `address`, and can relay scans to it.
    pub fn relay_to(&self, address: &str) -> Option<String> {
        if self.hub.rates.leads() {
            return self.hub.links.reached_by.borrow().get(address).cloned();
        }
        let is_alive = self.hub.remote.read().is_ok_and(|alive| alive.iter().any(|backend| backend.grpc == address));
        self.hub.relay.borrow().clone().filter(|_| is_alive)
    }

    /// The backends whose links keep them from working with a repository, each with the cause. A backend that refuses
    /// connections is not among them, because it is probably restarting.
    pub fn cut_off(&self, state: &State, repository: RepositoryId) -> BTreeMap<BackendId, String> {
        let (faults, own) = (self.hub.links.faults.borrow(), self.own_address());
        let Some(repository) = state.repositories.get(&repository).filter(|_| !faults.is_empty()) else {
            return BTreeMap::new();
        };
        let fault = |from: &str, to: &str| faults.get(from)?.get(to);
        let mut ways = match &repository.access {
            Access::Broker(name) => self.broker_addresses(state, name, "", 0).unwrap_or_default(),
            Access::S3 | Access::Hdfs | Access::Local => vec![repository.location.clone()],
        };
        ways.retain(|broker| fault(broker, &repository.location).is_none());
        let cause = |backend: &Backend| {
            let address = backend.address();
            if let Some(fault) = fault(&own, &address).filter(|fault| fault.cause != Cause::Refused) {
                return Some(format!("the link from the leader to backend {address} failed: {}", fault.detail));
            }
            let all: Vec<_> = ways.iter().map(|way| fault(&address, way)).collect::<Option<_>>()?;
            Some(format!("backend {address} could not reach the repository: {}", all.first()?.detail))
        };
        state.backends.values().filter_map(|backend| Some((backend.id, cause(backend)?))).collect()
    }

    /// The bad links that the leader knows of.
    pub fn bad_links(&self, state: &State) -> Vec<BadLink> {
        let reports = &self.hub.links;
        survey::bad_links(state, &self.own_address(), &reports.faults.borrow(), &reports.reached_by.borrow())
    }

    /// Like [`Backends::bad_links`], after new probes. That takes a few seconds if a link is silent.
    pub async fn probe_links(&self, meta: &Meta) -> Vec<BadLink> {
        let (state, own) = (&meta.view(State::clone), self.own_address());
        let found = survey::run(state, &own, Scope::Everything).await;
        let reached_by = survey::reached_by(meta, &own, &found, &links::addresses(state, &own));
        let mut faults = self.hub.links.faults.borrow().clone();
        faults.extend(found);
        survey::bad_links(state, &own, &faults, &reached_by)
    }
}

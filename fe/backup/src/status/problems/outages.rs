//! What the leader has observed outside the metadata: nodes that are down, bad disks, and repositories that fail or have damage.

use crate::context::Context;
use crate::repository::markers::marker_error;
use crate::repository::wrong_times::awaits_markers;
use crate::status::newest::DamagedSnapshots;
use coffer_fe_meta::state::State;
use coffer_fe_schema::text::size;
use coffer_proto::ids::RepositoryId;
use coffer_stdx::Error;
use std::collections::BTreeMap;

/// A disk counts as full from this percentage on.
const FULL_PERCENT: u128 = 92;

/// A node's address, and what is wrong there.
pub(super) type NodeFault = (String, String);

#[derive(Debug, Default)]
pub(in crate::status) struct Outages {
    pub(super) down_backends: Vec<NodeFault>,
    /// The backends that run, but that the leader cannot reach.
    pub(super) cut_off_backends: Vec<NodeFault>,
    pub(super) failed_disks: Vec<NodeFault>,
    pub(super) full_disks: Vec<NodeFault>,
    /// By the name of their group.
    pub(super) down_brokers: BTreeMap<String, Vec<NodeFault>>,
    /// See [`repository_errors`].
    pub(super) repositories: BTreeMap<RepositoryId, Error>,
    /// The other writable repositories that await their markers for a wrong clock.
    pub(super) unmarked: Vec<RepositoryId>,
    pub(super) damaged: DamagedSnapshots,
}

impl Outages {
    pub(in crate::status) fn observe(context: &Context, state: &State, damaged: DamagedSnapshots) -> Outages {
        let (mut found, backends) = (Outages { damaged, ..Outages::default() }, &context.backends);
        for backend in state.backends.values() {
            let (address, status) = (backend.address(), backends.status(backend.id).unwrap_or_default());
            if !status.alive {
                let is_running = backends.running_behind_bad_link(backend).is_some();
                let list = if is_running { &mut found.cut_off_backends } else { &mut found.down_backends };
                list.push((address, status.error));
                continue;
            }
            for disk in &status.disks {
                let used = u128::from(disk.total_bytes.saturating_sub(disk.available_bytes));
                let percent = used * 100 / u128::from(disk.total_bytes.max(1));
                if !disk.usable {
                    found.failed_disks.push((address.clone(), disk.fault.clone()));
                } else if percent >= FULL_PERCENT {
                    let path = &disk.path;
                    let free =
                        if disk.available_bytes == 0 { "nothing".to_owned() } else { size(disk.available_bytes) };
                    let text = format!("The disk of {path} is {percent}% full, with {free} free");
                    found.full_disks.push((address.clone(), text));
                }
            }
        }
        for (name, group) in &state.brokers {
            for address in &group.addresses {
                let status = backends.broker_status(name, address).unwrap_or_default();
                if !status.alive {
                    found.down_brokers.entry(name.clone()).or_default().push((address.clone(), status.error));
                }
            }
        }
        found.repositories.extend(repository_errors(context, state));
        let working =
            state.repositories.values().filter(|one| !one.read_only && !found.repositories.contains_key(&one.id));
        found.unmarked = working.map(|one| one.id).filter(|id| awaits_markers(context, state, *id)).collect();
        found
    }
}

/// The repositories that failed their last check, or could not store the markers for a wrong clock.
pub(in crate::status) fn repository_errors(
    context: &Context,
    state: &State,
) -> impl Iterator<Item = (RepositoryId, Error)> {
    state.repositories.values().filter_map(|one| {
        let checked = context.backends.repository_error(one.id);
        Some((one.id, checked.or_else(|| marker_error(context, state, one))?))
    })
}

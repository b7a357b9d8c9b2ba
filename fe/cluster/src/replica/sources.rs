//! Finds the backends from which a replica can be copied. Pure.

use crate::backends::Replica;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Tablet};
use coffer_proto::ids::{BackendId, TabletId};

/// A tablet's healthy replicas, newest first; `None` if a source is needed and there is none. If no replica in the
/// catalog is healthy, a copy left on any other `known` backend is accepted.
pub(super) fn sources(
    look: &dyn Fn(TabletId, BackendId) -> Replica,
    tablet: &Tablet,
    version: u64,
    known: impl Iterator<Item = BackendId>,
) -> Option<Vec<BackendId>> {
    if version <= FIRST_VERSION {
        return Some(Vec::new());
    }
    let healthy = |backend: BackendId| match look(tablet.id, backend) {
        Replica::At(there) if there >= version => Some((there, backend)),
        _ => None,
    };
    let mut found: Vec<(u64, BackendId)> = tablet.replicas.iter().copied().filter_map(healthy).collect();
    if found.is_empty() {
        found = known.filter_map(healthy).collect();
    }
    found.sort_unstable_by(|a, b| b.cmp(a));
    (!found.is_empty()).then(|| found.into_iter().map(|(_, backend)| backend).collect())
}

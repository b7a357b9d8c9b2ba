//! Retention: which snapshots of a schedule expire. **`plan` says why a snapshot is kept.**
//!
//! Modules, bottom to top: `series` sorts a listing by database, `plan` and `chains` decide, `promise`, `suspects` and
//! `evidence` read what the decisions rely on, `pass` carries them out, and `explain` shows them.

mod chains;
pub(super) mod evidence;
pub(super) mod explain;
pub(super) mod pass;
pub(crate) mod plan;
mod promise;
pub(crate) mod series;
mod suspects;

pub use super::compat::in_retention::*;
pub use super::policy::{Period, Policy};
pub use explain::Explained;
pub use series::Candidate;

use coffer_fe_meta::catalog::schedule::KEEP_AFTER_LOSS;
use coffer_fe_meta::state::State;
use std::collections::BTreeMap;

/// Why `keep_after_loss` keeps snapshots and their copies, by label.
pub fn reasons(state: &State) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (schedule, ledger) in state.schedules.values().filter_map(|one| Some((one, state.ledger(one)?))) {
        let keep_ms = schedule.spec.keep_after_loss_ms();
        let recent = ledger.kept().filter(|(_, kept)| kept.age_ms < keep_ms);
        all.extend(recent.map(|(_, kept)| (kept.label.clone(), format!("{KEEP_AFTER_LOSS}: {}", kept.reason))));
    }
    all
}

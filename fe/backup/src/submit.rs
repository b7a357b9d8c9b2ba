//! What the statements that start jobs have in common.

pub use crate::compat::in_submit::*;

use coffer_fe_meta::apply::apply;
use coffer_fe_meta::command::{Command, Outcome};
use coffer_fe_meta::error::Result;
use coffer_fe_meta::feature_version;
use coffer_fe_meta::state::State;

/// Doris' repository name for a backup that stays on the backends.
pub(crate) const KEEP_ON_LOCAL: &str = "__keep_on_local__";

/// Applies a command to a copy of the catalog, and fails as proposing it would.
pub(crate) fn simulate(copy: &mut State, command: &Command) -> Result<Outcome> {
    feature_version::check(copy, command)?;
    apply(copy, command).into_result()
}

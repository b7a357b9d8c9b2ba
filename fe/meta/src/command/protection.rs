//! The contents of the commands for verification and for restoring a global snapshot.

use super::{AccountChange, NewRepository};
use crate::account::{Role, User};
use crate::catalog::schedule::ScheduleSpec;
use crate::catalog::verify::{Checkpoint, VerifyResult, VerifySpec};
use coffer_proto::ids::JobId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifyChange {
    Create(VerifySpec),
    /// Records progress. The first checkpoint moves the job out of PENDING; an outdated one is ignored.
    Checkpoint {
        job: JobId,
        checkpoint: Checkpoint,
    },
    Finish {
        job: JobId,
        result: VerifyResult,
    },
}

/// What RESTORE GLOBAL SNAPSHOT adds and replaces. It is refused if one of the new names is taken.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct GlobalRestore {
    pub new_roles: BTreeMap<String, Role>,
    pub replaced_roles: BTreeMap<String, Role>,
    pub new_users: BTreeMap<String, User>,
    pub replaced_users: BTreeMap<String, User>,
    pub repositories: Vec<NewRepository>,
    pub schedules: Vec<RestoredSchedule>,
    /// Commands that drop the users and roles copied from another cluster whose originals no longer exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drops: Vec<AccountChange>,
}

/// A restored schedule. It is created in the paused state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredSchedule {
    pub id: String,
    /// The repository by name, since the same command may create the repository. Overrides the id in `spec`.
    pub repository: String,
    pub spec: ScheduleSpec,
}

impl GlobalRestore {
    /// Whether the restore adds, replaces or drops accounts that were copied from another cluster.
    pub(crate) fn has_copies(&self) -> bool {
        let users = self.new_users.values().chain(self.replaced_users.values()).map(|user| &user.copied_from);
        let roles = self.new_roles.values().chain(self.replaced_roles.values()).map(|role| &role.copied_from);
        users.chain(roles).any(Option::is_some) || !self.drops.is_empty()
    }
}

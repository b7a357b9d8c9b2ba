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
    /// Records progress. The first checkpoint ends PENDING; one behind the recorded checkpoint is ignored.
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
    /// Drops the copied users and roles whose originals are gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drops: Vec<AccountChange>,
}

/// A schedule to create paused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredSchedule {
    pub id: String,
    /// The repository's name, since the same command may create it. Overrides the id in `spec`.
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

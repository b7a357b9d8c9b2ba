//! RESTORE GLOBAL SNAPSHOT: adds accounts and definitions atomically, in one log entry.

use super::{account, cluster, copy, schedule, schedule_move};
use crate::account::User;
use crate::catalog::copy::COPY_TO;
use crate::catalog::schedule::ScheduleSpec;
use crate::command::{GlobalRestore, Outcome};
use crate::error::{Error, Result};
use crate::feature_version::LOSSES;
use crate::limits;
use crate::state::State;
use std::collections::BTreeMap;

pub(super) fn restore(state: &mut State, restore: &GlobalRestore, now_ms: u64) -> Result<Outcome> {
    let mut next = state.clone();
    for drop in &restore.drops {
        account::change(&mut next, drop)?;
    }
    check_new("role", &restore.new_roles, &next.roles)?;
    check_new("user", &restore.new_users, &next.users)?;
    next.roles.extend(restore.new_roles.clone().into_iter().chain(restore.replaced_roles.clone()));
    for (key, user) in restore.new_users.iter().chain(&restore.replaced_users) {
        // A replaced account keeps its id so that its sessions stay valid; one of them may be running this statement.
        let id = next.users.get(key).map(|old| old.id).unwrap_or_else(|| Some(next.take_id()));
        let roles = user.roles.iter().filter(|role| next.is_role(role)).cloned().collect();
        next.users.insert(key.clone(), User { id, roles, ..user.clone() });
    }
    if next.users.len() > limits::MAX_USERS || next.roles.len() > limits::MAX_ROLES {
        return Err(Error::limit(format!(
            "Cannot restore the global snapshot: a cluster has at most {} users and {} roles; drop some first",
            limits::MAX_USERS,
            limits::MAX_ROLES
        )));
    }
    for repository in &restore.repositories {
        cluster::create_repository(&mut next, repository)?;
    }
    for restored in &restore.schedules {
        let spec = ScheduleSpec { repository: next.repository(&restored.repository)?.id, ..restored.spec.clone() };
        schedule::insert(&mut next, &restored.id, &spec, now_ms)?.paused = true;
        // Its first repository cannot be restored.
        if next.rules >= LOSSES && spec.properties.get(COPY_TO) == Some(&restored.repository) {
            schedule_move::arrive(&mut next, &restored.id, spec.repository);
            copy::follow_schedule(&mut next, &restored.id, now_ms);
        }
    }
    *state = next;
    Ok(Outcome::Done)
}

fn check_new<T>(kind: &str, new: &BTreeMap<String, T>, existing: &BTreeMap<String, T>) -> Result<()> {
    match new.keys().find(|name| existing.contains_key(*name)) {
        None => Ok(()),
        Some(name) => Err(Error::conflict(format!(
            "Cannot restore the global snapshot: {kind} '{name}' was created meanwhile; run the statement again"
        ))),
    }
}

//! Lost tablets: those of which no replica is left. An ordinary restore job downloads their files into temporary
//! tablets, and `restore::rebuild` puts them in place. See `docs/design/replicas.md`.
//!
//! Modules, bottom to top: `detect`, `search`, `set_aside` | `plan`, `elsewhere` | `submit` | `automatic`.

pub(crate) mod automatic;
pub(crate) mod detect;
mod elsewhere;
mod plan;
mod search;
pub(crate) mod set_aside;
mod submit;
#[cfg(test)]
mod tests;

pub use submit::Step;

use crate::backup::submit::properties::{lower_keys, none_left, timeout};
use crate::context::Context;
use crate::repository::flush::flush;
use crate::repository::points;
use crate::restore::submit::properties::parse_bool;
use coffer_fe_meta::catalog::table::{FIRST_VERSION, Table};
use coffer_fe_meta::state::State;
use coffer_fe_sql::ast::RestoreLostTablets;
use coffer_proto::ids::{BackendId, DbId};
use coffer_stdx::{Error, Result};
use futures::FutureExt;
use plan::Remedy;
use std::collections::BTreeSet;
use submit::{ALLOW_EMPTY, Request};

/// RESTORE LOST TABLETS. Starts one job per database, and returns what happens to each table.
pub async fn restore(context: &Context, statement: &RestoreLostTablets) -> Result<Vec<Step>> {
    let mut left = lower_keys(&statement.properties);
    let timeout_s = timeout(left.remove("timeout"), context.config.job_timeout_s.get())?;
    let accepts = if parse_bool(ALLOW_EMPTY, left.remove(ALLOW_EMPTY))? { Remedy::Empty } else { Remedy::RollBack };
    none_left("restore", &left)?;
    let repository = context.meta.view(|state| state.repository(&statement.repository).cloned())?;
    let mut databases: Vec<DbId> = context.meta.view(|state| match &statement.database {
        Some(name) => state.database(name).map(|database| vec![database.id]),
        None => Ok(state.databases.keys().copied().collect()),
    })?;
    context.live_backends().await;
    detect::refresh_all(context, databases.clone()).await?;
    let state = context.meta.view(State::clone);
    let mut steps: Vec<Step> = databases.iter().flat_map(|db| awaited(context, &state, *db)).collect();
    databases.retain(|db| state.extensions().lost.tablets.contains_key(db));
    let mut jobs = Vec::new();
    if !databases.is_empty() {
        flush(context, repository.id, statement.database.as_deref()).await;
        let scope = points::own_databases(&state, databases.clone());
        let listing = points::list_in(context, &repository, &scope).boxed().await?;
        let request = Request {
            context,
            repository: repository.id,
            listing: &listing,
            accepts,
            timeout_s,
            elsewhere: Default::default(),
        };
        for db in databases {
            let planned = request.plan(db).boxed().await?;
            steps.extend(planned.steps);
            jobs.extend(planned.job);
        }
    }
    if statement.explain {
        return Ok(steps);
    }
    if let Some(first) = steps.first().filter(|_| steps.iter().all(|step| step.action == "SKIP")) {
        let Step { database, table, message, .. } = first;
        return Err(Error::conflict(format!("Cannot restore the lost tablets of table {database}.{table}. {message}")));
    }
    for job in jobs {
        submit::start(context, job).await?;
    }
    Ok(steps)
}

/// The tablets that cannot be read, but are not lost while their backends may return.
fn awaited(context: &Context, state: &State, db: DbId) -> Vec<Step> {
    let Some(database) = state.databases.get(&db).filter(|database| !state.is_transient(database)) else {
        return Vec::new();
    };
    let (lost, alive) = (state.extensions().lost.tablets.get(&db), |backend: &_| context.backends.alive(*backend));
    let step = |table: &Table| {
        let waiting = table.tablets().filter(|(partition, tablet)| {
            partition.visible_version > FIRST_VERSION
                && !tablet.replicas.iter().any(alive)
                && lost.is_none_or(|ids| !ids.contains(&tablet.id))
        });
        let waiting = Vec::from_iter(waiting);
        let backends = waiting.iter().flat_map(|(_, tablet)| &tablet.replicas).copied().collect();
        Some(Step {
            database: database.name.clone(),
            table: table.name.clone(),
            tablets: Some(waiting.len() as u64).filter(|count| *count > 0)?,
            action: "SKIP",
            message: advice(context, state, &backends),
            ..Step::default()
        })
    };
    database.tables.values().filter_map(step).collect()
}

/// What to do about tablets whose replicas are all on these unusable backends.
fn advice(context: &Context, state: &State, backends: &BTreeSet<BackendId>) -> String {
    if let Some(advice) =
        backends.iter().find_map(|id| context.backends.running_behind_bad_link(state.backends.get(id)?))
    {
        return advice;
    }
    let is_running = |id: &&BackendId| context.backends.status(**id).is_some_and(|status| status.alive);
    let cause = match backends.iter().find(is_running).and_then(|id| state.backends.get(id)) {
        Some(backend) => format!(
            "Backend {} is running, but its disks have failed. Mount them again, or replace them with empty ones and \
             restart the backend; then repeat the statement",
            backend.address()
        ),
        None => "Their backends are down and may return".to_owned(),
    };
    format!(
        "{cause}. The tablets count as lost after tablet_repair_delay_factor_second, or after ALTER SYSTEM DROPP BACKEND"
    )
}

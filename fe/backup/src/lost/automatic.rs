//! Rebuilds the lost tablets that a repository is proven to have exactly.

use super::plan::Remedy;
use super::submit::{self, Request};
use crate::context::Context;
use crate::repository::flush::flush;
use crate::repository::points;
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_fe_meta::catalog::lost_tablets::REBUILD_LOST_TABLETS;
use coffer_fe_meta::state::State;
use coffer_fe_raft::duty::{Duty, Plan};
use coffer_proto::ids::DbId;
use coffer_stdx::Result;
use futures::FutureExt;
use std::time::Duration;

/// The wait before the repositories are searched again for the same tablets.
const SEARCH_INTERVAL: Duration = Duration::from_secs(300);
const MAX_SEARCHES: usize = 2;

#[derive(Clone)]
pub(crate) struct Rebuilds(pub(crate) Context);

/// A database, and the number of its lost tablets.
type Key = (DbId, usize);

impl Duty for Rebuilds {
    type Key = Key;

    fn plan(&mut self, state: &State, plan: &mut Plan<'_, Key>) {
        if state.extensions().global_variables.get(REBUILD_LOST_TABLETS).is_some_and(|value| value == "0") {
            return;
        }
        for (db, tablets) in state.extensions().lost.tablets.iter() {
            let key = (*db, tablets.len());
            if plan.has_waited(&key, SEARCH_INTERVAL)
                && state.running_job(*db).is_none()
                && !state.found_wrong_rows(*db)
                && plan.running().count() < MAX_SEARCHES
                && plan.running().all(|(other, _)| other != db)
            {
                plan.start(key);
            }
        }
    }

    async fn run(self, (db, _): Key, _: u64) -> Result<()> {
        let (context, state) = (&self.0, self.0.meta.view(State::clone));
        let (Some(database), mut outcome) = (state.databases.get(&db), Ok(())) else { return Ok(()) };
        for repository in state.repositories.values().filter(|repository| may_have(&state, repository, db)) {
            match rebuild(context, repository, db, &database.name).boxed().await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }
}

/// Whether this cluster has backed up or copied the database to `repository`.
fn may_have(state: &State, repository: &Repository, db: DbId) -> bool {
    let mut copies = state.extensions().schedule_copies.values();
    state.backup_history.get(&db).is_some_and(|history| !history.in_repository(repository).is_empty())
        || copies.any(|copies| copies.target == repository.name && copies.newest.contains_key(&db))
}

/// Returns whether it has started a job.
async fn rebuild(context: &Context, repository: &Repository, db: DbId, name: &str) -> Result<bool> {
    flush(context, repository.id, Some(name)).await;
    let listing = points::list(context, repository, Some(name)).await?;
    let timeout_s = context.config.job_timeout_s.get();
    let request = Request {
        context,
        repository: repository.id,
        listing: &listing,
        accepts: Remedy::Rebuild,
        timeout_s,
        elsewhere: Default::default(),
    };
    let planned = request.plan(db).await?;
    let Some(job) = planned.job.filter(|_| !planned.is_suspect) else { return Ok(false) };
    submit::start(context, job).await.map(|()| true)
}

//! Each database's recovery window, for callers that poll. A listing of a large repository outlasts them, so it is cached.

use super::points::{self, Listing};
use crate::context::Context;
pub use crate::repository_state::windows::{Window, Windows};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_proto::ids::DbId;
use coffer_repo::points::Condition;
use coffer_repo::view::Scope;
use futures::FutureExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A result is reused for this long per database in it, so that polling costs the same for a site of any size.
const REUSE_PER_DATABASE: Duration = Duration::from_millis(500);

/// Starts a listing if one is due, and waits for it for `patience`, or for `first_patience` if there is no earlier result.
pub async fn recent(
    context: &Context,
    repository: &Repository,
    patience: Duration,
    first_patience: Duration,
) -> Option<Arc<Windows>> {
    let shared = context.state_of(repository.id);
    let mut latest = shared.windows.latest.subscribe();
    let known = latest.borrow_and_update().clone();
    let lifetime = |one: &Windows| REUSE_PER_DATABASE * one.by_database.as_ref().map_or(0, BTreeMap::len) as u32;
    if known.as_ref().is_some_and(|one| one.read_at.elapsed() < lifetime(one)) {
        return known;
    }
    if let Ok(reading) = Arc::clone(&shared.windows.reading).try_lock_owned() {
        let (context, repository) = (context.clone(), repository.clone());
        tokio::spawn(async move {
            let (read_at, scope) = (Instant::now(), Scope::ALL.best_at(u64::MAX));
            let by_database =
                points::list_in(&context, &repository, &scope).boxed().await.map(|listing| summarize(&listing));
            shared.windows.latest.send_replace(Some(Arc::new(Windows { read_at, by_database })));
            drop(reading);
        });
    }
    // After a timeout, the listing continues for the next caller.
    let _ = tokio::time::timeout(if known.is_some() { patience } else { first_patience }, latest.changed()).await;
    latest.borrow().clone()
}

fn summarize(Listing { points, state, .. }: &Listing) -> BTreeMap<DbId, Window> {
    let window = |db: &DbId| {
        let earlier =
            state.extensions().recovered.get(db).and_then(|from| points.database(&from.cluster_id, from.database_id));
        let all = earlier.into_iter().chain(points.database(&state.cluster_id, db.0)).flat_map(|one| one.points());
        let usable = Vec::from_iter(all.filter(|point| point.condition() == Condition::Restorable));
        let mut ranges =
            Vec::from_iter(usable.iter().filter(|point| point.is_range()).map(|point| (point.end_ms, point.start_ms)));
        ranges.sort_unstable();
        // A rename ends one range and begins the next.
        let joined = ranges
            .into_iter()
            .rev()
            .reduce(|later, one| if one.0 + 1 >= later.1 { (later.0, later.1.min(one.1)) } else { later });
        Some((
            *db,
            Window {
                oldest_ms: usable.iter().map(|point| point.start_ms).min()?,
                continuous_ms: joined.map(|range| range.1),
            },
        ))
    };
    state.databases.keys().filter_map(window).collect()
}

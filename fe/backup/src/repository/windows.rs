//! Each database's recovery window, for callers that poll. A listing of a large repository outlasts them, so it is cached.

use super::points::{self, Listing};
use crate::context::Context;
pub use crate::repository_state::windows::{Window, Windows};
use coffer_fe_meta::catalog::cluster::Repository;
use coffer_proto::ids::DbId;
use coffer_repo::points::{Condition, DatabasePoints};
use coffer_repo::view::Scope;
use coffer_stdx::time::Lag;
use futures::FutureExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Starts a listing if one is due, and waits for it for `first_patience`. If it has not ended by then, a recent result
/// stands in; `None` if there is none. The wait is only `patience` if such a result took longer than `first_patience`.
pub async fn recent(
    context: &Context,
    repository: &Repository,
    patience: Duration,
    first_patience: Duration,
) -> Option<Arc<Windows>> {
    let shared = context.state_of(repository.id);
    let (context, repository) = (context.clone(), repository.clone());
    let list = async move {
        let scope = Scope::ALL.best_at(u64::MAX);
        points::list_in(&context, &repository, &scope).boxed().await.map(|listing| summarize(&listing))
    };
    shared.windows.recent(list, patience, first_patience).await
}

fn summarize(Listing { points, state, .. }: &Listing) -> BTreeMap<DbId, Window> {
    let own_lags = state.history.clock().repository_lags();
    let window = |db: &DbId| {
        let earlier =
            state.extensions().recovered.get(db).and_then(|from| points.database(&from.cluster_id, from.database_id));
        let databases = earlier.into_iter().chain(points.database(&state.cluster_id, db.0));
        let (all, lags) =
            (databases.clone().flat_map(DatabasePoints::points), databases.flat_map(DatabasePoints::lags));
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
                continuous_ms: joined.map(|range| latest_true_time(lags.chain(&own_lags), range.1)),
            },
        ))
    };
    state.databases.keys().filter_map(window).collect()
}

/// A clock that was behind makes an archive look older than it is.
fn latest_true_time<'a>(lags: impl Iterator<Item = &'a Lag>, dated_ms: u64) -> u64 {
    let covering = lags.filter(|lag| lag.start_ms <= dated_ms);
    covering.map(|lag| dated_ms.saturating_add(lag.early_ms).min(lag.end_ms)).fold(dated_ms, u64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_that_began_under_a_clock_that_was_behind_counts_from_the_latest_possible_time() {
        let lags = [Lag::early(100, 200, 30), Lag::late(0, 300, 90)];
        assert_eq!([99, 100, 190, 250].map(|ms| latest_true_time(lags.iter(), ms)), [99, 130, 200, 250]);
    }
}

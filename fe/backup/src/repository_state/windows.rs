//! The cached result of [`crate::repository::windows`].

use coffer_proto::ids::DbId;
use coffer_stdx::Result;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// A result is reused for this long per database in it, so that polling costs the same for a site of any size.
const REUSE_PER_DATABASE: Duration = Duration::from_millis(500);
/// The least time for which a result stands in for a listing that has not ended.
const MIN_STAND_IN: Duration = Duration::from_secs(60);

/// How far back a database can be restored from one repository, in Unix milliseconds.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Window {
    pub oldest_ms: u64,
    /// The start of its newest range of continuous backup.
    pub continuous_ms: Option<u64>,
}

#[derive(Debug)]
#[non_exhaustive]
pub struct Windows {
    /// When the listing began.
    pub read_at: Instant,
    pub by_database: Result<BTreeMap<DbId, Window>>,
    ended_at: Instant,
}

impl Windows {
    fn reuse_period(&self) -> Duration {
        REUSE_PER_DATABASE * self.by_database.as_ref().map_or(0, BTreeMap::len) as u32
    }

    /// Without this allowance, a repository whose listing outlasts every caller's wait would never have a result.
    fn may_stand_in(&self, asked_at: Instant) -> bool {
        asked_at.duration_since(self.ended_at) < MIN_STAND_IN.max(2 * self.reuse_period())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    latest: watch::Sender<Option<Arc<Windows>>>,
    /// Held while the repository is listed.
    reading: Arc<Mutex<()>>,
}

impl Cache {
    /// Implements [`crate::repository::windows::recent`]. `list` is polled only if a listing is due and none is running.
    pub(crate) async fn recent(
        &self,
        list: impl Future<Output = Result<BTreeMap<DbId, Window>>> + Send + 'static,
        patience: Duration,
        first_patience: Duration,
    ) -> Option<Arc<Windows>> {
        let (asked_at, mut latest) = (Instant::now(), self.latest.subscribe());
        let known = latest.borrow_and_update().clone().filter(|one| one.may_stand_in(asked_at));
        if known.as_ref().is_some_and(|one| one.read_at.elapsed() < one.reuse_period()) {
            return known;
        }
        if let Ok(reading) = Arc::clone(&self.reading).try_lock_owned() {
            let sender = self.latest.clone();
            tokio::spawn(async move {
                let (read_at, by_database) = (Instant::now(), list.await);
                sender.send_modify(|latest| {
                    *latest = Some(Arc::new(Windows { read_at, by_database, ended_at: Instant::now() }));
                    // A caller that sees this result must be able to start the next listing.
                    drop(reading);
                });
            });
        }
        let is_too_slow = known.is_some_and(|one| one.ended_at - one.read_at > first_patience);
        // After a timeout, the listing continues for the next caller.
        let _ = tokio::time::timeout(if is_too_slow { patience } else { first_patience }, latest.changed()).await;
        latest.borrow().clone().filter(|one| one.may_stand_in(asked_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    const SECOND: Duration = Duration::from_secs(1);

    /// Asks about a repository whose listing takes `seconds`, and finds `oldest_ms` for each of `databases`.
    async fn ask(cache: &Cache, databases: u64, seconds: u32, oldest_ms: u64) -> Option<u64> {
        let list = async move {
            sleep(seconds * SECOND).await;
            Ok((0..databases).map(|db| (DbId(db), Window { oldest_ms, continuous_ms: None })).collect())
        };
        let found = cache.recent(list, SECOND, 25 * SECOND).await?;
        Some(found.by_database.as_ref().unwrap()[&DbId(0)].oldest_ms)
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_for_the_listing_that_is_due() {
        let cache = Cache::default();
        assert_eq!(ask(&cache, 1, 5, 1).await, Some(1));
        assert_eq!(ask(&cache, 1, 5, 2).await, Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_result_does_not_stand_in_for_a_listing_that_hangs() {
        let cache = Cache::default();
        assert_eq!(ask(&cache, 1, 0, 1).await, Some(1));
        sleep(75 * SECOND).await;
        assert_eq!(ask(&cache, 1, 3_600, 2).await, None);
        assert_eq!(ask(&cache, 1, 0, 3).await, None, "only one listing runs at a time");
    }

    #[tokio::test(start_paused = true)]
    async fn a_listing_that_outlasts_its_caller_serves_the_next_one() {
        let cache = Cache::default();
        assert_eq!(ask(&cache, 1, 40, 1).await, None);
        sleep(60 * SECOND).await;
        let asked_at = Instant::now();
        assert_eq!((ask(&cache, 1, 40, 2).await, asked_at.elapsed()), (Some(1), SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_site_is_listed_less_often() {
        let cache = Cache::default();
        assert_eq!(ask(&cache, 1_000, 1, 1).await, Some(1));
        sleep(400 * SECOND).await;
        assert_eq!(ask(&cache, 1_000, 1, 2).await, Some(1));
        sleep(100 * SECOND).await;
        assert_eq!(ask(&cache, 1_000, 1, 3).await, Some(3));
    }
}

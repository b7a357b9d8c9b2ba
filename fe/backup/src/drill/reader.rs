//! Runs the queries of one batch, and repeats those that fail in an outage, such as the restart of a backend.

use crate::job::retry_policy::is_transient;
use coffer_stdx::Result;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Runs a query with all privileges, and returns its one row of whole numbers.
pub type Query = Arc<dyn Fn(String) -> BoxFuture<'static, Result<Vec<u64>>> + Send + Sync>;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Reader {
    query: Query,
    /// How much longer all queries may wait in total. Then the batch fails, and the job reports why.
    time_left: Duration,
}

impl Reader {
    pub(super) fn new(query: &Query, max_wait: Duration) -> Reader {
        Reader { query: Arc::clone(query), time_left: max_wait }
    }

    pub(super) async fn query(&mut self, sql: String) -> Result<Vec<u64>> {
        let mut outcome = (self.query)(sql.clone()).await;
        while let Err(error) = &outcome
            && is_transient(error.kind())
            && !self.time_left.is_zero()
        {
            tracing::info!(%error, "a drill's query failed and will be repeated");
            let begun = Instant::now();
            sleep(RETRY_INTERVAL).await;
            outcome = (self.query)(sql.clone()).await;
            let waited = if outcome.is_err() { begun.elapsed() } else { RETRY_INTERVAL };
            self.time_left = self.time_left.saturating_sub(waited);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::{Error, ErrorKind};
    use futures::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_only_for_outages_and_its_queries_share_one_limit() {
        for (kind, lasts_s, is_answered, takes_s) in [
            (ErrorKind::Unavailable, 60, true, 60),
            (ErrorKind::Cancelled, 60, true, 60),
            (ErrorKind::Timeout, 9_000, false, 300),
            (ErrorKind::Corrupt, 60, false, 0),
            (ErrorKind::Conflict, 60, false, 0),
        ] {
            let begun = Instant::now();
            let answer =
                move || if begun.elapsed().as_secs() < lasts_s { Err(Error::new(kind, "no")) } else { Ok(vec![7]) };
            let query: Query = Arc::new(move |_| std::future::ready(answer()).boxed());
            let mut reader = Reader::new(&query, Duration::from_secs(300));
            for _ in 0..3 {
                assert_eq!(reader.query(String::new()).await.is_ok(), is_answered, "{kind}");
            }
            assert_eq!(begun.elapsed().as_secs(), takes_s, "{kind}");
        }
    }
}

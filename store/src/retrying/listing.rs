//! A listing that resumes after a failure, such as the death of its broker.
//!
//! The listing is restarted, possibly on another broker, and entries already yielded are skipped. The listing order is
//! not guaranteed, so yielded entries are tracked by hash, up to a limit. A longer listing cannot resume.

use coffer_stdx::{Result, retry};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Maximum number of yielded entries tracked, at 16 bytes each.
const MAX_TRACKED_ENTRIES: usize = 1 << 18;

type Entries<T> = BoxStream<'static, Result<T>>;

struct Listing<T, F> {
    list: F,
    path: fn(&T) -> &str,
    entries: Entries<T>,
    yielded: HashSet<u128>,
    /// Whether this attempt yielded a new entry. Without progress, an error is final.
    made_progress: bool,
}

/// Yields the entries of `list`, restarting it after transient errors and deduplicating by `path`.
pub(super) async fn resumable<T, F>(list: F, path: fn(&T) -> &str) -> Result<Entries<T>>
where
    T: Send + 'static,
    F: Fn() -> BoxFuture<'static, Result<Entries<T>>> + Send + 'static,
{
    let entries = list().await?;
    let listing = Listing { list, path, entries, yielded: HashSet::new(), made_progress: false };
    Ok(stream::try_unfold(listing, Listing::next).boxed())
}

impl<T, F: Fn() -> BoxFuture<'static, Result<Entries<T>>>> Listing<T, F> {
    async fn next(mut self) -> Result<Option<(T, Listing<T, F>)>> {
        loop {
            match self.entries.try_next().await {
                Ok(None) => return Ok(None),
                Ok(Some(entry)) => {
                    if self.yielded.len() > MAX_TRACKED_ENTRIES || self.yielded.insert(hash((self.path)(&entry))) {
                        self.made_progress = true;
                        return Ok(Some((entry, self)));
                    }
                    // The caller does not see a repeated entry, but its deadline must.
                    coffer_stdx::progress::report();
                }
                Err(error)
                    if !self.made_progress
                        || self.yielded.len() > MAX_TRACKED_ENTRIES
                        || !error.kind().is_transient() =>
                {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(given = self.yielded.len(), %error, "listing interrupted; restarting");
                    retry::note(&error);
                    self.entries = (self.list)().await?;
                    self.made_progress = false;
                }
            }
        }
    }
}

/// A 128-bit hash, wide enough that paths in one listing do not collide.
fn hash(path: &str) -> u128 {
    let half = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, path).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    half(0) << 64 | half(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_stdx::{Error, ErrorKind};
    use futures::FutureExt;
    use std::sync::Mutex;

    /// Collects a resumable listing whose successive attempts return `listings`.
    async fn listed(listings: Vec<Vec<Result<&'static str>>>) -> Result<Vec<&'static str>> {
        let rest = Mutex::new(listings.into_iter());
        let list = move || {
            let entries = rest.lock().unwrap().next().unwrap();
            async move { Ok(stream::iter(entries).boxed()) }.boxed()
        };
        resumable(list, |name: &&'static str| name).await?.try_collect().await
    }

    #[tokio::test]
    async fn every_entry_is_yielded_once_regardless_of_order() {
        let gone = || Err(Error::unavailable("the broker died"));
        let all = listed(vec![vec![Ok("a"), Ok("b"), gone()], vec![Ok("c"), Ok("b"), gone()], vec![Ok("d"), Ok("a")]]);
        assert_eq!(all.await.unwrap(), ["a", "b", "c", "d"]);
        // An attempt that yields nothing new is not restarted.
        for listings in [vec![vec![gone()]], vec![vec![Ok("a"), gone()], vec![Ok("a"), gone()]]] {
            assert_eq!(listed(listings).await.unwrap_err().kind(), ErrorKind::Unavailable);
        }
        let denied = listed(vec![vec![Ok("a"), Err(Error::denied("no"))]]).await;
        assert_eq!(denied.unwrap_err().kind(), ErrorKind::Denied);
    }
}

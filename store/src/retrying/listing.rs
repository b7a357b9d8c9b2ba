//! A listing that goes on when it breaks off, as it does when the broker dies that gives it.
//!
//! It is begun again, perhaps elsewhere, and entries that were given before are passed over. Listings have no order that
//! all stores keep, so these are remembered, by a hash each and up to a number; a longer listing that breaks off fails.

use coffer_stdx::{Result, retry};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Entries that are remembered, 16 bytes each.
const REMEMBERED: usize = 1 << 18;

type Entries<T> = BoxStream<'static, Result<T>>;

struct Listing<T, F> {
    list: F,
    path: fn(&T) -> &str,
    entries: Entries<T>,
    given: HashSet<u128>,
    /// Whether something was given since it was begun: else it breaks off for good.
    moved: bool,
}

/// What `list` gives, each entry once, by its `path`.
pub(super) async fn patient<T, F>(list: F, path: fn(&T) -> &str) -> Result<Entries<T>>
where
    T: Send + 'static,
    F: Fn() -> BoxFuture<'static, Result<Entries<T>>> + Send + 'static,
{
    let entries = list().await?;
    let listing = Listing { list, path, entries, given: HashSet::new(), moved: false };
    Ok(stream::try_unfold(listing, Listing::next).boxed())
}

impl<T, F: Fn() -> BoxFuture<'static, Result<Entries<T>>>> Listing<T, F> {
    async fn next(mut self) -> Result<Option<(T, Listing<T, F>)>> {
        loop {
            match self.entries.try_next().await {
                Ok(None) => return Ok(None),
                Ok(Some(entry)) => {
                    if self.given.len() > REMEMBERED || self.given.insert(hash((self.path)(&entry))) {
                        self.moved = true;
                        return Ok(Some((entry, self)));
                    }
                }
                Err(error) if !self.moved || self.given.len() > REMEMBERED || !error.kind().is_transient() => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(given = self.given.len(), %error, "listing interrupted; restarting");
                    retry::note(&error);
                    self.entries = (self.list)().await?;
                    self.moved = false;
                }
            }
        }
    }
}

/// So long that no two names of a listing have the same.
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

    /// A store whose listings are these, one after the other.
    async fn listed(listings: Vec<Vec<Result<&'static str>>>) -> Result<Vec<&'static str>> {
        let rest = Mutex::new(listings.into_iter());
        let list = move || {
            let entries = rest.lock().unwrap().next().unwrap();
            async move { Ok(stream::iter(entries).boxed()) }.boxed()
        };
        patient(list, |name: &&'static str| name).await?.try_collect().await
    }

    #[tokio::test]
    async fn every_entry_comes_once_in_whatever_order() {
        let gone = || Err(Error::unavailable("the broker died"));
        let all = listed(vec![vec![Ok("a"), Ok("b"), gone()], vec![Ok("c"), Ok("b"), gone()], vec![Ok("d"), Ok("a")]]);
        assert_eq!(all.await.unwrap(), ["a", "b", "c", "d"]);
        // Nothing new came since the last break: it is not begun once more.
        for listings in [vec![vec![gone()]], vec![vec![Ok("a"), gone()], vec![Ok("a"), gone()]]] {
            assert_eq!(listed(listings).await.unwrap_err().kind(), ErrorKind::Unavailable);
        }
        let denied = listed(vec![vec![Ok("a"), Err(Error::denied("no"))]]).await;
        assert_eq!(denied.unwrap_err().kind(), ErrorKind::Denied);
    }
}

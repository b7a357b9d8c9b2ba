//! State shared by all requests, and the context of one authenticated request.

use crate::cluster::{Cluster, Identity, Outcome, Table};
use crate::fields::Fields;
use crate::sessions::{Notice, Sessions};
use crate::snapshots::{self, Snapshot};
use crate::sql;
use coffer_stdx::{Error, Result};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum repositories whose snapshot listing is cached for paging.
const MAX_LISTINGS: usize = 4;
const LISTING_LIFETIME: Duration = Duration::from_secs(300);
/// How long a page waits for a repository's size.
const SIZE_TIMEOUT: Duration = Duration::from_secs(10);

/// How the frontend's HTTP listener is set up.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The listener's port. It is part of the cookie's name, because browsers share cookies between a host's ports.
    pub port: u16,
    /// Whether cookies are restricted to HTTPS.
    pub https: bool,
}

pub(crate) struct Listing {
    repository_id: String,
    read: Instant,
    pub(crate) snapshots: Vec<Snapshot>,
    /// The size of all objects in the repository; `None` if they could not be listed in time.
    pub(crate) stored_bytes: Option<u64>,
}

pub(crate) struct Console {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) options: Options,
    sessions: Mutex<Sessions>,
    listings: Mutex<VecDeque<Arc<Listing>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Console {
    pub(crate) fn new(cluster: Arc<dyn Cluster>, options: Options) -> Console {
        Console { cluster, options, sessions: Mutex::default(), listings: Mutex::default() }
    }

    pub(crate) fn sessions(&self) -> MutexGuard<'_, Sessions> {
        lock(&self.sessions)
    }
}

/// An authenticated request. If it is a POST, it has passed the CSRF checks.
pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    pub(crate) token: String,
    pub(crate) who: Identity,
    pub(crate) csrf: String,
    /// The query of a GET, or the form of a POST.
    pub(crate) fields: Fields,
    pub(crate) notice: Option<Notice>,
}

impl Visit {
    pub(crate) async fn read(&self, sql: &str) -> Result<Table> {
        self.console.cluster.read(&self.who, sql).await
    }

    /// Runs a statement in its own task, so that it completes and is audited even if the browser disconnects.
    pub(crate) async fn execute(&self, sql: &str) -> Result<Outcome> {
        let (cluster, who, sql) = (Arc::clone(&self.console.cluster), self.who.clone(), sql.to_owned());
        let ended = tokio::spawn(async move { cluster.execute(&who, &sql).await }).await;
        ended.map_err(|error| Error::bug(format!("the statement ended early: {error}")))?
    }

    pub(crate) fn leave_notice(&self, notice: Notice) {
        if let Some(session) = self.console.sessions().find(&self.token, Instant::now()) {
            session.notice = Some(notice);
        }
    }

    /// A repository's snapshots, cached if `reuse` is set, because a large repository is slow to list. The cache
    /// bypasses no privilege check: `id` comes from SHOW REPOSITORIES, which needs the same privilege as SHOW SNAPSHOT.
    pub(crate) async fn listing(&self, id: &str, name: &str, reuse: bool) -> Result<Arc<Listing>> {
        let usable =
            |listing: &&Arc<Listing>| reuse && listing.repository_id == id && listing.read.elapsed() < LISTING_LIFETIME;
        if let Some(listing) = lock(&self.console.listings).iter().find(usable) {
            return Ok(Arc::clone(listing));
        }
        let measure = async {
            let size = tokio::time::timeout(SIZE_TIMEOUT, self.read(&sql::repository_size(name))).await;
            Ok(size.ok().and_then(Result::ok).and_then(|table| table.rows().next()?.number("Bytes")))
        };
        let list = sql::snapshots(name);
        let (table, stored_bytes) = tokio::try_join!(self.read(&list), measure)?;
        let snapshots = snapshots::parse(&table);
        let listing = Arc::new(Listing { repository_id: id.to_owned(), read: Instant::now(), snapshots, stored_bytes });
        let mut listings = lock(&self.console.listings);
        listings.retain(|listing| listing.repository_id != id);
        listings.truncate(MAX_LISTINGS - 1);
        listings.push_front(Arc::clone(&listing));
        Ok(listing)
    }
}

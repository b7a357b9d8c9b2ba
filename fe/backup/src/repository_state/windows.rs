//! The cached result of [`crate::repository::windows`].

use coffer_proto::ids::DbId;
use coffer_stdx::Result;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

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
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    pub(crate) latest: watch::Sender<Option<Arc<Windows>>>,
    /// Held while the repository is listed.
    pub(crate) reading: Arc<Mutex<()>>,
}

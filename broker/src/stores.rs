//! A cache of open stores, so that small requests do not each set up a connection.
//!
//! The key is the whole storage description including credentials, so two clients share a store only if they know the
//! same secret. For HDFS the key also covers the Hadoop configuration files, so an edit applies from the next request.
//! Idle stores are dropped, and the least recently used one is evicted when the cache is full.

use crate::limits::OPEN_STORES;
use crate::metrics::Metrics;
use coffer_proto::v1::StorageSpec;
use coffer_stdx::{Error, Result};
use coffer_store::hdfs::{Stamp, stamp};
use coffer_store::memory::MemoryStore;
use coffer_store::null::NullStore;
use coffer_store::{Budget, LocalAccess, Store, open_nonblocking, open_nonblocking_with_budget};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The cache key: location, properties, the Hadoop configuration files' times and sizes, and the client's timeout.
type Key = (String, BTreeMap<String, String>, Stamp, u32);

pub struct Stores {
    access: LocalAccess,
    allow_null: bool,
    parts: Budget,
    metrics: Metrics,
    open: Mutex<BTreeMap<Key, Entry>>,
}

struct Entry {
    store: Arc<dyn Store>,
    used: Instant,
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Print only the number of entries, because the cache keys contain credentials.
        f.debug_struct("Stores").field("open", &self.open().len()).finish()
    }
}

impl Stores {
    /// Creates an empty cache. `parts` is the memory budget for upload parts.
    pub fn new(access: LocalAccess, allow_null: bool, parts: Budget, metrics: Metrics) -> Stores {
        Stores { access, allow_null, parts, metrics, open: Mutex::default() }
    }

    pub async fn get(&self, spec: Option<StorageSpec>, now: Instant) -> Result<Arc<dyn Store>> {
        let spec = spec.ok_or_else(|| Error::invalid("the request names no storage"))?;
        let properties = spec.properties.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
        let conf_dir = self.access.conf_dir.as_deref().filter(|_| spec.location.starts_with("hdfs:"));
        // Leave the timeout out of an in-memory store's key: all clients must share the instance that holds the data.
        let patience_ms = if spec.location.starts_with("memory:") { 0 } else { spec.patience_ms };
        let key = (spec.location.clone(), properties, conf_dir.map(stamp).unwrap_or_default(), patience_ms);
        if let Some(entry) = self.open().get_mut(&key) {
            entry.used = now;
            return Ok(Arc::clone(&entry.store));
        }
        // Open outside the lock, because opening may block on file I/O. Concurrent opens create equivalent stores.
        let store = self.connect(spec).await?;
        let mut open = self.open();
        if open.len() >= OPEN_STORES {
            let oldest = open.iter().min_by_key(|(_, entry)| entry.used).map(|(key, _)| key.clone());
            oldest.and_then(|key| open.remove(&key));
        }
        open.insert(key, Entry { store: Arc::clone(&store), used: now });
        self.metrics.stores.set(open.len() as i64);
        Ok(store)
    }

    /// Drops the stores that have been unused for `idle` at time `now`.
    pub fn sweep(&self, now: Instant, idle: Duration) {
        let mut open = self.open();
        open.retain(|_, entry| now.saturating_duration_since(entry.used) < idle);
        self.metrics.stores.set(open.len() as i64);
    }

    async fn connect(&self, spec: StorageSpec) -> Result<Arc<dyn Store>> {
        if self.allow_null && spec.location.starts_with("null://") {
            return Ok(Arc::new(NullStore));
        }
        // In-memory stores are for tests. Their objects are lost when the idle store is dropped.
        if self.allow_null && spec.location.starts_with("memory://") {
            return Ok(Arc::new(MemoryStore::new()));
        }
        // A broker never forwards to another broker, and rate limits apply per request, not per store.
        let spec = StorageSpec { brokers: Vec::new(), limit: None, ..spec };
        match spec.patience_ms {
            0 => open_nonblocking_with_budget(&spec, &self.access, &self.parts).await,
            // A SQL statement's writes fit in their stream's memory, so skip the upload part budget that jobs use.
            _ => open_nonblocking(&spec, &self.access).await,
        }
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<Key, Entry>> {
        // No code panics while it holds the lock.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stores(allow_null: bool) -> Stores {
        Stores::new(LocalAccess::default(), allow_null, Budget::new(1 << 20), Metrics::new().unwrap())
    }

    fn spec(location: &str, secret: &str) -> Option<StorageSpec> {
        let properties = [("secret".to_owned(), secret.to_owned())].into();
        Some(StorageSpec {
            location: location.to_owned(),
            properties,
            brokers: vec!["elsewhere:1".to_owned()],
            ..StorageSpec::default()
        })
    }

    #[tokio::test]
    async fn equal_specs_share_a_store_until_it_is_idle() {
        let stores = stores(true);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let first = stores.get(spec("null://", "a"), at(0)).await.unwrap();
        assert!(Arc::ptr_eq(&first, &stores.get(spec("null://", "a"), at(50)).await.unwrap()));
        assert!(!Arc::ptr_eq(&first, &stores.get(spec("null://", "b"), at(10)).await.unwrap()));
        stores.sweep(at(70), Duration::from_secs(60));
        assert_eq!(stores.open().len(), 1);
        assert!(Arc::ptr_eq(&first, &stores.get(spec("null://", "a"), at(70)).await.unwrap()));
    }

    #[tokio::test]
    async fn the_number_of_open_stores_is_bounded() {
        let stores = stores(true);
        let start = Instant::now();
        for at in 0..OPEN_STORES as u64 + 5 {
            stores.get(spec(&format!("null://{at}"), ""), start + Duration::from_secs(at)).await.unwrap();
        }
        assert_eq!(stores.open().len(), OPEN_STORES);
        assert!(stores.open().keys().all(|(location, ..)| location != "null://0"));
    }

    #[tokio::test]
    async fn null_locations_need_the_option_and_requests_need_a_storage() {
        assert!(
            stores(false).get(spec("null://", ""), Instant::now()).await.unwrap_err().message().contains("allow_null")
        );
        assert!(stores(false).get(None, Instant::now()).await.is_err());
    }
}

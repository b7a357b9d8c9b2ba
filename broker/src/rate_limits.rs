//! The broker's rate limits: one overall limit, and one per repository.
//!
//! Repository limits arrive with requests and, for streams already running, with the leader's pings. The overall limit
//! is the lowest of the configured one and those set by the clusters that use the broker.

pub use crate::compat::in_rate_limits::*;
use coffer_proto::v1::{LimitInUse, PingRequest, RateLimit};
use coffer_store::rate::{Limits, Pair};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Maximum number of clusters whose limits are tracked. A broker normally serves only a few.
const MAX_CLUSTERS: usize = 64;

#[derive(Debug, Default)]
pub struct BrokerLimits {
    configured: Mutex<(u64, u64)>,
    overall: Arc<Pair>,
    cluster_limits: Mutex<BTreeMap<String, RateLimit>>,
    repositories: Limits,
}

impl BrokerLimits {
    /// Creates the limits from the configured overall rates, in bytes per second; 0 means unlimited.
    pub fn new(upload: u64, download: u64) -> BrokerLimits {
        let pace = BrokerLimits::default();
        pace.configure(upload, download);
        pace
    }

    pub fn configure(&self, upload: u64, download: u64) {
        // Ignore lock poisoning: no code panics while holding these locks.
        let said = self.cluster_limits.lock().unwrap_or_else(PoisonError::into_inner);
        *self.configured.lock().unwrap_or_else(PoisonError::into_inner) = (upload, download);
        self.update_overall(&said);
    }

    /// Applies the limits carried by a leader's ping.
    pub fn apply_ping(&self, ping: &PingRequest) {
        for limit in &ping.limits {
            self.repositories.learn(limit);
        }
        let Some(own) = &ping.own else { return };
        let mut said = self.cluster_limits.lock().unwrap_or_else(PoisonError::into_inner);
        let known = said.get(&own.key);
        if known.is_some_and(|known| known.version >= own.version) || (known.is_none() && said.len() >= MAX_CLUSTERS) {
            return;
        }
        said.insert(own.key.clone(), own.clone());
        self.update_overall(&said);
    }

    /// Sets the overall limit to the lowest of the configured and cluster-set limits.
    fn update_overall(&self, said: &BTreeMap<String, RateLimit>) {
        let configured = *self.configured.lock().unwrap_or_else(PoisonError::into_inner);
        let smallest = |configured, of: fn(&RateLimit) -> u64| {
            let all = said.values().map(of).chain([configured]);
            all.filter(|limit| *limit > 0).min().unwrap_or(0)
        };
        let upload = smallest(configured.0, |limit| limit.upload_bytes_per_second);
        let download = smallest(configured.1, |limit| limit.download_bytes_per_second);
        if (self.overall.upload.per_second(), self.overall.download.per_second()) != (upload, download) {
            tracing::info!(upload, download, "limit of this broker, bytes per second");
            self.overall.set(upload, download);
        }
    }

    /// The repository limits with recent traffic, reported so that the leader gives active brokers more of each limit.
    pub fn in_use(&self) -> Vec<LimitInUse> {
        self.repositories.in_use()
    }

    /// The limits that apply to a request: its repository's, if any, and the overall limit.
    pub fn of(&self, repository: Option<&RateLimit>) -> Vec<Arc<Pair>> {
        let repository = repository.map(|limit| self.repositories.learn(limit));
        repository.into_iter().chain([Arc::clone(&self.overall)]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ping(cluster: &str, version: u64, upload: u64) -> PingRequest {
        let own = RateLimit {
            key: cluster.to_owned(),
            version,
            upload_bytes_per_second: upload,
            download_bytes_per_second: 0,
        };
        PingRequest { own: Some(own), ..PingRequest::default() }
    }

    #[test]
    fn the_lowest_configured_or_cluster_limit_applies() {
        let pace = BrokerLimits::new(100, 0);
        let now = || (pace.overall.upload.per_second(), pace.overall.download.per_second());
        assert_eq!(now(), (100, 0));
        for (said, holds) in [
            (ping("a", 1, 70), 70),
            (ping("b", 1, 50), 50),
            (ping("b", 1, 10), 50),
            (ping("b", 2, 0), 70),
            (ping("a", 2, 500), 100),
        ] {
            pace.apply_ping(&said);
            assert_eq!(now(), (holds, 0));
        }
        pace.apply_ping(&PingRequest::default());
        assert_eq!(now(), (100, 0));
        pace.configure(0, 9);
        assert_eq!(now(), (500, 9));
    }

    #[test]
    fn pings_update_the_limits_of_running_streams() {
        let pace = BrokerLimits::new(0, 0);
        let limit = |version, upload| RateLimit {
            key: "c/1".to_owned(),
            version,
            upload_bytes_per_second: upload,
            ..RateLimit::default()
        };
        let running = pace.of(Some(&limit(1, 10)));
        assert_eq!((running.len(), running[0].upload.per_second()), (2, 10));
        pace.apply_ping(&PingRequest { limits: vec![limit(2, 0)], ..PingRequest::default() });
        assert_eq!(running[0].upload.per_second(), 0);
        assert_eq!(pace.of(None).len(), 1);
    }
}

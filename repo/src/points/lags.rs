//! Markers for the lags of a cluster's clock. They tell other clusters of a lag that was noticed after a database's last record.

use crate::repository::Repository;
use coffer_stdx::Result;
use coffer_stdx::time::Lag;
use std::collections::{BTreeMap, BTreeSet};

/// By cluster id.
pub(super) type ClusterLags = BTreeMap<String, BTreeSet<Lag>>;

impl Repository {
    /// Writes a marker for each of the cluster's `lags` that no stored marker covers.
    pub async fn store_lags(&self, cluster_id: &str, lags: &[Lag]) -> Result<()> {
        let stored = parse(&self.marker_names().await?).remove(cluster_id).unwrap_or_default();
        let new = lags.iter().filter(|lag| !stored.iter().any(|known| covers(known, lag)));
        self.put_markers(new.map(|lag| self.lag_marker(cluster_id, lag)).collect()).await
    }

    /// Deletes the markers of lags that have grown since. That leaves about as many as the clusters' logs have.
    pub(super) async fn prune_lags(&self, all: &ClusterLags) -> Result<()> {
        for (cluster_id, lags) in all {
            for lag in lags.iter().filter(|lag| lags.iter().any(|other| other != *lag && covers(other, lag))) {
                self.delete(self.lag_marker(cluster_id, lag), false).await?;
            }
        }
        Ok(())
    }

    fn lag_marker(&self, cluster_id: &str, lag: &Lag) -> String {
        let Lag { start_ms, end_ms, late_ms, early_ms, .. } = lag;
        format!("{}/lags/{cluster_id}/{start_ms}.{end_ms}.{late_ms}.{early_ms}", self.layout.misdated())
    }
}

fn covers(wide: &Lag, lag: &Lag) -> bool {
    wide.merge(*lag) == *wide
}

/// The lags among the `names` of [`Repository::marker_names`].
pub(super) fn parse(names: &[String]) -> ClusterLags {
    let mut all = ClusterLags::new();
    for (cluster_id, lag) in names.iter().filter_map(|name| parse_one(name)) {
        all.entry(cluster_id.to_owned()).or_default().insert(lag);
    }
    all
}

fn parse_one(name: &str) -> Option<(&str, Lag)> {
    let (cluster_id, numbers) = name.strip_prefix("/lags/")?.split_once('/')?;
    let numbers: Vec<u64> = numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [start_ms, end_ms, late_ms, early_ms] = numbers[..] else { return None };
    Some((cluster_id, Lag::late(start_ms, end_ms, late_ms).merge(Lag::early(start_ms, end_ms, early_ms))))
}

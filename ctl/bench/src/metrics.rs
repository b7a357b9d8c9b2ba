//! Reads a frontend's `/metrics` page.

use coffer_stdx::{Error, Result};
use std::collections::HashMap;

/// Metrics of the metadata log and its snapshots, by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct FrontendMetrics(HashMap<String, u64>);

impl FrontendMetrics {
    pub(crate) async fn fetch(client: &reqwest::Client, address: &str) -> Result<FrontendMetrics> {
        let failed = |error: reqwest::Error| Error::unavailable(format!("metrics of {address}: {error}"));
        let reply = client
            .get(format!("http://{address}/metrics"))
            .basic_auth("root", Some(""))
            .send()
            .await
            .map_err(failed)?;
        Ok(FrontendMetrics::parse(&reply.text().await.map_err(failed)?))
    }

    fn parse(page: &str) -> FrontendMetrics {
        let pairs = page.lines().filter_map(|line| {
            let (name, value) = line.strip_prefix("coffer_fe_meta{what=\"")?.split_once("\"} ")?;
            Some((name.to_owned(), value.parse().ok()?))
        });
        FrontendMetrics(pairs.collect())
    }

    pub(crate) fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_page_is_parsed() {
        let page = "# HELP x\ncoffer_fe_raft_leading 1\ncoffer_fe_meta{what=\"log_fsyncs\"} 42\ncoffer_fe_meta{what=\"x\"} y\n";
        let figures = FrontendMetrics::parse(page);
        assert_eq!((figures.get("log_fsyncs"), figures.get("x"), figures.get("none")), (42, 0, 0));
    }
}

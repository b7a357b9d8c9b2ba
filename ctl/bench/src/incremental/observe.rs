//! Observes a cluster without relying on its job reports: storage listings and metrics.

use super::stage::Stage;
use crate::common::first;
use crate::report;
use coffer_ctl::cluster::state::Role;
use coffer_stdx::{Error, Result};
use futures::TryStreamExt;
use std::time::{Duration, Instant};

/// The broker counts as idle after this long without a request.
const IDLE_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Usage {
    /// Total size of data and metadata.
    pub(super) bytes: u64,
    pub(super) packs: u64,
    pub(super) pack_bytes: u64,
}

pub(super) async fn usage(stage: &Stage<'_>, repository: &str) -> Result<Usage> {
    let mut objects = stage.store.list(&format!("{}/{repository}", stage.folder)).await?;
    let mut usage = Usage::default();
    while let Some(object) = objects.try_next().await? {
        usage.bytes += object.bytes;
        if object.path.contains("/packs/") {
            usage.packs += 1;
            usage.pack_bytes += object.bytes;
        }
    }
    Ok(usage)
}

/// The broker's request count once it is idle, so that the clean-up after a job counts too.
pub(super) async fn requests(stage: &Stage<'_>) -> Result<u64> {
    when_idle(stage, "coffer_broker_requests_total").await
}

/// Bytes that the broker has read from repositories, including metadata, once it is idle.
pub(super) async fn bytes_read(stage: &Stage<'_>) -> Result<u64> {
    when_idle(stage, "coffer_broker_sent_bytes_total").await
}

async fn when_idle(stage: &Stage<'_>, metric: &str) -> Result<u64> {
    let begun = Instant::now();
    let mut previous = None;
    while begun.elapsed() < stage.limit() {
        let page = metrics(stage, Role::Broker).await?;
        let count = sum(&page, "coffer_broker_requests_total");
        if previous == Some(count) && sum(&page, "coffer_broker_requests_in_flight") == 0 {
            return Ok(sum(&page, metric));
        }
        previous = Some(count);
        tokio::time::sleep(IDLE_AFTER).await;
    }
    Err(Error::timeout("cannot count requests: the broker did not become idle within --limit"))
}

/// Print the number of compactions, to show whether they affected a scenario.
pub(super) async fn print_compactions(stage: &Stage<'_>) -> Result<()> {
    let count = sum(&metrics(stage, Role::Backend).await?, "coffer_be_compactions_total");
    report::figure("compactions on one backend", &count.to_string());
    Ok(())
}

async fn metrics(stage: &Stage<'_>, role: Role) -> Result<String> {
    let url = format!("http://{}/metrics", first(stage.state, role)?.addresses.http);
    let token = coffer_proto::secret::metrics_token_of(&stage.home.secret())?;
    let failed = |error: reqwest::Error| Error::unavailable(format!("read {url}: {error}"));
    let request = coffer_ctl::http::probe()?.get(&url).timeout(stage.limit()).bearer_auth(token);
    let reply = request.send().await.and_then(reqwest::Response::error_for_status).map_err(failed)?;
    reply.text().await.map_err(failed)
}

/// The sum of an integer metric over all its labels.
fn sum(page: &str, name: &str) -> u64 {
    let samples = page.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    samples.filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels() {
        let page = "# HELP a 9\na{outcome=\"not found\"} 2\na{outcome=\"ok\"} 3\na_b 7\n";
        assert_eq!((sum(page, "a"), sum(page, "a_b"), sum(page, "c")), (5, 7, 0));
    }
}

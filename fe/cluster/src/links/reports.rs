//! Receives the nodes' reports of their bad links. A report counts only while its stream is open.

use super::nodes::FaultsByNode;
use coffer_proto::links::{self, Faults};
use coffer_proto::v1::WatchLinks;
use coffer_proto::v1::links_client::LinksClient;
use coffer_stdx::Result;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Status};

const REOPEN_AFTER: Duration = Duration::from_secs(1);
/// How often a node of an older release is asked again.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// Includes this frontend. A node without bad links has no entry.
    pub(crate) faults: watch::Sender<FaultsByNode>,
    /// For a node that the leader cannot reach, a frontend that could in the last survey.
    pub(crate) reached_by: watch::Sender<BTreeMap<String, String>>,
}

/// Withdraws a node's report when it is dropped.
struct Reporter<'a>(&'a Reports, &'a str);

impl Drop for Reporter<'_> {
    fn drop(&mut self) {
        self.0.set(self.1, Faults::new());
    }
}

impl Reports {
    fn set(&self, node: &str, faults: Faults) {
        self.faults.send_if_modified(|all| {
            if faults.is_empty() {
                return all.remove(node).is_some();
            }
            all.insert(node.to_owned(), faults);
            true
        });
    }

    /// Keeps this frontend's own entry current.
    pub(crate) async fn follow_own(&self, own: &str) {
        let mut faults = links::faults();
        while faults.changed().await.is_ok() {
            let now = faults.borrow_and_update().clone();
            self.set(own, now);
        }
    }

    /// Keeps a node's entry current. On a `channel` that is open anyway, this costs nothing while no link changes.
    pub(crate) async fn follow(&self, node: &str, channel: impl Fn() -> Result<Channel>) -> ! {
        loop {
            // Attempts to connect would queue up in front of the channel's other calls.
            let _ = links::faults().wait_for(|faults| !faults.contains_key(node)).await;
            let is_older = match channel() {
                Ok(channel) => {
                    self.receive(node, channel).await.is_err_and(|ended| ended.code() == Code::Unimplemented)
                }
                Err(_) => false,
            };
            tokio::time::sleep(if is_older { UPGRADE_INTERVAL } else { REOPEN_AFTER }).await;
        }
    }

    async fn receive(&self, node: &str, channel: Channel) -> Result<(), Status> {
        let mut reports = LinksClient::new(channel).watch(WatchLinks::default()).await?.into_inner();
        let _reporter = Reporter(self, node);
        while let Some(report) = reports.message().await? {
            self.set(node, links::from_report(report));
        }
        Ok(())
    }
}

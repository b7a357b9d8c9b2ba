//! Tells the process's memory of bad links when a storage is slow or fails, so that the leader can route work around it.

use crate::Store;
use async_trait::async_trait;
use coffer_proto::links::{self, Cause, Fault, Probe};
use coffer_stdx::error::Reason;
use coffer_stdx::{Error, ErrorKind, Result};
use std::sync::Arc;
use std::time::Duration;

/// The storage is probed at this interval while a request runs.
const SUSPECT_AFTER: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Any answer will do, so this object need not exist.
const PROBED_PATH: &str = "__link_probe";

/// The link from this process to a storage.
#[derive(Debug, Clone)]
pub(super) struct StorageLink {
    pub(super) location: Arc<str>,
    pub(super) store: Arc<dyn Store>,
}

pub(super) async fn observe<T>(link: Option<&StorageLink>, request: impl Future<Output = Result<T>>) -> Result<T> {
    let Some(link) = link.filter(|_| links::is_watched()) else { return request.await };
    let suspect = async {
        loop {
            tokio::time::sleep(SUSPECT_AFTER).await;
            links::suspect_storage(&link.location, link.clone(), None);
        }
    };
    let outcome = tokio::select! {
        biased;
        outcome = request => outcome,
        never = suspect => never,
    };
    if let Some(error) = outcome.as_ref().err().filter(|error| is_outage(error)) {
        let stall = (error.reason() == Some(Reason::TransferStalled)).then(|| error.details());
        links::suspect_storage(&link.location, link.clone(), stall);
    }
    outcome
}

fn is_outage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout)
}

#[async_trait]
impl Probe for StorageLink {
    async fn run(&mut self) -> Result<(), Fault> {
        match tokio::time::timeout(PROBE_TIMEOUT, self.store.stat(PROBED_PATH)).await {
            Ok(Err(error)) if is_outage(&error) => Err(Fault::new(Cause::Storage, error.details())),
            Ok(_) => Ok(()),
            Err(_) => Err(Fault::new(Cause::Storage, &format!("no answer within {} s", PROBE_TIMEOUT.as_secs()))),
        }
    }
}

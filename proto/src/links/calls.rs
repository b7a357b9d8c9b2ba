//! How callers use the memory of bad links.

use super::echo::{self, Echo};
use super::fault::{Cause, Fault, Faults};
use super::memory::{MEMORY, Probe};
use crate::status;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Status;

/// A call that takes longer has its link probed.
const SUSPECT_AFTER: Duration = Duration::from_secs(1);
/// For [`until_bad`], if giving up is costly: two probes in a row have to time out.
pub const PATIENCE: Duration = echo::TIMEOUT.saturating_add(Duration::from_secs(3));

/// Why this process's link to `peer` is bad. `None` if it works, or is not in use.
pub fn fault(peer: &str) -> Option<Fault> {
    MEMORY.faults.borrow().get(peer).cloned()
}

/// Watches all bad links of this process.
pub fn faults() -> watch::Receiver<Faults> {
    MEMORY.faults.subscribe()
}

/// Has the link to a process probed in the background, because a call to it has failed.
pub fn suspect(address: &str) {
    if fault(address).is_none() {
        MEMORY.hurry(address);
    }
    MEMORY.watch(address, Echo::to(address));
}

/// Has a bad link probed again at once, because there are signs that it works.
pub fn reconsider(address: &str) {
    if fault(address).is_some() {
        MEMORY.hurry(address);
    }
}

/// Like [`suspect`], for a storage. `stall` is the error of a transfer that has stopped moving.
pub fn suspect_storage(location: &str, probe: impl Probe, stall: Option<&str>) {
    let _watching = MEMORY.watch(location, Box::new(probe));
    if let Some(detail) = stall {
        MEMORY.record_stall(location, detail);
    }
}

/// Probes the links to these processes now, and then returns all bad links.
pub async fn check(addresses: &[String]) -> Faults {
    let watch = |address: &String| {
        MEMORY.hurry(address);
        MEMORY.watch(address, Echo::to(address))
    };
    let probes: Vec<_> = addresses.iter().filter_map(watch).collect();
    for mut outcomes in probes {
        // This fails only while the runtime stops.
        let _ = outcomes.changed().await;
    }
    MEMORY.faults.borrow().clone()
}

/// Run this beside a call to a process. It completes once the link has been bad for `patience` during the call.
///
/// Refused connections do not count: a process that is stopping finishes its calls, and a dead one has failed them.
pub async fn until_bad(address: &str, patience: Duration) -> Fault {
    let started = Instant::now();
    sleep(SUSPECT_AFTER).await;
    let Some(mut outcomes) = MEMORY.watch(address, Echo::to(address)) else { return pending().await };
    let counts = |fault: &Fault| fault.cause != Cause::Refused && fault.since.max(started).elapsed() >= patience;
    let found =
        outcomes.wait_for(|fault| fault.as_ref().is_some_and(counts)).await.ok().and_then(|fault| fault.clone());
    match found {
        Some(fault) => fault,
        None => pending().await,
    }
}

/// Like [`until_bad`], for a call that never gives up. The probes only inform other calls and the leader.
pub async fn observe(address: &str) -> Infallible {
    until_bad(address, Duration::MAX).await;
    pending().await
}

/// Runs a call, and fails it with a transport error when [`until_bad`] completes.
pub async fn guard<T>(
    address: &str,
    patience: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let outcome = tokio::select! {
        biased;
        outcome = call => outcome,
        fault = until_bad(address, patience) => Err(Status::unavailable(fault.detail)),
    };
    if outcome.as_ref().is_err_and(status::is_transport) {
        suspect(address);
    }
    outcome
}

//! Handles Ctrl-C and SIGTERM as cancellation errors, so that callers can clean up.

use coffer_stdx::error::Context;
use coffer_stdx::{Error, Result};
use tokio::signal::unix::{SignalKind, signal};

/// Run `work`. On SIGINT or SIGTERM, drop it and return a cancellation error.
pub async fn run_until_signal<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    if coffer_stdx::simulation::is_active() {
        return work.await;
    }
    let mut terminated = signal(SignalKind::terminate()).context(|| "listen for signals")?;
    let mut interrupted = signal(SignalKind::interrupt()).context(|| "listen for signals")?;
    tokio::select! {
        done = work => done,
        _ = interrupted.recv() => Err(Error::cancelled("interrupted")),
        _ = terminated.recv() => Err(Error::cancelled("terminated")),
    }
}

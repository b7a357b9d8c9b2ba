//! Runs work on another core.

use coffer_stdx::{Error, Result};
use tokio_util::task::AbortOnDropHandle;

/// Starts `work` at once. It goes on while the returned future is not polled, and stops when that is dropped.
pub(super) fn spawn<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> impl Future<Output = Result<T>> + Send {
    let task = AbortOnDropHandle::new(tokio::spawn(work));
    async move { task.await.map_err(|error| Error::bug(format!("a task failed: {error}")))? }
}

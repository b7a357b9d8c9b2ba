//! Moves computations on large metadata to the blocking pool. There they use several cores, and do not delay a frontend's
//! other tasks.

use coffer_stdx::{Error, Result};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};

/// Work on fewer bytes takes less time than handing it to another thread.
const MIN_BYTES: usize = 64 << 10;

/// Starts `work`, which processes about `bytes` bytes. It runs even if the result is never awaited, so it must change
/// nothing that outlives its result.
pub(crate) fn offload<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> BoxFuture<'static, Result<T>> {
    if bytes < MIN_BYTES {
        return ready(work()).boxed();
    }
    let joined = tokio::task::spawn_blocking(work);
    joined.map(|done| done.map_err(|error| Error::bug(format!("process metadata: {error}")))?).boxed()
}

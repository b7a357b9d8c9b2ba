//! Aborts abandoned multipart uploads, whose parts cost money and do not appear in object listings.
//!
//! A crash during a put leaves one behind. A store's first successful multipart or unbuffered put starts a sweep of old
//! uploads below the location. Sweep errors never affect the put.

use super::{Inner, RESPONSE_TIMEOUT, S3Store, await_response};
use coffer_stdx::Result;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

/// Age at which an upload counts as abandoned. The largest puts may take days.
const ABANDONED_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
const MAX_PAGES: usize = 100;

impl Inner {
    /// Starts a background sweep, at most once per store.
    pub(super) fn sweep_once(self: &Arc<Self>, key: &str) {
        let Some(folder) = self.own_folder(key) else { return };
        if self.swept.swap(true, Ordering::Relaxed) {
            return;
        }
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            match inner.sweep(&folder, ABANDONED_AFTER).await {
                Ok(0) => {}
                Ok(count) => tracing::info!(count, folder, "aborted uploads that were left behind"),
                Err(error) => tracing::debug!(%error, "looking for uploads that were left behind"),
            }
        });
    }

    /// The folder to sweep: the location's prefix or, without one, the key's top-level folder. The rest of the bucket
    /// may belong to other applications.
    fn own_folder(&self, key: &str) -> Option<String> {
        match self.settings.prefix.as_str() {
            "" => key.split_once('/').map(|(folder, _)| format!("{folder}/")),
            prefix => Some(format!("{prefix}/")),
        }
    }

    /// Aborts the uploads below `folder` that started more than `older` ago. Returns their number.
    pub(super) async fn sweep(&self, folder: &str, older: Duration) -> Result<u64> {
        let before = SystemTime::now().checked_sub(older).unwrap_or(SystemTime::UNIX_EPOCH);
        let (mut aborted, mut at) = (0, (None, None));
        for _ in 0..MAX_PAGES {
            let page = S3Store::RETRY
                .run(|| async {
                    let list = self.client().await.list_multipart_uploads().bucket(&self.settings.bucket);
                    let list = list.prefix(folder).set_key_marker(at.0.clone()).set_upload_id_marker(at.1.clone());
                    Ok(await_response(&self.request("list uploads below", folder), RESPONSE_TIMEOUT, list.send())
                        .await?)
                })
                .await?;
            for upload in page.uploads() {
                let began = upload.initiated().and_then(|at| SystemTime::try_from(*at).ok());
                let (Some(key), Some(id)) = (upload.key(), upload.upload_id()) else { continue };
                if began.is_some_and(|began| began <= before) {
                    match self.abort(key, id).await {
                        Ok(()) => aborted += 1,
                        Err(error) if error.kind().is_transient() => return Err(error),
                        Err(error) => tracing::debug!(%error, "an upload that was left behind stays"),
                    }
                }
            }
            if page.is_truncated() != Some(true) {
                break;
            }
            at = (page.next_key_marker().map(str::to_owned), page.next_upload_id_marker().map(str::to_owned));
        }
        Ok(aborted)
    }
}

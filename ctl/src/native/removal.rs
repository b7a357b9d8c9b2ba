//! The only code that deletes native files.
//!
//! A marker is written, then the info is deleted, then the other files, and last the marker. After a crash the label is
//! either whole or has no info. The marker tells the next run that such a folder is no running backup.

use super::format::layout::DELETING;
use super::source::{Head, Listing};
use coffer_stdx::error::Context;
use coffer_stdx::{ErrorKind, Result};
use coffer_store::{PutOptions, Store, from_bytes};
use futures::{StreamExt, TryStreamExt, stream};

const CONCURRENT_DELETES: usize = 16;
const MARKER: &str = "cofferctl native is deleting this snapshot. Run it again to finish.\n";

pub(super) fn marker_path(head: &Head, digest: &str) -> String {
    format!("{}/{DELETING}/{digest}", head.folder)
}

/// Deletes the listed files by name, so that nothing else is lost if a new backup takes the label.
pub(super) async fn remove(store: &dyn Store, listing: &Listing, info: Option<usize>, marker: &str) -> Result<()> {
    let delete = async |path: String| store.delete(&path, false).await.context(|| format!("delete '{path}'"));
    if let Some(info) = info {
        match store.put_metadata(marker, from_bytes(MARKER), PutOptions::default()).await {
            // Full storage must be able to free space. After a crash, the rest of this label then stays.
            Err(error) if error.kind() == ErrorKind::NoSpace => {}
            written => written.map(drop).context(|| format!("write '{marker}'"))?,
        }
        delete(listing.full_path(info)).await?;
    }
    let others =
        (0..listing.files.len()).filter(|file| Some(*file) != info).map(|file| delete(listing.full_path(file)));
    stream::iter(others).buffer_unordered(CONCURRENT_DELETES).try_collect::<()>().await?;
    // What remains is the marker, and the empty folders or folder markers that other programs leave.
    if Listing::read(store, &listing.root).await?.is_empty() && store.delete(&listing.root, true).await.is_ok() {
        return Ok(());
    }
    delete(marker.to_owned()).await
}

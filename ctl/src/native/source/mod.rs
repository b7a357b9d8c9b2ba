//! Reads and checks a native repository in place. Nothing here writes.
//!
//! Modules, bottom to top: `listing` | `reading` | `repository` | `snapshot` | `headers`, `footers` | `contents`.

mod contents;
mod footers;
mod headers;
mod listing;
mod reading;
mod repository;
mod snapshot;

pub(super) use footers::{ENCRYPTION_ADVICE, Footers, NO_FOOTER, Segments};
pub(super) use listing::{Digest, Listing};
pub(super) use reading::{Hashes, Memory, Reader};
pub(super) use repository::{Head, LOST_INFO, Source, check_outside_repository, roots_at};
pub(super) use snapshot::{Proof, Snapshot, unrecognised};

use crate::native::finding::Status;
use coffer_stdx::Result;

impl Source {
    /// The quick check of a finished snapshot, or the full one.
    pub(super) async fn check(&self, head: &Head, is_full: bool) -> Result<Snapshot> {
        let mut snapshot = self.scan(head).await?;
        snapshot.check_headers(&self.reader, |_| false).await?;
        if is_full {
            let segments = snapshot.check_contents(&self.reader).await?;
            self.judge_segments(&mut snapshot, segments, Default::default()).await?;
        }
        Ok(snapshot)
    }

    /// Passes on the result of a scan or a check, or `None` if that went wrong because the snapshot was being deleted.
    pub(super) async fn unless_deleted(&self, head: &Head, checked: Result<Snapshot>) -> Result<Option<Snapshot>> {
        let is_sound = checked.as_ref().is_ok_and(|snapshot| snapshot.findings.status() == Status::Ok);
        if !is_sound && self.was_deleted(head).await? { Ok(None) } else { checked.map(Some) }
    }
}

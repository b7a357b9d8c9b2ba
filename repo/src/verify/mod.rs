//! Verifies snapshots and repairs packs.
//!
//! 1. [`Repository::inventory`] checks the metadata and lists the packs to read, a bounded number at a time.
//! 2. [`Repository::check_packs`] reads the packs, on any machine, and returns those that fail their check.
//! 3. [`Repository::conclude`] rechecks the failed packs, finds the affected snapshots, and records the result.
//!
//! A verification takes no lease. It reports an object only if a snapshot still needs it afterwards, so a concurrent
//! drop is not mistaken for damage.
//!
//! Modules, bottom to top: `request`, `hasher`, `read_ranges` | `baseline`, `report`, `check`, `metadata` | `drills`, `footers`,
//! `references`, `rotation`, `unread`, `used_packs` | `segments` | `inventory`, `impact`, `rebuild` | `archive` |
//! `conclusion`, `quick`, `second_copy`.

mod archive;
mod baseline;
mod check;
mod conclusion;
mod drills;
mod footers;
mod hasher;
mod impact;
mod inventory;
mod metadata;
mod quick;
mod read_ranges;
mod rebuild;
mod references;
mod report;
mod request;
mod rewrites;
mod rotation;
mod second_copy;
mod segments;
mod unread;
mod used_packs;
mod wrong_rows;

pub use crate::format::health::PackDamage;
pub use crate::verdict::stored::{Mark, WrongRows};
pub use check::{Examiner, PackContents};
pub use conclusion::{Conclusion, DatabaseRead, Stamp};
pub use inventory::Inventory;
pub use quick::QuickChecks;
pub use references::SelectedPack;
pub use report::{Finding, Report};
pub(crate) use report::{MISSING, NOT_STORED};
pub use request::{Depth, Request, Scope, Selection, Verified};
pub(crate) use used_packs::UsedPacks;
pub use wrong_rows::StoredMarks;

use crate::repository::Repository;
use coffer_stdx::Result;
use std::collections::BTreeSet;

/// Follows the progress of [`Repository::verify`].
pub trait Observer: Sync {
    /// Reports the total size of the packs to check.
    fn planned(&self, total_bytes: u64);
    /// Reports that `bytes` more bytes were checked.
    fn read(&self, bytes: u64);
}

impl Observer for () {
    fn planned(&self, _: u64) {}
    fn read(&self, _: u64) {}
}

impl Repository {
    /// Runs a whole verification in this process. Writes nothing.
    pub async fn verify(&self, request: &Request, observer: &dyn Observer) -> Result<Report> {
        self.verify_in_process(request, observer, None).await
    }

    /// Like [`Repository::verify`], and records the result, so that listings show it and no backup reuses a damaged pack.
    pub async fn verify_and_record(&self, request: &Request, observer: &dyn Observer) -> Result<Report> {
        self.verify_in_process(request, observer, Some(coffer_stdx::time::now_ms())).await
    }

    async fn verify_in_process(
        &self,
        request: &Request,
        observer: &dyn Observer,
        checked_ms: Option<u64>,
    ) -> Result<Report> {
        let mut inventory = self.inventory(request, 0).await?;
        observer.planned(inventory.selected_bytes);
        let (committed_ms, mut suspects) = (inventory.newest_ms, BTreeSet::new());
        loop {
            let packs = std::mem::take(&mut inventory.packs).into_iter().map(|pack| pack.contents).collect();
            suspects.extend(self.check_packs(packs, request.depth, &|bytes| observer.read(bytes)).await?);
            let Some(next) = inventory.next else { break };
            inventory = self.inventory(request, next).await?;
        }
        let is_whole = request.depth == Depth::Full && request.selection == Selection::All;
        let stamp = checked_ms.map(|since_ms| Stamp {
            checked_ms: since_ms,
            verified: is_whole.then_some(Verified { since_ms, committed_ms }),
        });
        self.conclude(&inventory, suspects, self, stamp).await
    }
}

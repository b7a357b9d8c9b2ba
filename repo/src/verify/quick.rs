//! Checks one snapshot before retention deletes older ones. It reads no other snapshot and no other segment.

use super::inventory::Reach;
use super::request::{Depth, Request, Scope, Selection};
use crate::repository::Repository;
use coffer_stdx::Result;
use futures::FutureExt;
use futures::future::BoxFuture;

impl Repository {
    /// Reads a snapshot's metadata, the footers of its packs and its own segment of the archive from the storage. Returns
    /// the path of an object that is missing or damaged, if there is one. Writes nothing.
    pub fn first_damaged_object(&self, label: &str) -> BoxFuture<'_, Result<Option<String>>> {
        let scope = Scope::Label { label: label.to_owned(), timestamp: None };
        let (request, mut next) = (Request { scope, depth: Depth::Quick, selection: Selection::All }, Some(0));
        async move {
            while let Some(from) = next {
                let inventory = self.take_inventory(&request, from, Reach::OwnSegments).await?;
                let packs = inventory.packs.into_iter().map(|pack| pack.contents).collect();
                let failed = self.check_packs(packs, Depth::Quick, &|_| ()).await?;
                let mut damaged = (inventory.findings.into_iter().map(|finding| finding.object))
                    .chain(inventory.suspects.iter().chain(&failed).map(|pack| self.layout.pack(pack)))
                    .chain(inventory.doubtful_segments.iter().map(|id| self.layout.segment(*id)))
                    .chain(inventory.corrupt_health_record);
                if let Some(path) = damaged.next() {
                    return Ok(Some(path));
                }
                next = inventory.next;
            }
            Ok(None)
        }
        .boxed()
    }
}

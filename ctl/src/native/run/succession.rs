//! The last check before a snapshot goes: those that replace it must have all files of the rowsets that they share with it.

use super::state::Run;
use crate::native::format::info::printable;
use crate::native::vault::{Files, Rowsets, may_be_superseded};
use coffer_stdx::Result;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// The rowsets that have been read for one database, by position in the catalog.
pub(super) type Successors = HashMap<usize, Rowsets>;

#[derive(Clone, Copy)]
pub(super) enum Older {
    /// A position in the catalog.
    Stored(usize),
    /// A position among the items.
    InSource(usize),
}

impl Run<'_> {
    fn files_of(&self, copy: usize) -> Files<'_> {
        // What a dry run would store has no manifests.
        match self.items.iter().find(|item| self.options.dry_run && item.copy == Some(copy)) {
            Some(item) => Files::Source(self.source, item.head),
            None => Files::Vault(self.vault, &self.catalog.stored[copy]),
        }
    }

    /// Why `older` must stay, if one of the copies `by` lacks a file of it. That also fails the run.
    pub(super) async fn lost_file(
        &mut self,
        older: Older,
        by: Vec<usize>,
        read: &mut Successors,
    ) -> Result<Option<String>> {
        for newer in by {
            let rowsets = match read.entry(newer) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(free) => free.insert(Rowsets::read(self.files_of(newer)).await?),
            };
            let files = match older {
                Older::Stored(copy) => self.files_of(copy),
                Older::InSource(at) => Files::Source(self.source, self.items[at].head),
            };
            let Some(path) = rowsets.lost_since(files).await? else { continue };
            let label = &self.catalog.stored[newer].native.label;
            let reason = printable(&format!("snapshot {label} lacks '{path}', but has the rest of that rowset"));
            if !may_be_superseded(&path) {
                self.report.fail(format!(
                    "{reason}, so it may not restore. Take a new backup. If an index was dropped, drop the snapshots that stay for it"
                ));
            }
            return Ok(Some(reason));
        }
        Ok(None)
    }
}

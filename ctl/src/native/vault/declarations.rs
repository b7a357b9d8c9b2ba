//! What the operator declares about backups, because their files do not show it. Pure.

use super::catalog::{Catalog, Stored};
use crate::native::finding::Status;
use crate::native::retention::Extent;
use crate::native::source::{ENCRYPTION_ADVICE, Footers, NO_FOOTER};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Default)]
pub(crate) struct Declarations {
    /// What the backups cover whose labels start with each text.
    pub(crate) extents: Vec<(String, Extent)>,
    pub(crate) encrypted_segments: bool,
}

impl Declarations {
    pub(crate) fn extent_of(&self, label: &str) -> Extent {
        let matching = self.extents.iter().filter(|(start, _)| label.starts_with(start));
        matching.map(|(_, extent)| *extent).max().unwrap_or(Extent::Unknown)
    }

    /// Sets each snapshot's extent, and judges its missing footers by what is known now. Idempotent.
    pub(crate) fn apply(&self, catalog: &mut Catalog) {
        for at in 0..catalog.stored.len() {
            let one = &catalog.stored[at];
            let is_excused = self.encrypted_segments || one.native.encrypted;
            let is_suspect = !is_excused && one.native.status == Status::Ok && one.native.footers == Footers::None && {
                let plain = catalog.tables_with_footers(&one.info.cluster_id, &one.info.database);
                one.loaded_tables().any(|table| plain.contains(table))
            };
            let Stored { native, extent, .. } = &mut catalog.stored[at];
            *extent = if native.whole { Extent::WholeDatabase } else { self.extent_of(&native.label) };
            if is_suspect {
                let problem =
                    format!("no segment has a footer, unlike in other snapshots of its tables. {ENCRYPTION_ADVICE}");
                (native.status, native.problem) = (Status::Unknown, Some(problem));
            } else if is_excused && native.problem.as_ref().is_some_and(|problem| problem.contains(NO_FOOTER)) {
                // Footers are checked last, so this is the recorded problem only if there was no other.
                (native.status, native.problem) = (Status::Ok, None);
            }
        }
    }
}

impl Stored {
    /// The tables that have had a load, and so have segments.
    fn loaded_tables(&self) -> impl Iterator<Item = &String> {
        let loaded = self
            .info
            .tables
            .iter()
            .filter(|table| table.partitions.iter().any(|one| one.version > 1 && one.tablets > 0));
        loaded.map(|table| &table.name)
    }
}

impl Catalog {
    pub(super) fn tables_with_footers(&self, source: &str, database: &str) -> BTreeSet<String> {
        let plain = self.stored.iter().filter(|one| {
            // A snapshot that a dry run would store has no manifests, and its segments were not read.
            one.native.footers != Footers::None
                && !one.info.manifests.is_empty()
                && one.info.database == database
                && one.info.cluster_id == source
        });
        plain.flat_map(Stored::loaded_tables).cloned().collect()
    }
}

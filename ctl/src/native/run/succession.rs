//! Checks that later snapshots can replace earlier ones: they must have all files of the rowsets that they share.

use super::state::Run;
use crate::native::finding::Status;
use crate::native::format::info::printable;
use crate::native::vault::{Files, Rowsets, may_be_superseded};
use coffer_repo::TableSummary;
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
    /// Compares the snapshots that reached the vault before an earlier one, which is at position `first_new` or later.
    /// Their stored status cannot change, so a marker has later runs repeat the comparison.
    pub(super) async fn recheck_successors(&mut self, first_new: usize) -> Result<()> {
        for mut series in self.stored_series().into_values() {
            series.sort_by_key(|at| self.catalog.stored[*at].info.backup_time_ms);
            let mut latest = 0;
            for at in series {
                let one = &self.catalog.stored[at];
                let marker = format!("suspect.{}.{}", one.id.label(), one.id.timestamp());
                latest = latest.max(at);
                let was_marked = self.markers.contains(&marker);
                if !one.is_sound() || !was_marked && (latest == at || latest < first_new) {
                    continue;
                }
                let lost = self.catalog.lost_file(self.vault, &one.info, self.files_of(at)).await?;
                if lost.is_some() != was_marked && !self.options.dry_run {
                    self.vault.set_vault_marker(&marker, lost.is_some()).await?;
                }
                let Some((path, problem)) = lost else { continue };
                let native = &mut self.catalog.stored[at].native;
                (native.status, native.problem) = (Status::Unknown, Some(format!("{path}: {problem}")));
                for item in self.items.iter_mut().filter(|item| item.copy == Some(at)) {
                    (item.entry.status, item.entry.reason) =
                        (item.entry.status.max(native.status), native.problem.clone());
                }
            }
        }
        Ok(())
    }

    /// No backup names its cluster, and two clusters may have given one id to databases of one name.
    pub(super) fn warn_of_namesakes(&mut self, first_new: usize) {
        for ((database, _), mut series) in self.stored_series() {
            series.sort_by_key(|at| self.catalog.stored[*at].info.backup_time_ms);
            let new = series.windows(2).filter(|pair| pair[1] >= first_new);
            let mut pairs = new.map(|pair| [pair[0], pair[1]].map(|at| &self.catalog.stored[at]));
            if let Some([older, newer]) =
                pairs.find(|[older, newer]| !continues(&older.info.tables, &newer.info.tables))
            {
                self.report.warn(format!(
"snapshot {} does not continue {}: its tables have other ids or earlier versions. If database {database} was not \
                     restored or rebuilt, two clusters share its name and id, and their backups replace each other; give each its own repository",
newer.id.label(), older.id.label()));
            }
        }
    }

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

/// Whether one of the common tables has kept its id, and no partition has gone back to an earlier version.
fn continues(older: &[TableSummary], newer: &[TableSummary]) -> bool {
    let ids = HashMap::<_, _>::from_iter(older.iter().map(|table| (&table.name, table.id)));
    let versions =
        HashMap::<_, _>::from_iter(older.iter().flat_map(|table| &table.partitions).map(|one| (one.id, one.version)));
    let has_kept_id = newer.iter().filter_map(|table| Some(*ids.get(&table.name)? == table.id)).max();
    let mut stored = newer.iter().flat_map(|table| &table.partitions).filter(|one| one.tablets > 0);
    has_kept_id != Some(false) && stored.all(|one| versions.get(&one.id) <= Some(&one.version))
}

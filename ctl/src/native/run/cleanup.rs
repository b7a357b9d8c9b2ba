//! `--delete-source`: deletes the native snapshots that later ones replace and that the vault holds.

use super::report::{Action, Fate};
use super::state::Run;
use super::succession::{Older, Successors};
use crate::native::finding::Status;
use crate::native::format::info::printable;
use crate::native::removal::{marker_path, remove};
use crate::native::retention::{self, Candidate, Decision, Policy};
use crate::native::source::{Head, Listing};
use crate::native::vault::{Held, Packs, holds};
use coffer_repo::log::Note;
use coffer_stdx::{ErrorKind, Result};
use std::collections::{BTreeMap, BTreeSet};

const NO_COPY: &str = "its copy in the vault is damaged or gone; the next run tries again";

impl Run<'_> {
    pub(super) async fn clean_source(&mut self, min_age_ms: u64) -> Result<()> {
        self.awaited.extend(self.items.iter().filter_map(|item| item.copy));
        let is_dependent = |at: &&usize| !self.catalog.stored[**at].native.self_contained;
        let dependent = self.awaited.iter().find(is_dependent).map(|at| self.catalog.stored[*at].native.label.clone());
        if let Some(entry) = self.unrecognised.clone().or(dependent) {
            self.report.fail(format!(
                "nothing was deleted in the source, because '{}' is not understood, and snapshots may depend on each other. \
                 Mend it or move it out of the repository",
                printable(&entry)
            ));
            return Ok(());
        }
        if self.has_unlisted_label {
            self.report.fail("nothing was deleted in the source, because a snapshot could not be listed".to_owned());
            return Ok(());
        }
        let mut by_database = BTreeMap::<_, Vec<_>>::new();
        for at in 0..self.items.len() {
            let (head, is_selected) = (self.items[at].head, self.items[at].is_selected);
            match self.items[at].copy {
                Some(copy) => by_database.entry(self.catalog.stored[copy].database()).or_default().push((at, copy)),
                None if !is_selected => {}
                None if head.info.is_none() => self.finish_deletion(at).await?,
                None if self.items[at].entry.status == Status::Unfinished => {}
                None => self.note_fate(head, Some("the vault does not hold it as it is now".to_owned())),
            }
        }
        for (database, series) in by_database {
            self.clean_database(&database, &series, min_age_ms).await?;
        }
        Ok(())
    }

    fn note_fate(&mut self, head: &Head, kept_for: Option<String>) {
        self.report.source.push(Fate::new(&head.label, Action::Deleted, kept_for));
    }

    /// `series` has the positions of each item and of its copy.
    async fn clean_database(
        &mut self,
        database: &(String, u64),
        series: &[(usize, usize)],
        min_age_ms: u64,
    ) -> Result<()> {
        let (policy, mut confirmed) = (Policy { rules: Vec::new(), ..self.options.policy.clone() }, BTreeSet::new());
        let decisions = loop {
            let candidate = |&(at, copy): &(usize, usize)| Candidate {
                // An intact copy shows which files it has.
                is_sound: self.items[at].entry.status == Status::Ok && self.catalog.stored[copy].is_sound(),
                ..self.catalog.stored[copy].candidate()
            };
            let decisions =
                retention::decide(&Vec::from_iter(series.iter().map(candidate).chain(self.unheld(database))), &policy);
            let may_go = |at: usize| {
                series
                    .get(at)
                    .is_some_and(|one| self.items[one.0].is_selected && self.obstacle(*one, min_age_ms).is_none())
            };
            let next = retention::relied_on(&decisions, may_go).into_iter().find(|at| !confirmed.contains(at));
            let Some(next) = next.filter(|_| !self.options.dry_run) else { break decisions };
            confirmed.insert(next);
            self.check_copy(series[next].1, Packs::None).await?;
            self.verify_in_source(series[next].0).await?;
        };
        let mut successors = Successors::new();
        for (&(at, copy), decision) in series.iter().zip(decisions) {
            let head = self.items[at].head;
            if !self.items[at].is_selected || self.items[at].copy.is_none() {
                continue;
            }
            let kept_for = match (&decision, self.obstacle((at, copy), min_age_ms)) {
                (Decision::Keep(reason), _) => Some(reason.to_string()),
                (Decision::Replace(_), Some(obstacle)) => Some(obstacle.to_owned()),
                (Decision::Replace(replaced), None) => {
                    let by = replaced.by.iter().map(|by| series[*by].1).collect();
                    match self.lost_file(Older::Stored(copy), by, &mut successors).await? {
                        None => self.delete(head, copy).await?,
                        reason => reason,
                    }
                }
            };
            self.report.source.push(Fate::new(&head.label, Action::Deleted, kept_for).after(decision));
        }
        Ok(())
    }

    /// Why a snapshot stays even if later ones replace it. A write-back has an old backup time, but new files.
    fn obstacle(&self, (at, copy): (usize, usize), min_age_ms: u64) -> Option<&'static str> {
        let written_ms =
            self.items[at].modified_ms.unwrap_or(u64::MAX).max(self.catalog.stored[copy].info.backup_time_ms);
        match self.items[at].entry.status {
            Status::Ok if coffer_stdx::time::now_ms().saturating_sub(written_ms) >= min_age_ms => None,
            Status::Ok => Some("it is younger than --min-age"),
            _ => Some("it is not sound"),
        }
    }

    /// Completes a deletion that was interrupted, if this unfinished label is one.
    async fn finish_deletion(&mut self, item: usize) -> Result<()> {
        let head = self.items[item].head;
        let listing = Listing::read(&*self.source.reader.store, &head.folder).await?;
        // A file that is newer than the marker belongs to a new backup.
        let markers = || listing.markers.iter().filter(|marker| marker.modified_ms >= listing.modified_ms);
        let is_marked = |at: &usize| {
            let stored = &self.catalog.stored[*at];
            let is_its = |path: &String| *path == marker_path(head, &stored.native.listing);
            stored.is_intact()
                && self.source.is_origin_of(&stored.info.cluster_id)
                && stored.native.label == head.label
                && markers().any(|marker| is_its(&marker.path))
        };
        if let Some(copy) = (0..self.catalog.stored.len()).find(is_marked) {
            self.awaited.insert(copy);
            self.items[item].entry.reason = Some("an earlier run began to delete it".to_owned());
            let kept_for = self.delete(head, copy).await?;
            self.note_fate(head, kept_for);
        }
        Ok(())
    }

    /// Deletes a snapshot once its copy has been read back. Otherwise returns why it stays.
    async fn delete(&mut self, head: &Head, copy: usize) -> Result<Option<String>> {
        if self.options.dry_run {
            self.awaited.remove(&copy);
            return Ok(None);
        }
        let deleted = async {
            let lease = Held::take(self.vault, vec![self.catalog.stored[copy].id.clone()], None).await?;
            let deleted = self.delete_leased(head, copy).await;
            lease.release().await;
            deleted
        };
        match deleted.await {
            Err(error) if error.kind().is_transient() => Err(error),
            Ok(kept_for) => {
                self.awaited.retain(|other| *other != copy || kept_for.is_some());
                Ok(kept_for)
            }
            Err(error) => {
                self.report.fail(format!("cannot delete {} in the source: {error}", printable(&head.label)));
                Ok(Some("its deletion failed, and the next run tries again".to_owned()))
            }
        }
    }

    async fn delete_leased(&mut self, head: &Head, copy: usize) -> Result<Option<String>> {
        let listing = match self.held_files(head, copy).await {
            Ok(Ok(listing)) => listing,
            // Another run was faster, and is responsible for the rest.
            _ if head.info.is_some() && self.source.head(head.label.clone()).await?.info.is_none() => return Ok(None),
            refused => return refused.map(|reason| reason.err().map(str::to_owned)),
        };
        let (stored, reader) = (&self.catalog.stored[copy], &self.source.reader);
        let marker = marker_path(head, &stored.native.listing);
        match remove(&*reader.store, &listing, listing.find(&stored.native.info), &marker).await {
            // Another run has removed the folder.
            Err(error)
                if error.kind() == ErrorKind::NotFound
                    && Listing::read(&*reader.store, &head.folder).await?.is_empty() => {}
            removed => removed?,
        }
        let detail = format!("Deleted {} in {} after reading its copy back", printable(&head.label), self.source.root);
        self.log(Note::new("DELETE_SOURCE", stored.id.label(), detail)).await;
        Ok(None)
    }

    /// The label's files if the copy has all of them intact, or else why they must stay.
    async fn held_files(&mut self, head: &Head, copy: usize) -> Result<Result<Listing, &'static str>> {
        if !self.check_copy(copy, Packs::All).await? {
            return Ok(Err(NO_COPY));
        }
        let (stored, reader) = (&self.catalog.stored[copy], &self.source.reader);
        reader.meter.begin(format!("deleting {}", head.label), None);
        let listing = Listing::read(&*reader.store, &head.folder).await?;
        let has_info = listing.find(&stored.native.info).is_some();
        if has_info != head.info.is_some() || !holds(self.vault, stored, reader, &listing).await? {
            return Ok(Err("it has files that the vault does not hold"));
        }
        Ok(stored.is_present(self.vault).await?.then_some(listing).ok_or(NO_COPY))
    }
}
